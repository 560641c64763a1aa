package sqltx

import (
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
)

// types converts between Go and PostgreSQL's text format, for one transaction. A Map remembers how to convert each
// type, so goroutines cannot share one. Most transactions need none.
type types struct {
	m      *pgtype.Map
	others map[string][]int // the results of otherParameters, by statement
}

func (t *types) get() *pgtype.Map {
	if t == nil { // of rows that consist of an error
		return pgtype.NewMap()
	}
	if t.m == nil {
		t.m = pgtype.NewMap()
	}
	return t.m
}

// argument returns a value that every driver of PostgreSQL accepts: nil for a nil pointer, and text for an array.
func (t *types) argument(a any) (any, error) {
	if _, ok := a.(driver.Valuer); ok {
		return a, nil
	}
	v := reflect.ValueOf(a)
	switch v.Kind() {
	case reflect.Invalid:
		return nil, nil
	case reflect.Pointer:
		if v.IsNil() {
			return nil, nil
		}
		// A method that only the pointer has may encode the value. Those of a time only decode.
		if _, isTime := a.(*time.Time); isTime || v.NumMethod() == v.Type().Elem().NumMethod() {
			return t.argument(v.Elem().Interface())
		}
	case reflect.Slice:
		if v.IsNil() {
			return nil, nil
		}
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return a, nil
		}
		array, ok := t.get().TypeForValue(a)
		if !ok {
			return nil, fmt.Errorf("rebase: SQL: PostgreSQL has no type for %T", a)
		}
		text, err := t.get().Encode(array.OID, pgtype.TextFormatCode, a, nil)
		return string(text), err
	}
	return a, nil
}

// A row implements pgx.Row.
type row struct{ rows pgx.Rows }

func (r row) Scan(dest ...any) error {
	_, err := pgx.CollectOneRow(r.rows, func(first pgx.CollectableRow) (any, error) { return nil, first.Scan(dest...) })
	return err
}

// A rows implements pgx.Rows. Its values are in the text format.
type rows struct {
	pgx.Rows // nil, for methods that pgx adds later
	rows     *sql.Rows
	query    string
	n        int64 // rows so far
	err      error
	closed   bool
	types    *types // the type conversions of the transaction
	fields   []pgconn.FieldDescription
}

func (r *rows) Close() {
	if !r.closed {
		r.closed = true
		for r.rows.Next() {
			r.n++
		}
		r.err = errors.Join(r.err, r.rows.Err(), r.rows.Close())
	}
}

func (r *rows) Err() error                    { return r.err }
func (r *rows) CommandTag() pgconn.CommandTag { return commandTag(r.query, r.n) }
func (r *rows) Conn() *pgx.Conn               { return nil }
func (r *rows) TypeMap() *pgtype.Map          { return r.types.get() }

func (r *rows) Next() bool {
	if !r.closed && r.rows.Next() {
		r.n++
		return true
	}
	r.Close()
	return false
}

// Scan uses the conversions of database/sql, and those of pgx for the destinations that database/sql refuses, such as
// slices.
func (r *rows) Scan(dest ...any) error {
	if r.rows == nil {
		return r.err
	}
	err := r.rows.Scan(dest...)
	if err != nil && !r.closed {
		if raw := r.RawValues(); r.err == nil && pgx.ScanRow(r.types.get(), r.FieldDescriptions(), raw, dest...) == nil {
			err = nil
		}
	}
	if err != nil {
		r.err = err
		r.Close()
	}
	return err
}

func (r *rows) FieldDescriptions() []pgconn.FieldDescription {
	if r.fields != nil || r.rows == nil {
		return r.fields
	}
	columns, err := r.rows.ColumnTypes()
	if err != nil {
		return nil // Scan returns an error as well
	}
	for _, c := range columns {
		f := pgconn.FieldDescription{Name: c.Name(), Format: pgtype.TextFormatCode, DataTypeOID: pgtype.TextOID}
		if t, ok := r.types.get().TypeForName(strings.ToLower(c.DatabaseTypeName())); ok {
			f.DataTypeOID = t.OID
		}
		r.fields = append(r.fields, f)
	}
	return r.fields
}

func (r *rows) Values() ([]any, error) {
	values := make([]any, len(r.FieldDescriptions()))
	dest := make([]any, len(values))
	for i := range values {
		dest[i] = &values[i]
	}
	if r.err == nil {
		r.err = r.rows.Scan(dest...)
	}
	if r.err != nil {
		r.Close()
	}
	return values, r.err
}

func (r *rows) RawValues() [][]byte {
	values, err := r.Values()
	if err != nil {
		return make([][]byte, len(values)) // Err returns the error
	}
	raw := make([][]byte, len(values))
	for i, v := range values {
		switch v := v.(type) {
		case nil:
		case []byte:
			raw[i] = v
		case string:
			raw[i] = []byte(v)
		case time.Time:
			// a time can be encoded
			raw[i], _ = r.types.get().Encode(pgtype.TimestamptzOID, pgtype.TextFormatCode, v, nil)
		default:
			raw[i] = fmt.Append(nil, v)
		}
	}
	return raw
}
