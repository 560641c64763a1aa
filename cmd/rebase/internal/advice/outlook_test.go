package advice_test

// The advice for a family rests on the parent's rows. It is safe for an operator who reads no sentence.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/store/family"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// needsProvider is a step that fails until the providers are repaired.
func (s *store) needsProvider(ctx context.Context, job *rebase.Job, name string, n int) error {
	_, err := rebase.Step(ctx, job, name, func(context.Context) (bool, error) {
		if s.down[ship] {
			return false, rebase.Permanent(errors.New("the step's provider is down"))
		}
		s.record(fmt.Sprint(name, " ", n))
		return true, nil
	})
	return err
}

// diesAfterItsFallback is an order that falls back to an invoice, sends the parcel, and then fails to send a mail.
func (s *store) diesAfterItsFallback() flow {
	return reacts(card, nil, func(ctx context.Context, job *rebase.Job, n int, _ error) (int, error) {
		for _, step := range []string{"invoice", "parcel"} {
			if err := s.effect(ctx, job, step, n); err != nil {
				return 0, err
			}
		}
		return n, s.needsProvider(ctx, job, "mail", n)
	})
}

func neverAwaits(ctx context.Context, job *rebase.Job, n int) (int, error) {
	_, err := ship.Start(ctx, job, "receipt", n, nil)
	return n, err
}

// fallsBackLater is an order that gets the failure of its card, and awaits another child before it falls back.
func (s *store) fallsBackLater() flow {
	return func(ctx context.Context, job *rebase.Job, n int) (int, error) {
		stock, err := ship.Start(ctx, job, "stock", -1, later)
		if err != nil {
			return 0, err
		}
		return reacts(card, nil, func(ctx context.Context, job *rebase.Job, n int, _ error) (int, error) {
			if _, _, err := stock.Await(ctx, job); err != nil {
				return 0, err
			}
			return n, s.effect(ctx, job, "invoice", n)
		})(ctx, job, n)
	}
}

// diesInItsFallback is an order that stops waiting for its card. Its invoice fails, and so stores no row.
func (s *store) diesInItsFallback() flow {
	return func(ctx context.Context, job *rebase.Job, n int) (int, error) {
		child, err := card.Start(ctx, job, "card", n, later)
		if err == nil {
			_, err = job.Select(ctx, "race", time.Nanosecond, child)
		}
		if err != nil {
			return 0, err
		}
		return n, s.needsProvider(ctx, job, "invoice", n)
	}
}

// pasteAll repairs the providers, collects each command that health, show, retry and redrive print, and runs each twice.
func (s *store) pasteAll() {
	clear(s.down)
	var commands []string
	for _, f := range s.findings() {
		commands = append(commands, f.Commands...)
	}
	asks := []string{"redrive --dry-run"}
	for _, id := range harness.List[int64](s.Rig, `select id from rebase.jobs where status in ('failed', 'cancelled') order by id`) {
		asks = append(asks, fmt.Sprint("show ", id), fmt.Sprint("retry --dry-run ", id), fmt.Sprint("redrive --dry-run --id ", id))
	}
	for _, ask := range asks {
		s.command("rebase " + ask)
		for _, m := range printedRepair.FindAllStringSubmatch(s.printed, -1) {
			commands = append(commands, m[1])
		}
	}
	for _, line := range slices.Compact(commands) {
		require.Regexp(s.t, `^rebase (list|show|redrive --id) `, line)
		s.shell(line + "\n" + line)
	}
}

func TestNoPastedCommandRepeatsAnEffectInAFamily(t *testing.T) {
	t.Parallel()
	just := func(f flow) func(*store) flow { return func(*store) flow { return f } }
	for name, c := range map[string]struct {
		order         func(*store) flow
		before, after string // commands around those that are pasted
		effects       []string
		needsRunbook  bool
	}{
		"outage":                  {order: just(calls(ship)), effects: []string{"ship"}},
		"fallback":                {order: just(fallsBackTo(byPost)), effects: []string{"bill"}},
		"collected failures":      {order: just(collects(nil)), effects: []string{"ship"}},
		"grandchild":              {order: just(calls(pack)), effects: []string{"ship"}},
		"cancelled":               {order: func(s *store) flow { return s.marksItsRow(later) }, before: "rebase cancel 1", after: "rebase run-now --task ship", effects: []string{"ship"}},
		"recorded failure":        {order: func(s *store) flow { return s.marksItsRow(nil) }, effects: []string{"write failed", "ship"}, needsRunbook: true},
		"dies after its fallback": {order: (*store).diesAfterItsFallback, effects: []string{"invoice", "parcel", "mail"}},
		"dies in its fallback":    {order: (*store).diesInItsFallback, before: "rebase run-now --task card", effects: []string{"invoice"}},
		"falls back later":        {order: (*store).fallsBackLater, after: "rebase run-now --task ship", effects: []string{"invoice"}},
	} {
		t.Run(name, func(t *testing.T) {
			pgtest.InCheckExcept(t, "dies after its fallback")
			t.Parallel()
			s := newStore(t, false)
			s.place(1, c.order(s))
			if c.before != "" {
				s.shell(c.before)
			}
			s.pasteAll()
			if c.after != "" {
				s.shell(c.after)
			}
			if c.needsRunbook {
				require.Equal(t, []string{"write failed 0"}, s.journal)
				s.followRunbook(ship, "ship", "write failed")
			}
			s.requireDone(c.effects...)
		})
	}
}

func TestAParentThatDiesAfterItsFallbackIsRedrivenAlone(t *testing.T) {
	inEachStore(t, func(s *store) {
		s.place(1, s.diesAfterItsFallback())
		warning := s.beginRetry(s.first(card))
		s.requireWarning(warning, s.first(card))
		require.Contains(s.t, warning, `"invoice"`)
		require.NotContains(s.t, warning, "rebase edit")
		preview := s.previewOfTask(order)
		require.Contains(s.t, preview, "keeps that failure")
		s.followPreview(preview)
		s.requireDone("invoice", "parcel", "mail")
	})
}

func TestAChildThatNoParentAwaitsGetsTheUsualAdvice(t *testing.T) {
	inEachStore(t, func(s *store) {
		s.place(3, neverAwaits)
		require.Equal(s.t, "redrive", s.finding("dead-letters").Action)
		require.NotContains(s.t, s.previewOfTask(ship), "parent")
		s.pasteAll()
		s.shell("rebase redrive --task ship")
		s.requireDone("ship")
	})
}

func TestAStepThatReturnsTheIDOfAChildIsNoStart(t *testing.T) {
	inEachStore(t, func(s *store) {
		s.place(1, func(ctx context.Context, job *rebase.Job, n int) (int, error) {
			child, err := ship.Start(ctx, job, "ship", n, nil)
			if err != nil {
				return 0, err
			}
			_, failed, err := child.Await(ctx, job)
			if failed == nil {
				return n, err
			}
			_, err = rebase.Step(ctx, job, "note", func(context.Context) (int64, error) { return child.ID, nil })
			return 0, errors.Join(err, failed)
		})
		s.Exec(`update rebase.steps set error = 'in other words' where kind = 'try'`)
		facts := fmt.Sprintf(`Job %d has got the failure of its child %d, and has then begun "note"`, s.orders[0], s.first(ship))
		require.Contains(s.t, s.previewOfTask(ship), facts)
		require.Contains(s.t, s.previewOfTask(order), facts)
		s.followRunbook(ship, "ship", "note")
		s.requireDone("ship")
	})
}

func TestAParentThatHasAwaitedAllChildrenAndActedHasContinued(t *testing.T) {
	inEachStore(t, func(s *store) {
		s.place(1, func(ctx context.Context, job *rebase.Job, n int) (int, error) {
			if _, err := neverAwaits(ctx, job, n); err != nil {
				return 0, err
			}
			if err := job.AwaitChildren(ctx); err != nil {
				return 0, err
			}
			return n, s.effect(ctx, job, "report", n)
		})
		require.Contains(s.t, s.finding("dead-letters").Next, `has then begun "report"`)
	})
}

func TestAPartialCheckRepairsOnlyTheFamiliesThatItHasRead(t *testing.T) {
	t.Parallel()
	s := newStore(t, false)
	s.place(2, func(ctx context.Context, job *rebase.Job, n int) (int, error) {
		return []flow{calls(card), fallsBackTo(byPost)}[n](ctx, job, n)
	})
	cards := harness.List[int64](s.Rig, `select id from rebase.details where id in (select id from rebase.jobs where task = 'card') order by parent`)

	pool, _ := bridge.Queue(s.Q)
	o, err := family.Examine(t.Context(), pool, cards, 1, false)
	require.NoError(t, err)
	require.True(t, o.Partial)
	require.Equal(t, []int64{s.orders[0], cards[0]}, o.Repair.IDs)
}

func TestAParentReadsARetriedChildAfterItHasForgottenTheResult(t *testing.T) {
	t.Parallel()
	s := newStore(t, false)
	var results []int
	s.place(1, func(ctx context.Context, job *rebase.Job, n int) (int, error) {
		v, err := calls(byPost)(ctx, job, n)
		if err != nil {
			return 0, err
		}
		results = append(results, v)
		return 0, rebase.Permanent(errors.New("the result is wrong"))
	})
	s.Exec(`update rebase.jobs set payload = '7' where task = 'bill'`)
	redrive := fmt.Sprint("rebase redrive --id ", s.orders[0])
	forget := fmt.Sprint("rebase edit --forget-step 'result of bill' ", s.orders[0])
	s.shell(strings.Join([]string{fmt.Sprint("rebase retry ", s.first(byPost)), redrive, forget, redrive}, "\n"))
	require.Equal(t, []int{0, 0, 7}, results)
}
