package health

import (
	"errors"
	"slices"
	"strings"

	"github.com/rebasejobs/rebase/internal/display/format"
)

// A report explains only the worst findings of each kind, because each explanation costs reads. One more finding
// counts the others, and has their highest level. So no limit on a list changes the verdict or its heading.

const (
	shown = 5  // the maximum number of explained findings of a kind
	named = 10 // the number of omitted ones whose summaries are listed
)

var errOmitted = errors.New("an omitted finding reads nothing")

// describeNth returns the finding with the index n in a list that begins with the worst.
func (st *state) describeNth(n int, describe func(*state) Finding) Finding {
	if n < shown {
		return describe(st)
	}
	blind := *st
	blind.err = errOmitted
	f := describe(&blind)
	f.Omitted = 1
	return f
}

// withUnread adds a finding that stands for the rest of a list, which has total entries in all.
func withUnread(list []Finding, total int) []Finding {
	if total <= len(list) || len(list) == 0 {
		return list
	}
	return append(list, Finding{Kind: list[0].Kind, Level: list[0].Level, Omitted: total - len(list)})
}

// count returns the number of findings, including the omitted ones.
func count(list []Finding) (n int) {
	for _, f := range list {
		n += max(f.Omitted, 1)
	}
	return n
}

// shortened replaces the findings that do not fit by one for each kind. The list must begin with the worst.
func shortened(list []Finding) (rest []Finding) {
	kept := map[Kind]int{}
	omitted := map[Kind][]Finding{}
	places := map[Kind]int{}
	for _, f := range list {
		if f.Omitted == 0 && kept[f.Kind] < shown {
			kept[f.Kind]++
			rest = append(rest, f)
			continue
		}
		if omitted[f.Kind] == nil {
			places[f.Kind] = len(rest)
			rest = append(rest, f)
		}
		omitted[f.Kind] = append(omitted[f.Kind], f)
	}
	for kind, i := range places {
		rest[i] = summary(omitted[kind])
	}
	return rest
}

// summary returns the finding that stands for omitted ones of a kind, the worst first.
func summary(list []Finding) Finding {
	f := Finding{Kind: list[0].Kind, Level: list[0].Level, Omitted: count(list), Rest: ".",
		Next: "Resolve the other findings first, or examine these in the lists of tasks, schedules and workers."}
	f.Short = format.Plural(f.Omitted, "more finding") + " of the kind “" + string(f.Kind) + "”"
	f.Strong = f.Short
	var names []string
	for _, one := range list[:min(len(list), named)] {
		names = append(names, one.Short)
	}
	names = slices.Compact(slices.DeleteFunc(names, func(name string) bool { return name == "" }))
	if len(names) > 0 {
		f.Rest = ": " + strings.Join(names, "; ") + "."
	}
	if len(names) > 0 && len(names) < f.Omitted {
		f.Rest = ", among them" + f.Rest
	}
	return f
}
