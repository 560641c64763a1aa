package bridge

import "path"

// AsksLiveness reports whether the path of a request is that of a liveness probe, wherever the handler is mounted.
func AsksLiveness(urlPath string) bool {
	switch path.Base(urlPath) {
	case "live", "livez", "liveness":
		return true
	}
	return false
}
