package input

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/store/listing"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// The flags that select jobs. They are the fields of rebase.Filter, and the same for all commands that list or change
// jobs by filter. The commands differ only in the statuses that they can select.

var statuses = []string{"pending", "running", "failed", "succeeded", "cancelled"}

// A Filter contains the values of the flags.
type Filter struct {
	Statuses []string // the statuses that the command can select; if nil, all
	Usual    []string // the default of --status; if nil, Statuses
	Named    []string // the statuses that the command selects only if --status names them
	Newest   bool     // list the newest jobs first; only the command list has this flag
	Limit    int      // maximum number of jobs; if zero, all

	cmd *cobra.Command
	set *pflag.FlagSet // the flags of the filter, without the command's other flags

	values       rebase.Filter // of the flags that need no further parsing
	ids          IDs
	status, meta []string
	times        map[*time.Time]*momentFlag // by their fields in values
}

// AddTo adds the flags to a command. limit is the default of --limit.
func (f *Filter) AddTo(cmd *cobra.Command, limit int) {
	if f.Statuses == nil {
		f.Statuses = statuses
	}
	usual := cmp.Or(strings.Join(f.Usual, ","), strings.Join(f.Statuses, ","))
	f.cmd = cmd
	f.set = pflag.NewFlagSet("", pflag.ContinueOnError)
	f.times = map[*time.Time]*momentFlag{}
	for _, c := range selection.Fields {
		switch field := c.In(&f.values).(type) {
		case *rebase.Status:
			f.set.StringSliceVar(&f.status, c.Flag, nil, c.Help+" (default "+usual+")")
		case *string:
			f.set.StringVar(field, c.Flag, "", c.Help)
		case *any:
			f.set.Var(fieldsFlag{field}, c.Flag, c.Help)
		case *int64:
			f.set.Int64Var(field, c.Flag, 0, c.Help)
		case **rebase.IDList:
			f.set.Var(&f.ids, c.Flag, c.Help)
		case *map[string]string:
			f.set.StringArrayVar(&f.meta, c.Flag, nil, c.Help)
		case *time.Time:
			f.times[field] = new(momentFlag)
			f.set.Var(f.times[field], c.Flag, c.Help)
		}
	}
	f.set.IntVar(&f.Limit, "limit", limit, "maximum number of jobs; 0 for all")
	f.set.StringVar(&f.values.Cursor, "cursor", "", "continue after the job with this `cursor`")
	cmd.Flags().AddFlagSet(f.set)
}

// Check reports values that are not valid, before the command connects.
func (f *Filter) Check() (err error) {
	if f.Limit < 0 {
		return &UsageError{"--limit", fmt.Sprint(f.Limit), "must not be below zero"}
	}
	for name, id := range map[string]int64{"parent": f.values.Parent, "family": f.values.Family} {
		if f.set.Changed(name) && id < 1 {
			return &UsageError{"--" + name, fmt.Sprint(id), "want the number of a job"}
		}
	}
	f.values.WaitsFor = trimmed(f.values.WaitsFor)
	f.values.Cursor = trimmed(f.values.Cursor)
	if f.values.WaitsFor != "" && !slices.Contains(listing.Kinds, f.values.WaitsFor) {
		return &UsageError{"--waits-for", f.values.WaitsFor, "want one of " + strings.Join(listing.Kinds, ", ")}
	}
	ParseStatuses(f.status)
	for _, s := range f.status {
		if known := slices.Concat(f.Statuses, f.Named); s != "all" && !slices.Contains(known, s) {
			return &UsageError{"--status", s, "want " + strings.Join(known, ", ") + " or all"}
		}
	}
	f.values.Meta, err = ParseMeta(f.meta)
	return err
}

// CheckChoice reports an error unless either args, which are ids, or the flags select jobs.
func (f *Filter) CheckChoice(args []string) error {
	var selects []string
	f.set.VisitAll(func(flag *pflag.Flag) {
		if !flag.Changed {
			return
		}
		pages := flag.Name == "limit" || flag.Name == "cursor"
		if !pages || len(args) > 0 {
			selects = append(selects, "--"+flag.Name)
		}
	})
	partial := f.Limit > 0 || f.values.Cursor != ""
	switch {
	case f.values.Family != 0 && partial:
		return &UsageError{"--family", fmt.Sprint(f.values.Family), "can't be used with --limit or --cursor, which could select children without their parent"}
	case len(args) > 0 && len(selects) > 0:
		return &UsageError{f.cmd.Name() + ": argument", args[0], "can't be used with " + selects[0] + ". To select some of these jobs, pass their ids with --id"}
	case len(args) == 0 && len(selects) == 0:
		return fmt.Errorf("%s: no jobs are selected. Pass their ids, or a flag such as --task. To select every job, pass --status all", f.cmd.Name())
	}
	return nil
}

// Wanted returns the statuses to search one after the other. The status "" stands for all, which one search reads
// together.
func (f *Filter) Wanted() []string {
	all := f.Statuses
	if len(all) > 2 {
		all = []string{""}
	}
	for _, s := range f.Named {
		if slices.Contains(f.status, s) {
			all = append(slices.Clip(all), s)
		}
	}
	ended := f.set.Changed("finished-after") || f.set.Changed("finished-before")
	defaultIsAll := f.Usual == nil || ended || f.Newest
	waits := selection.Selection{Filter: f.values}.Waits()
	anyStatus := len(f.status) == 0 || slices.Contains(f.status, "all")
	switch {
	case waits && anyStatus && slices.Contains(f.Statuses, "pending"):
		return []string{"pending"}
	case slices.Contains(f.status, "all"), len(f.status) == 0 && defaultIsAll:
		return all
	case len(f.status) == 0:
		return f.Usual
	}
	order := slices.Concat(f.Statuses, f.Named)
	return slices.Compact(slices.SortedFunc(slices.Values(f.status), func(x, y string) int {
		return cmp.Compare(slices.Index(order, x), slices.Index(order, y))
	}))
}

// Omits reports whether --status all leaves out a status that the command can select.
func (f *Filter) Omits() bool {
	return slices.Contains(f.status, "all") && slices.ContainsFunc(f.Named, func(s string) bool { return !slices.Contains(f.status, s) })
}

// Filter returns the filter without a status, after Check. now is the time of the database.
func (f *Filter) Filter(now time.Time) rebase.Filter {
	for field, flag := range f.times {
		*field = flag.resolve(now)
	}
	if f.set.Changed("id") {
		f.values.IDs = rebase.IDs(f.ids...)
	}
	f.values.Newest = f.Newest
	return f.values
}

// IDs returns a copy of the values of --id.
func (f *Filter) IDs() []int64 { return slices.Clone(f.ids) }

// Continue returns the arguments of the command that continues a search with the remaining statuses after a cursor.
// left is the number of jobs that are missing to --limit. The command line does not contain the address of the
// database.
func (f *Filter) Continue(left int, statuses []string, cursor string) string {
	var b strings.Builder
	b.WriteString(strings.TrimPrefix(f.cmd.CommandPath(), "rebase "))
	add := func(name, value string) { b.WriteString(" --" + name + " " + format.ShellWord(value)) }
	f.cmd.Flags().Visit(func(flag *pflag.Flag) {
		list, isList := flag.Value.(pflag.SliceValue)
		switch {
		case flag.Name == "database-url", flag.Name == "nodes", flag.Name == "schema", flag.Name == "status", flag.Name == "cursor":
		case flag.Name == "limit" && left > 0:
			add(flag.Name, fmt.Sprint(left))
		case isList:
			for _, value := range list.GetSlice() {
				add(flag.Name, value)
			}
		case flag.NoOptDefVal == flag.Value.String(): // only switches have a NoOptDefVal
			b.WriteString(" --" + flag.Name)
		case flag.NoOptDefVal != "":
			b.WriteString(" --" + flag.Name + "=" + flag.Value.String())
		default:
			add(flag.Name, flag.Value.String())
		}
	})
	add("status", cmp.Or(strings.Join(statuses, ","), "all"))
	add("cursor", cursor)
	return b.String()
}

// FlagOf returns the flag for the field of a *rebase.PayloadError, or the field if it has none.
func FlagOf(field string) string {
	for _, c := range selection.Fields {
		if c.Name == field {
			return "--" + c.Flag
		}
	}
	flags := map[string]string{"Cursor": "--cursor", "sequence": "--sequence", "after": "--after",
		"replace": "--replace", "debounce": "--debounce", "max_wait": "--max-wait", "unique_for": "--unique-for", "parent": "--parent",
		"expires_in": "--expires-in", "slots": "--slots", "rate": "--rate", "reason": "--reason"}
	return cmp.Or(flags[field], field)
}
