package input

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/notation"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/payload"
)

// The values of flags and arguments. Each value is checked when it is parsed, before the command connects. The error
// names the flag and the value.

// WantTime describes the input of notation.ParseTime.
const WantTime = "want a time with its zone, such as 2026-03-01T12:00:00Z or '2026-03-01 12:00+01', or a date such as 2026-03-01 (UTC)"

// trimmed removes the white space around a value that is not a name. A value of only white space remains an error,
// because an empty one would be ignored.
func trimmed(s string) string { return cmp.Or(strings.TrimSpace(s), s) }

// ParseStatuses replaces each status with the spelling of the library. It does not check them.
func ParseStatuses(list []string) {
	for i, s := range list {
		list[i] = strings.ToLower(strings.TrimSpace(s))
		if list[i] == "canceled" {
			list[i] = "cancelled"
		}
	}
}

// A momentFlag is a time, or a duration before now by the database's clock.
type momentFlag string

func (f *momentFlag) Type() string   { return "time" }
func (f *momentFlag) String() string { return string(*f) }

func (f *momentFlag) Set(s string) error {
	*f = momentFlag(s)
	now := time.Now()
	if at, ok := notation.ParsePast(now, s); !ok || at.Equal(now) {
		return errors.New(WantTime + ", or how long ago: 90m, 7d")
	}
	return nil
}

// resolve returns the time. The flag keeps it, so that the command that continues a search selects the same jobs.
func (f *momentFlag) resolve(now time.Time) time.Time {
	at, set := notation.ParsePast(now, f.String())
	if !set {
		return time.Time{}
	}
	if _, absolute := notation.ParseTime(f.String()); !absolute {
		*f = momentFlag(at.UTC().Format(time.RFC3339Nano))
	}
	return selection.Bound(at)
}

// A fieldsFlag sets Filter.Payload.
type fieldsFlag struct{ value *any }

func (f fieldsFlag) Type() string { return "JSON" }

func (f fieldsFlag) String() string {
	raw, _ := (*f.value).(json.RawMessage)
	return string(raw)
}

func (f fieldsFlag) Set(s string) error {
	if !json.Valid([]byte(s)) {
		return errors.New(cmp.Or(format.JSONFault(s), "want JSON") + `; for example '{"customer": 7}'`)
	}
	if _, reason := payload.EncodeFields(json.RawMessage(s)); reason != "" {
		return errors.New(reason)
	}
	*f.value = json.RawMessage(s)
	return nil
}

// ParseMeta parses the values of --meta, NAME=VALUE.
func ParseMeta(list []string) (map[string]string, error) {
	var meta map[string]string
	for _, entry := range list {
		name, value, ok := strings.Cut(entry, "=")
		if !ok || name == "" {
			return nil, &UsageError{"--meta", entry, "want NAME=VALUE"}
		}
		if _, twice := meta[name]; twice {
			return nil, &UsageError{"--meta", entry, "the name occurs twice"}
		}
		if meta == nil {
			meta = map[string]string{}
		}
		meta[name] = value
	}
	return meta, nil
}

// parseIDs parses the ids of jobs and removes duplicates.
func parseIDs(args []string) ([]int64, error) {
	var ids []int64
	for _, arg := range args {
		id, err := strconv.ParseInt(strings.TrimSpace(arg), 10, 64)
		if err != nil || id < 1 {
			return nil, &UsageError{"id", arg, "want the number of a job"}
		}
		if !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// IDs are the value of a flag: a list of ids, separated by commas or spaces. An empty list is an error, because the
// variable of a script may be empty by mistake.
type IDs []int64

// Type returns the word for the value in help texts.
func (f *IDs) Type() string { return "ids" }

// String formats the value as Set parses it.
func (f *IDs) String() string {
	return strings.Trim(strings.ReplaceAll(fmt.Sprint([]int64(*f)), " ", ","), "[]")
}

// Set adds ids to the list.
func (f *IDs) Set(s string) error {
	ids, err := parseIDs(strings.FieldsFunc(s, func(r rune) bool { return r == ',' || unicode.IsSpace(r) }))
	if err != nil || len(ids) == 0 {
		return errors.New("want the numbers of jobs, such as 17,18")
	}
	*f = append(*f, ids...)
	return nil
}
