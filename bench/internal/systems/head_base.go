//go:build base

package systems

// The substitutes for head.go in a build with another commit of the library.

const rebaseName = baseName
