package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/rebasejobs/rebase/internal/pg"
)

// Each database stores its name and a random id in rebase.node, and a copy of the database has both. A database that is
// listed under its stored name is that node, even at a new address. Under another name, it is a copy if another listed
// database has the same id, and otherwise it was renamed. A copy gets no worker and no entry in the roster until it is
// adopted (adopt.go).

// An identity is the row of rebase.node. It is zero if the database has none.
type identity struct {
	id, name string
	copyAs   string // the name under which the database was found to be a copy
	database string // differs between a copy and its original
}

const identitySQL = `
select id::text, name, coalesce(copy_as, ''),
  pg_catalog.concat(extract(epoch from pg_catalog.pg_postmaster_start_time()), '/', pg_catalog.current_database())
from rebase.node`

func readIdentity(ctx context.Context, db rowQuerier) (i identity, err error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	err = db.QueryRow(ctx, identitySQL).Scan(&i.id, &i.name, &i.copyAs, &i.database)
	if errors.Is(err, pgx.ErrNoRows) || isUnusable(err) {
		return identity{}, nil
	}
	return i, err
}

// isUnusable reports whether the database lacks the table, refuses the role, or is a standby. Such a database has no
// identity, and that is not an error here. If the cause also prevents jobs from running, the node's worker reports it.
func isUnusable(err error) bool {
	_, unconnected := errors.AsType[*pgconn.ConnectError](err)
	return !unconnected && slices.Contains([]string{"42P01", "42501", "25006"}, pg.SQLState(err))
}

// A kinship is the result of comparing a database with the other members.
type kinship struct {
	original string // the node of which the database is a copy; "" if it is not a copy
	twin     *Node  // another database that has answered with the same id
	proven   bool   // twin has the stored name, so it is not itself the copy
	renamed  bool   // the stored name is out of date
}

// compare asks the other members only if the database is listed under another name than its own.
func (own identity) compare(ctx context.Context, m member, members []member) kinship {
	if own.name == "" || own.name == m.Name {
		return kinship{}
	}
	others := slices.DeleteFunc(slices.Clone(members), func(other member) bool { return other.Node == m.Node })
	found, errs := make([]identity, len(others)), make([]error, len(others))
	each(others, func(i int, other member) { found[i], errs[i] = readIdentity(ctx, other.Pool) })
	k := kinship{renamed: true}
	if own.copyAs == m.Name {
		k = kinship{original: own.name}
	}
	for i, other := range others {
		namesake := other.Name == own.name
		related := found[i].id == own.id && found[i].copyAs != other.Name
		isTwin := related && found[i].database != own.database
		switch {
		case namesake && errs[i] != nil:
			return kinship{original: other.Name} // until the original can be asked
		case namesake && isTwin:
			return kinship{original: other.Name, twin: other.Node, proven: true}
		case namesake && related: // two names lead to one database
			return kinship{}
		case isTwin:
			k = kinship{original: other.Name, twin: other.Node}
		}
	}
	return k
}

// A copyError reports a node that is a copy.
type copyError struct{ node, original string }

func (e *copyError) Error() string {
	return fmt.Sprintf("The node is a copy of node %q, and gets no worker, because the copied jobs would run twice. "+
		"To discard them, run `rebase adopt --node %s`. If the copy replaces %[1]q, give it that name.", e.original, e.node)
}

const (
	nameSQL   = `insert into rebase.node (name) values ($1) on conflict do nothing`
	renameSQL = `update rebase.node set name = $1, copy_as = null where id = $2::text::uuid`
	markSQL   = `update rebase.node set copy_as = $1 where id = $2::text::uuid`
)

// identify returns a *copyError if the member is a copy. If the role may, it stores the member's name, or that it is a
// copy. The mark lets a copy stay a copy after its original has been removed.
func (m member) identify(ctx context.Context, members []member) error {
	own, err := readIdentity(ctx, m.Pool)
	if err != nil {
		return err
	}
	if own.name == "" {
		return m.store(ctx, nameSQL, m.Name)
	}
	k := own.compare(ctx, m, members)
	if k.renamed {
		return m.store(ctx, renameSQL, m.Name, own.id)
	}
	if k.proven && own.copyAs != m.Name {
		_ = m.store(ctx, markSQL, m.Name, own.id) // the next call tries again
	}
	if k.original != "" {
		return &copyError{node: m.Name, original: k.original}
	}
	return nil
}

func (m member) store(ctx context.Context, sql string, args ...any) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if _, err := m.Pool.Exec(ctx, sql, args...); err != nil && !isUnusable(err) {
		return fmt.Errorf("write to rebase.node: %w", err)
	}
	return nil
}

// inheritSQL marks a database without a name whose newest job has an id of another listed group. $2 is idBits.
const inheritSQL = `
insert into rebase.node (name, copy_as)
select g.name, $1
from (select 'group-' || (pg_catalog.max(id) >> $2::integer) from rebase.jobs) g (name)
where g.name <> $1 and g.name = any($3::text[])
on conflict do nothing`

// inherit recognises a new node of Citus that was copied before its original had a name.
func (m member) inherit(ctx context.Context, members []member) error {
	if m.state != Unmigrated {
		return nil
	}
	return m.store(ctx, inheritSQL, m.Name, idBits, namesOf(members))
}

// A rowQuerier is a pool or a transaction.
type rowQuerier interface {
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}
