//go:build base

package main

// The commit of -base may have no output. Its program only serves as a child, and plays no scenario.
var output = &scenario{name: "output"}
