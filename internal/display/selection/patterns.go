package selection

import (
	"slices"
	"strconv"
	"strings"
)

// Two errors are the same if their whole texts differ only in ids. A word is a possible id if it contains a digit or is
// an address of e-mail. Such a word can also be a code, as in "status 503", and codes separate errors. A place in the
// text contains codes if all errors have a word there that looks like one, and there are few different ones. In doubt
// the errors stay apart, because an operator deletes a group with one action.

const (
	// mask replaces the ids in the text of a group.
	mask = "…"
	// maxCodes is the number of different words in a place above which they are ids.
	maxCodes = 12
)

// A shape is a text that is cut around its possible ids. They have the odd indexes.
type shape []string

func shapeOf(text string) (s shape) {
	rest := 0
	for i := 0; i < len(text); i++ {
		start := i
		for i < len(text) && inWord(text, start, i) {
			i++
		}
		if strings.ContainsAny(text[start:i], "0123456789@") {
			s = append(s, text[rest:start], text[start:i])
			rest = i
		}
	}
	return append(s, text[rest:])
}

// inWord reports whether the byte at i belongs to the word that begins at start.
func inWord(text string, start, i int) bool {
	if isAlphanumeric(text[i]) {
		return true
	}
	return i > start && joins(text[i:])
}

func isAlphanumeric(c byte) bool { return isDigit(c) || isLetter(c) }

func isLetter(c byte) bool { return c|0x20 >= 'a' && c|0x20 <= 'z' }

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

// joins reports whether the first byte connects two parts of a word, as in a UUID, a time or an address.
func joins(s string) bool {
	if len(s) < 2 || !isAlphanumeric(s[1]) {
		return false
	}
	inTime := s[0] == ':' && isDigit(s[1])
	return inTime || strings.IndexByte("-_.+@", s[0]) >= 0
}

// isCode reports whether the word at the odd index i looks like a code: a status of HTTP or SMTP, a word that follows
// "status" or a similar one, or a name such as s3 or x509.
func (s shape) isCode(i int) bool {
	word := s[i]
	before := strings.ToLower(strings.TrimRight(s[i-1], " :=\"'(["))
	if strings.HasSuffix(s[i-1], "/") || strings.HasSuffix(s[i-1], "#") {
		return false
	}
	n, err := strconv.Atoi(word)
	httpStatus := err == nil && n >= 300 && n < 600
	shortName := len(word) <= 4 && !isDigit(word[0])
	if httpStatus || shortName {
		return true
	}
	return len(word) <= 8 && slices.ContainsFunc([]string{"status", "code", "error", "errno", "sqlstate", "signal"}, func(name string) bool {
		return strings.HasSuffix(before, name)
	})
}

// key joins the parts for whose index keep returns true. PostgreSQL's texts do not contain the separator.
func (s shape) key(keep func(i int) bool) string {
	var b strings.Builder
	for i, part := range s {
		if keep(i) {
			b.WriteString(part)
		}
		b.WriteByte(0)
	}
	return b.String()
}

// alike divides the failures into those with the same task and error. It keeps their order.
func alike(list []*failure) (groups [][]*failure) {
	for _, similar := range divide(list, func(i int) bool { return i%2 == 0 }) {
		codes := make([]bool, len(similar[0].shape))
		for i := 1; i < len(codes); i += 2 {
			codes[i] = hasCodes(similar, i)
		}
		groups = append(groups, divide(similar, func(i int) bool { return codes[i] })...)
	}
	return groups
}

// divide puts failures of a task together if they have the same parts at the indexes for which keep returns true.
func divide(list []*failure, keep func(i int) bool) (groups [][]*failure) {
	index := map[[2]string]int{}
	for _, f := range list {
		key := [2]string{f.task, f.shape.key(keep)}
		i, ok := index[key]
		if !ok {
			i = len(groups)
			index[key] = i
			groups = append(groups, nil)
		}
		groups[i] = append(groups[i], f)
	}
	return groups
}

func hasCodes(list []*failure, i int) bool {
	words := map[string]bool{}
	for _, f := range list {
		words[f.shape[i]] = true
		if len(words) > maxCodes || !f.shape.isCode(i) {
			return false
		}
	}
	return true
}

// common returns the pieces of text that all errors of a group have. Ids are between them.
func common(group []*failure) (pieces []string) {
	var piece strings.Builder
	for i, part := range group[0].shape {
		if i%2 == 0 || !slices.ContainsFunc(group, func(f *failure) bool { return f.shape[i] != part }) {
			piece.WriteString(part)
			continue
		}
		pieces = append(pieces, piece.String())
		piece.Reset()
	}
	return append(pieces, piece.String())
}
