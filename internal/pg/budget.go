package pg

import "github.com/jackc/pgx/v5"

// A limit on rows does not bound memory, because a row can have a megabyte. The server cannot cheaply apply a limit on
// bytes: pg_column_size is the compressed size. So the reader counts the bytes that arrive, discards the rows beyond
// its budget, and asks for fewer rows in its next statement.

// PageBytes is the size at which a page of rows ends. A page exceeds it by at most one row.
const PageBytes = 16 << 20

// A Budget limits the bytes in each page of one reader. The zero value is ready for the first page.
type Budget struct {
	rows, bytes int // of this page
	mean        int // the size of a row in the last page that had any
	cut         bool
}

// Begin begins a page.
func (b *Budget) Begin() { *b = Budget{mean: b.mean} }

// Rows returns how many of n rows the next statement should ask for, so that none is discarded.
func (b *Budget) Rows(n int) int {
	if !b.Measured() {
		return n
	}
	return min(n, max(PageBytes-b.bytes, 0)/b.mean+1)
}

// Next is rows.Next, but also returns false at the first row for which the page has no room.
func (b *Budget) Next(rows pgx.Rows) bool {
	if !rows.Next() {
		return false
	}
	if b.Spent() {
		b.cut = true
		return false
	}
	b.AddRow(RowBytes(rows))
	return true
}

// AddRow counts a row that the caller has read without Next.
func (b *Budget) AddRow(bytes int) {
	b.rows++
	b.Extend(bytes)
}

// Extend counts more bytes for the last row.
func (b *Budget) Extend(bytes int) {
	b.bytes += bytes
	b.mean = b.bytes / b.rows
}

// Measured reports whether the size of the rows is known.
func (b *Budget) Measured() bool { return b.mean > 0 }

// Spent reports whether the page is full.
func (b *Budget) Spent() bool { return b.bytes > PageBytes }

// Cut reports whether Next has ended the page before the last row of a statement.
func (b *Budget) Cut() bool { return b.cut }

// RowBytes returns the size of the current row, as the server has sent it.
func RowBytes(rows pgx.Rows) (n int) {
	for _, value := range rows.RawValues() {
		n += len(value)
	}
	return n
}
