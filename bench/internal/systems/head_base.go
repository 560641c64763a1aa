//go:build base

package systems

// The substitutes for head.go and old.go in a build with another commit of the library.

import "context"

const rebaseName = baseName

func (Service) fillOld(context.Context, Client) error { return ErrUnsupported }

// The ceiling never runs with another commit, whose internal packages can have other paths.
var claimSQL, succeedSQL, overSQL string
