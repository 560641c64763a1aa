package sqltx

// The meaning of a time.Duration depends on the type of its parameter: nanoseconds for an integer, and a span for an
// interval. pgx knows that type. Other drivers always send the nanoseconds, which an interval reads as seconds. So the
// adapter asks the server for the types, and wraps the durations that may be intervals.

import (
	"context"
	"database/sql/driver"
	"encoding/json"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/rebasejobs/rebase/internal/pg"
)

// An interval is a time.Duration whose parameter is an interval or has an unknown type. pgx prefers the other methods
// to Value.
type interval struct{ d time.Duration }

func (i interval) Value() (driver.Value, error) { return pg.Interval(i.d), nil }
func (i interval) Int64Value() (pgtype.Int8, error) {
	return pgtype.Int8{Int64: int64(i.d), Valid: true}, nil
}
func (i interval) IntervalValue() (pgtype.Interval, error) {
	return pgtype.Interval{Microseconds: i.d.Microseconds(), Valid: true}, nil
}

// wrapIntervals replaces the durations among the arguments, except those whose parameters have another type.
func (t *Tx) wrapIntervals(ctx context.Context, query string, args []any) error {
	for i, a := range args {
		d, ok := a.(time.Duration)
		if !ok {
			continue
		}
		others, err := t.otherParameters(ctx, query)
		if err != nil {
			return err
		}
		if !slices.Contains(others, i+1) {
			args[i] = interval{d}
		}
	}
	return nil
}

// describeSQL replaces the statement in the setting rebase.parameters with the numbers of its parameters that are not
// intervals, as JSON. The list is empty for a statement that cannot be prepared, such as CALL. The exception undoes any
// further statement in the text, but not the PREPARE. Each call has its own name, because a cancellation can leave the
// prepared statement behind.
const describeSQL = `
do $$
declare
  label constant pg_catalog.text := pg_catalog.concat('rebase ', extract(epoch from pg_catalog.clock_timestamp()));
  types pg_catalog.regtype[];
begin
  begin
    execute pg_catalog.format('prepare %I as %s', label, pg_catalog.current_setting('rebase.parameters'));
    raise exception 'undo';
  exception when others then
    select s.parameter_types from pg_catalog.pg_prepared_statements s where s.name operator(pg_catalog.=) label into types;
  end;
  if types is not null then
    execute pg_catalog.format('deallocate %I', label);
  end if;
  perform pg_catalog.set_config('rebase.parameters', pg_catalog.to_json(array(
    select p.n
    from pg_catalog.unnest(types) with ordinality p (type, n)
    join pg_catalog.pg_type t on t.oid operator(pg_catalog.=) p.type::pg_catalog.oid
    where t.typcategory operator(pg_catalog.<>) 'T'))::pg_catalog.text, true);
end $$`

// otherParameters returns the numbers of the statement's parameters that are not intervals. It asks once in each
// transaction.
func (t *Tx) otherParameters(ctx context.Context, query string) (numbers []int, err error) {
	if numbers, ok := t.types.others[query]; ok {
		return numbers, nil
	}
	if _, err := t.Exec(ctx, `select pg_catalog.set_config('rebase.parameters', $1, true)`, query); err != nil {
		return nil, err
	}
	if _, err := t.Exec(ctx, describeSQL); err != nil {
		return nil, err
	}
	var list []byte
	if err := t.QueryRow(ctx, `select pg_catalog.current_setting('rebase.parameters')`).Scan(&list); err != nil {
		return nil, err
	}
	if err := json.Unmarshal(list, &numbers); err != nil {
		return nil, err
	}
	if t.types.others == nil {
		t.types.others = map[string][]int{}
	}
	t.types.others[query] = numbers
	return numbers, nil
}
