package harness

import "strings"

// APILines returns the lines of a file in api/ without their alignment. A member begins with its declaration, because types have members
// of the same name.
func APILines(text string) (lines []string) {
	declaration := ""
	for line := range strings.Lines(text) {
		words := strings.Join(strings.Fields(line), " ")
		switch {
		case words == "" || strings.HasPrefix(words, "//"):
		case strings.HasPrefix(line, "\t"):
			lines = append(lines, declaration+" "+words)
		default:
			declaration = words
			lines = append(lines, words)
		}
	}
	return lines
}
