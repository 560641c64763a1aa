//go:build !unix

// Without private servers there is nothing that test binaries could share.

package pgtest

import (
	"context"
	"errors"
)

type place struct{}

func reserve() (*place, error) { return nil, nil }

func (*place) server(context.Context) (string, error) { return "", errors.ErrUnsupported }
