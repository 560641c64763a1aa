package dashboard_test

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestARoleThatCannotRecordAPressCannotAct(t *testing.T) {
	t.Parallel()
	owner := newSite(t, nil)
	role := harness.Role(t, owner.Pool, "operator")
	owner.Exec(`revoke insert on rebase.button_presses from ` + role)
	a := siteOn(t, owner.As(role), ann()).post("?do=pause&task=a", nil)
	require.Contains(t, a.heading(), "Nothing was changed")
	require.Contains(t, a.text(), "GRANT SELECT, INSERT, UPDATE, DELETE ON rebase.button_presses")
	require.Zero(t, harness.Ask[int](owner.Rig, `select count(*)::int from rebase.paused`))
}

func TestAnOperatorWithTheGrantsOfThePreviousReleaseCanPressAfterTheMigration(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	owner := harness.NewRigOn(t, pgtest.Empty(t))
	owner.MigrateTo(31)
	role := owner.NewRole("operator")
	for _, rights := range []string{
		"usage on schema rebase", "select on all tables in schema rebase", "update, delete on rebase.jobs", "insert, delete on rebase.paused",
		"insert, update, delete on rebase.limits", "delete on rebase.subscriptions", "execute on function rebase.signal",
	} {
		owner.Exec(`grant ` + rights + ` to ` + role)
	}
	owner.MigrateTo(schema.NewestVersion())
	s := siteOn(t, owner.As(role), ann())
	shown := shownAt(s.now())
	require.Equal(t, http.StatusOK, s.post("?do=pause&task=a", shown).code)
	require.Contains(t, s.post("?do=pause&task=a", shown).text(), "already pressed")
}

func TestTheMigrationLetsOnlyRolesThatMayChangeJobsRecordPresses(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	owner := harness.NewRigOn(t, pgtest.Empty(t))
	owner.MigrateTo(31)
	roles := map[string]string{}
	for _, right := range []string{"select", "insert", "update", "delete"} {
		roles[right] = owner.NewRole(right)
		owner.Exec(`grant ` + right + ` on rebase.jobs to ` + roles[right])
	}
	owner.MigrateTo(schema.NewestVersion())
	for right, role := range roles {
		records := harness.Ask[bool](owner, `select bool_and(has_table_privilege($1::text::regrole, 'rebase.button_presses', p))
			from unnest('{select,insert,update,delete}'::text[]) p`, role)
		require.Equal(t, right == "update" || right == "delete", records, right)
	}
}

func TestAPressDeletesThePressesThatAreMoreThanAWeekOld(t *testing.T) {
	t.Parallel()
	owner := newSite(t, nil)
	owner.Exec(`insert into rebase.button_presses values ('old', now() - interval '169 h'), ('young', now() - interval '167 h')`)
	s := siteOn(t, owner.As(harness.Role(t, owner.Pool, "operator")), ann())
	require.Equal(t, http.StatusOK, s.post("?do=pause&task=a", nil).code)
	require.Equal(t, []bool{true, false, false}, harness.List[bool](owner.Rig, `select button = 'young' from rebase.button_presses order by pressed_at`))
}

// Both clicks wait for a connection, and then proceed at the same time.
func TestDoubleClicksOfAnOperatorOnABusyPoolActOnceEach(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	owner := newSite(t, nil)
	role := harness.Role(t, owner.Pool, "operator")
	waiting := make(chan struct{}, 100)
	s := siteOn(t, owner.Another(func(c *pgxpool.Config) {
		c.ConnConfig.RuntimeParams["role"] = role
		c.MaxConns = 2
		c.ConnConfig.Tracer = acquisitions{waiting}
	}), ann())
	doubleClick := func(address string, typed url.Values, worker func()) (acted int) {
		values := shownAt(owner.now())
		maps.Copy(values, typed)
		var busy []*pgxpool.Conn
		for range 2 {
			conn, err := s.Pool.Acquire(t.Context())
			require.NoError(t, err)
			busy = append(busy, conn)
		}
		ctx := context.WithValue(t.Context(), acquisitions{}, true)
		var clicks sync.WaitGroup
		answers := []*httptest.ResponseRecorder{httptest.NewRecorder(), httptest.NewRecorder()}
		for _, w := range answers {
			clicks.Go(func() {
				s.ServeHTTP(w, harness.Press(ctx, prefix+address, values))
				worker()
			})
			harness.Await(t, waiting)
		}
		for _, conn := range busy {
			conn.Release()
		}
		clicks.Wait()
		for len(waiting) > 0 {
			<-waiting
		}
		for _, w := range answers {
			if w.Code == http.StatusSeeOther && !strings.Contains(w.Header().Get("Location"), "again=") {
				acted++
			}
		}
		return acted
	}

	rounds := harness.Rounds(20, 200)
	signals, retries := 0, 0
	for range rounds {
		id := owner.Enqueue("waits", nil)
		signals += doubleClick(fmt.Sprint("job?do=signal&signal=paid&id=", id), url.Values{"value": {"true"}}, func() {})

		id = owner.Enqueue("mail", nil)
		owner.Ended(id, rebase.StatusSucceeded)
		retries += doubleClick(fmt.Sprint("confirm?do=retry&id=", id), nil, func() {
			_, _ = owner.Pool.Exec(t.Context(), `update rebase.jobs set status = 'succeeded', finished_at = now(), updated_at = now(), runs = runs + 1
				where id = $1 and status = 'pending'`, id) // an error shows in the number of runs
		})
	}
	t.Logf("%d double clicks each: %d signals, %d retries", rounds, signals, retries)
	require.Equal(t, []int{rounds, rounds}, []int{signals, retries})
	require.Equal(t, rounds, harness.Ask[int](owner.Rig, `select count(*)::int from rebase.steps where kind = 'signal'`))
	require.Equal(t, rounds, owner.Count(`task = 'mail' and runs = 3`))
}

// acquisitions reports each request for a connection whose context has the zero value as a key.
type acquisitions struct{ began chan<- struct{} }

func (a acquisitions) TraceAcquireStart(ctx context.Context, _ *pgxpool.Pool, _ pgxpool.TraceAcquireStartData) context.Context {
	if ctx.Value(acquisitions{}) != nil {
		a.began <- struct{}{}
	}
	return ctx
}

func (acquisitions) TraceAcquireEnd(context.Context, *pgxpool.Pool, pgxpool.TraceAcquireEndData) {}

func (acquisitions) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (acquisitions) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}
