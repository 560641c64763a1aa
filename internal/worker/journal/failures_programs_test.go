package journal_test

// Guarantee 22: whole programs in which a step fails, with the default options. One that follows the guide is never
// refused. One that continues after the error takes its main branch in a later attempt, or becomes a dead letter.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/rebasetest"
)

// A story is a program with its ending.
type story struct {
	run      func(storyRun) error
	want     string // the job's status, and its effects in their order
	advice   string // in the error of its first run; "" if no run may be refused
	attempts int    // the job's MaxAttempts
	parallel int    // the number of its first effects that can have any order; want has them sorted
}

// The advice of refusals.
const (
	useTry     = "(to continue after a failure, use Try)"
	callDirect = "inside a step, call its function directly"
	inOneStep  = "run the whole race in one step"
	useTimeout = "use Try with TryOptions.Timeout"
	useStepTx  = "enqueue it in a StepTx"
)

// always is a number of failures that no job outlasts.
const always = 1 << 30

var errUnavailable = &statusError{503}

// A statusError is the answer of another service.
type statusError struct{ status int }

func (e *statusError) Error() string { return fmt.Sprint("status ", e.status) }

type storyRun struct {
	sampleRun
	rig *harness.Rig
}

func (x storyRun) in(ctx context.Context) storyRun {
	x.ctx = ctx
	return x
}

func (x storyRun) detached() storyRun { return x.in(context.WithoutCancel(x.ctx)) }

func (x storyRun) do(name string, f func(storyRun) error) error {
	return second(rebase.Step(x.ctx, x.job, name, func(ctx context.Context) (any, error) { return nil, f(x.in(ctx)) }))
}

// returns runs a step that returns err in its first calls, and then has its effect.
func (x storyRun) returns(name string, failures int, err error) error {
	return x.do(name, func(storyRun) error {
		if x.effect(name, failures) != nil {
			return err
		}
		return nil
	})
}

func (x storyRun) try(name string, failures int, opts *rebase.TryOptions) error {
	_, _, err := rebase.Try(x.ctx, x.job, name, func(context.Context) (any, error) { return nil, x.effect(name, failures) }, opts)
	return err
}

// write is an update of the user's own row, outside a step.
func (x storyRun) write(effect string) error {
	if err := x.ctx.Err(); err != nil {
		return err
	}
	return x.effect(effect, 0)
}

// commit has the effect if f and its transaction succeed.
func (x storyRun) commit(effect string, f func(context.Context, pgx.Tx) error) error {
	if err := pgx.BeginFunc(x.ctx, x.rig.Pool, func(tx pgx.Tx) error { return f(x.ctx, tx) }); err != nil {
		return err
	}
	return x.effect(effect, 0)
}

// limited is errgroup with SetLimit, for n items. If cancels is set, it is errgroup.WithContext.
func limited(ctx context.Context, cancels bool, limit, n int, f func(context.Context, int) error) (first error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var all sync.WaitGroup
	var once sync.Once
	slots := make(chan struct{}, limit)
	for i := range n {
		slots <- struct{}{}
		all.Go(func() {
			defer func() { <-slots }()
			if err := f(ctx, i); err != nil {
				once.Do(func() {
					first = err
					if cancels {
						cancel(err)
					}
				})
			}
		})
	}
	all.Wait()
	return first
}

// group runs the functions in an errgroup with a limit of 1.
func (x storyRun) group(cancels bool, all ...func(storyRun) error) error {
	return limited(x.ctx, cancels, 1, len(all), func(ctx context.Context, i int) error { return all[i](x.in(ctx)) })
}

// checks runs the card and then another step in an errgroup.
func (x storyRun) checks(cancels bool, failures int, err error) error {
	return x.group(cancels,
		func(x storyRun) error { return x.returns("card", failures, err) },
		func(x storyRun) error { return x.do("address", func(storyRun) error { return nil }) })
}

// race runs two functions through call, and cancels the slow one when the fast one has ended.
func (x storyRun) race(call func(x storyRun, name string, f func(storyRun) error) error) error {
	ctx, cancel := context.WithCancel(x.ctx)
	var slow sync.WaitGroup
	slow.Go(func() {
		_ = call(x.in(ctx), "slow", func(x storyRun) error { <-x.ctx.Done(); return x.ctx.Err() })
	})
	defer slow.Wait()
	defer cancel()
	return call(x.in(ctx), "fast", func(x storyRun) error { return x.effect("fast", 0) })
}

// deaf ignores the error of a push message that always fails, and that of the shipment.
func (x storyRun) deaf() error {
	_ = x.failing("push", always)
	_ = x.seq("ship")
	return nil
}

const declinedChild rebase.Workflow[int, int] = "declined child"

// play runs each story to its end, as the only job of its task.
func play(t *testing.T, stories map[string]story) {
	t.Parallel()
	r := harness.NewRig(t)
	w := r.Worker(&rebase.WorkerOptions{Backoff: harness.At(time.Hour)})
	declinedChild.Handle(w, func(context.Context, *rebase.Job, int) (int, error) { return 0, rebase.Permanent(errDeclined) }, nil)
	r.Enqueue(string(declinedChild), &rebase.EnqueueOptions{IdempotencyKey: "taken", RunAt: time.Now().AddDate(1, 0, 0)})
	ids, worlds := map[string]int64{}, map[string]*sampleJob{}
	for name, s := range stories {
		world := &sampleJob{calls: map[string]int{}}
		w.Register(name, func(ctx context.Context, job *rebase.Job) error {
			return s.run(storyRun{sampleRun{world, ctx, job}, r})
		}, nil)
		worlds[name] = world
		ids[name] = r.Enqueue(name, &rebase.EnqueueOptions{MaxAttempts: s.attempts})
	}
	for round := 0; round < 12 && r.Count(`finished_at is null`) > 1; round++ {
		require.NoError(t, second(w.RunOnce(t.Context())))
		rebasetest.Advance(t, rebasetest.In(r.Q, nil), 2*time.Hour)
	}
	for name, s := range stories {
		t.Run(name, func(t *testing.T) {
			job := r.Job(ids[name])
			effects := worlds[name].effects
			slices.Sort(effects[:min(s.parallel, len(effects))])
			require.Equal(t, s.want, strings.Join(append([]string{string(job.Status) + ":"}, effects...), " "), job.LastError)
			if s.advice == "" {
				require.NotContains(t, fmt.Sprint(job.History), "has not begun")
				return
			}
			require.NotEmpty(t, job.History)
			require.Contains(t, job.History[0].Error, s.advice)
			require.NotEmpty(t, r.Log.Matching(fmt.Sprintf("job_id=%d ", job.ID), "has not begun, because", s.advice))
		})
	}
}

func TestAHandlerThatFollowsTheGuideIsNotRefused(t *testing.T) {
	stories := map[string]story{
		"a decline in a group ends the job": {want: "succeeded: rejected", run: func(x storyRun) error {
			err := x.checks(true, always, errDeclined)
			if errors.Is(err, errDeclined) {
				return x.write("rejected")
			}
			return x.then(err, "ship")
		}},
		"the only attempt calls no step twice": {attempts: 1, want: "failed: reserve", run: func(x storyRun) error {
			return x.then(cmp.Or(x.seq("reserve"), x.checks(false, 1, errUnavailable)), "ship")
		}},
		"Try in goroutines": {want: "succeeded: part0 part1 part2 publish", parallel: 3, run: func(x storyRun) error {
			return x.then(limited(x.ctx, false, 3, 4, func(ctx context.Context, i int) error {
				return x.in(ctx).try(fmt.Sprint("part", i), i, nil)
			}), "publish")
		}},
		"a step after a failed Call": {want: "failed: marked", run: func(x storyRun) error {
			_, err := declinedChild.Call(x.ctx, x.job, "child", 0, nil)
			if _, failed := errors.AsType[*rebase.StepError](err); failed {
				return errors.Join(err, x.seq("marked"))
			}
			return err
		}},
		"CompleteTx after a decline": {want: "succeeded: rejected", run: func(x storyRun) error {
			if x.failing("card", always) == nil {
				return nil
			}
			return x.commit("rejected", x.job.CompleteTx)
		}},
		"SaveTx, output and an enqueue after the error": {want: "succeeded: saved enqueued card ship", run: func(x storyRun) error {
			err := x.failing("card", 1)
			if err != nil {
				fmt.Fprintln(x.job.Output(x.ctx), "the card has failed")
				_ = x.commit("saved", func(ctx context.Context, tx pgx.Tx) error { return x.job.SaveTx(ctx, tx, 1) })
				_ = x.commit("enqueued", func(ctx context.Context, tx pgx.Tx) error {
					return second(declinedChild.EnqueueTx(ctx, x.rig.Q, tx, 0, nil))
				})
			}
			return x.then(err, "ship")
		}},
		"an agent gives the failure of a Try to its model": {want: "succeeded: model0 model1 tool1 answer", run: func(x storyRun) error {
			for turn, failures := range []int{always, 0} {
				if err := x.seq(fmt.Sprint("model", turn), "~approval"); err != nil {
					return err
				}
				if err := x.try(fmt.Sprint("tool", turn), failures, oneTry); err != nil {
					return err
				}
			}
			return x.seq("answer")
		}},
		"an optional last step": {want: "succeeded: ship", run: func(x storyRun) error {
			err := x.seq("ship")
			_ = x.failing("push", always)
			return err
		}},
		"two failed steps are called again": {want: "succeeded: card mail ship", attempts: 1, run: func(x storyRun) error {
			card := func(x storyRun) error { return x.failing("card", 1) }
			mail := func(x storyRun) error { return x.failing("mail", 1) }
			_ = x.group(false, card, mail)
			return x.then(errors.Join(card(x), mail(x)), "ship")
		}},
		"a step ignores its last inner step": {want: "succeeded: ship", run: func(x storyRun) error {
			return x.then(x.do("pack", func(x storyRun) error { _ = x.failing("label", always); return nil }), "~w", "ship")
		}},
		"a step fails inside a Try, while another Try waits": {want: "succeeded: mail", attempts: 1, run: func(x storyRun) error {
			pay := func(ctx context.Context) (any, error) { return nil, x.in(ctx).failing("card", always) }
			if x.job.Runs == 1 { // both have begun, so the wait of one does not hold back the other
				var paying sync.WaitGroup
				defer paying.Wait()
				begun := make(chan struct{})
				paying.Go(func() {
					<-begun
					_, _, _ = rebase.Try(x.ctx, x.job, "pay", pay, &rebase.TryOptions{MaxAttempts: 3})
				})
				_, _, err := rebase.Try(x.ctx, x.job, "mail", func(context.Context) (any, error) {
					close(begun)
					paying.Wait()
					return nil, x.effect("mail", 1)
				}, &rebase.TryOptions{MaxAttempts: 3})
				return err
			}
			_, _, err := rebase.Try(x.ctx, x.job, "pay", pay, &rebase.TryOptions{MaxAttempts: 3})
			return errors.Join(err, x.try("mail", 1, nil))
		}},
		"a poll before the steps that it awaits": {want: "succeeded: upload start ready", run: func(x storyRun) error {
			return x.group(false, func(x storyRun) error {
				return x.do("ready", func(storyRun) error {
					if !slices.Contains(x.effects, "start") {
						return rebase.Snooze(time.Hour)
					}
					return x.effect("ready", 0)
				})
			}, func(x storyRun) error { return x.seq("upload", "start") })
		}},
		"three exports are started and polled": {want: "succeeded: start0 start1 start2 poll0 poll1 poll2", run: func(x storyRun) (open error) {
			for i := range 3 {
				if err := x.seq(fmt.Sprint("start", i)); err != nil {
					return err
				}
				open = cmp.Or(x.returns(fmt.Sprint("poll", i), 3, rebase.Snooze(time.Hour)), open)
			}
			return open
		}},
		"a race inside one step": {want: "succeeded: fast ship", run: func(x storyRun) error {
			return x.then(x.do("race", func(x storyRun) error { return x.race(storyRun.do) }), "ship")
		}},
		"a taken key in a StepTx": {want: "succeeded: ship", run: func(x storyRun) error {
			return x.then(second(rebase.StepTx(x.ctx, x.job, "refresh", func(ctx context.Context, tx pgx.Tx) (rebase.Enqueued, error) {
				return declinedChild.EnqueueTx(ctx, x.rig.Q, tx, 0, &rebase.EnqueueOptions{IdempotencyKey: "taken"})
			})), "ship")
		}},
	}
	for kind, cancels := range map[string]bool{"errgroup": false, "errgroup.WithContext": true} {
		stories[kind+" and Permanent"] = story{want: "failed:", run: func(x storyRun) error {
			err := x.checks(cancels, 1, errDeclined)
			if errors.Is(err, errDeclined) {
				return rebase.Permanent(err)
			}
			return x.then(err, "ship")
		}}
		stories[kind+" and RateLimited"] = story{want: "succeeded: card ship", run: func(x storyRun) error {
			err := x.checks(cancels, 5, errUnavailable)
			if errors.Is(err, errUnavailable) {
				return rebase.RateLimited(time.Minute, err)
			}
			return x.then(err, "ship")
		}}
		stories[kind+" and the user's row"] = story{want: "succeeded: noted card ship", run: func(x storyRun) error {
			if err := x.checks(cancels, 1, errUnavailable); err != nil {
				return errors.Join(err, x.write("noted"))
			}
			return x.seq("ship")
		}}
	}
	play(t, stories)
}

// questions are the ways in which a handler recognises errUnavailable.
var questions = map[string]func(error) bool{
	"errors.Is": func(err error) bool { return errors.Is(err, errUnavailable) },
	"errors.As": func(err error) bool { return errors.As(err, new(*statusError)) },
	"==":        func(err error) bool { return err == errUnavailable },
	"its text":  func(err error) bool { return strings.Contains(err.Error(), "status 503") },
	"its type": func(err error) bool {
		_, is := err.(*statusError)
		return is
	},
	"a sentinel with the same text": func(err error) bool {
		return !errors.Is(err, &statusError{503}) && errors.Is(err, errUnavailable)
	},
}

func TestAFailedStepNeverSucceedsAfterTheReactionToItsFailure(t *testing.T) {
	stories := map[string]story{
		"an invoice without a wait": {want: "succeeded: card ship", advice: useTry, run: func(x storyRun) (err error) {
			if x.failing("card", 1) != nil {
				err = x.seq("invoice")
			}
			return cmp.Or(err, x.failing("ship", 1))
		}},
		"an invoice in a goroutine": {want: "succeeded: card ship", advice: useTry, run: func(x storyRun) error {
			return x.group(false, func(x storyRun) (err error) {
				if x.failing("card", 1) != nil {
					err = x.seq("invoice")
				}
				return cmp.Or(err, x.failing("ship", 1))
			})
		}},
		"a saga": {want: "succeeded: withdraw deposit", advice: useTry, run: func(x storyRun) error {
			if err := x.seq("withdraw"); err != nil {
				return err
			}
			if err := x.failing("deposit", 1); err != nil {
				return errors.Join(err, x.seq("refund"))
			}
			return nil
		}},
		"a saga after a panic": {want: "succeeded: deposit", advice: useTry, run: func(x storyRun) (err error) {
			defer func() {
				if recover() != nil {
					err = errors.Join(harness.ErrBoom, x.seq("refund"))
				}
			}()
			return x.do("deposit", func(x storyRun) error {
				if err := x.effect("deposit", 1); err != nil {
					panic(err)
				}
				return nil
			})
		}},
		"an undo after parallel steps": {want: "succeeded: hotel flight car", advice: useTry, run: func(x storyRun) error {
			err := x.group(true,
				func(x storyRun) error { return x.seq("hotel") },
				func(x storyRun) error { return x.failing("flight", 1) },
				func(x storyRun) error { return x.seq("car") })
			if err != nil {
				_ = x.seq("unbook")
			}
			return err
		}},
		"an undo that is repeated with a live context": {want: "succeeded: flight", advice: useTry, run: func(x storyRun) error {
			err := x.failing("flight", 1)
			ended, cancel := context.WithCancel(x.ctx)
			cancel()
			if err != nil && x.in(ended).seq("unbook") != nil {
				_ = x.seq("unbook")
			}
			return err
		}},
		"a wait for a transfer": {want: "succeeded: card ship", advice: useTry, run: func(x storyRun) error {
			err := x.returns("card", 1, errUnavailable)
			if errors.As(err, new(*statusError)) {
				err = cmp.Or(x.seq("~transfer"), x.write("transferred"))
			}
			return x.then(err, "ship")
		}},
		"a wait in another goroutine": {want: "succeeded: card", advice: useTry, run: func(x storyRun) error {
			if x.failing("card", 1) == nil {
				return nil
			}
			return x.group(false, func(x storyRun) error { return x.seq("~transfer") })
		}},
		"errors.As only sets a variable": {want: "failed:", advice: useTry, run: func(x storyRun) error {
			unpaid := errors.As(x.returns("card", always, errUnavailable), new(*statusError))
			return x.seq("~packed", fmt.Sprint("unpaid=", unpaid))
		}},
		"a loop counts its rounds": {want: "succeeded: card fee0", advice: useTry, run: func(x storyRun) error {
			rounds := 0
			for ; x.failing("card", 1) != nil; rounds++ {
				if err := x.seq("~again"); err != nil {
					return err
				}
			}
			return x.seq("~packed", fmt.Sprint("fee", rounds))
		}},
		"a race of steps": {want: "failed: fast", advice: inOneStep, run: func(x storyRun) error {
			return x.then(x.race(storyRun.do), "ship")
		}},
		"a race of tries": {want: "failed: fast", advice: inOneStep, run: func(x storyRun) error {
			return x.then(x.race(func(x storyRun, name string, f func(storyRun) error) error {
				_, _, err := rebase.Try(x.ctx, x.job, name, func(ctx context.Context) (any, error) { return nil, f(x.in(ctx)) }, nil)
				return err
			}), "ship")
		}},
		"a fallback after a deadline": {want: "failed:", advice: useTimeout, run: func(x storyRun) error {
			ctx, cancel := context.WithTimeout(x.ctx, time.Millisecond)
			defer cancel()
			if x.in(ctx).do("live", func(x storyRun) error { <-x.ctx.Done(); return x.ctx.Err() }) != nil {
				return x.seq("cached")
			}
			return nil
		}},
		"a fallback inside a step": {want: "failed:", advice: callDirect, run: func(x storyRun) error {
			return x.then(x.do("mail", func(x storyRun) error {
				if x.failing("primary", always) != nil {
					return x.seq("backup")
				}
				return nil
			}), "ship")
		}},
		"a child whose key is taken is skipped": {want: "failed:", advice: useStepTx, run: func(x storyRun) error {
			_, err := declinedChild.Start(x.ctx, x.job, "refresh", 0, &rebase.EnqueueOptions{IdempotencyKey: "taken"})
			if errors.As(err, new(*rebase.KeyTakenError)) {
				err = nil
			}
			return x.then(err, "ship")
		}},
		"marking an order as failed": {want: "failed:", advice: useTry, run: func(x storyRun) error {
			err := x.failing("card", always)
			_ = x.seq("marked")
			return err
		}},
		"marking it in the last attempt": {want: "failed:", attempts: 1, advice: useTry, run: func(x storyRun) error {
			err := x.failing("card", always)
			if x.job.Attempts >= x.job.MaxAttempts {
				_ = x.seq("marked")
			}
			return err
		}},
		"a release, and Permanent": {want: "failed: told", advice: useTry, run: func(x storyRun) error {
			if err := x.failing("card", 1); err != nil {
				_ = errors.Join(x.write("told"), x.seq("released"))
				return rebase.Permanent(err)
			}
			return x.seq("ship")
		}},
		"Permanent with both errors": {want: "failed:", advice: useTry, run: func(x storyRun) error {
			if err := x.failing("card", 1); err != nil {
				return rebase.Permanent(errors.Join(err, x.seq("released")))
			}
			return x.seq("ship")
		}},
		"Permanent with only the refusal": {want: "succeeded: push ship", advice: useTry, run: func(x storyRun) error {
			_ = x.failing("push", 1)
			if err := errors.Join(x.seq("ship"), context.Cause(x.ctx)); err != nil {
				return rebase.Permanent(fmt.Errorf("order: %w", err))
			}
			return nil
		}},
		"a deferred clean-up": {want: "failed: download", advice: useTry, run: func(x storyRun) error {
			if err := x.seq("download"); err != nil {
				return err
			}
			defer func() { _ = x.detached().seq("delete") }()
			return x.failing("convert", always)
		}},
		"an agent gives the error of a Step to its model": {want: "failed: model0", advice: useTry, run: func(x storyRun) error {
			err := x.seq("model0")
			_ = x.failing("tool", always)
			return x.then(err, "model1", "answer")
		}},
	}
	for name, recognises := range questions {
		for failures, want := range map[int]string{1: "succeeded: card ship", always: "failed:"} {
			stories[fmt.Sprint("a fallback by ", name, " for ", failures)] = story{want: want, advice: useTry, run: func(x storyRun) error {
				switch err := x.returns("card", failures, errUnavailable); {
				case err == nil:
					return x.seq("ship")
				case recognises(err):
					return x.seq("invoice", "~paid", "ship")
				}
				return nil
			}}
		}
	}
	play(t, stories)
}

// The guide warns of this program. Its undo looks like the next item of an errgroup with a limit.
func TestAnUndoInANewGoroutineIsNotRefused(t *testing.T) {
	play(t, map[string]story{"undo": {want: "succeeded: unbook flight", run: func(x storyRun) error {
		err := x.failing("flight", 1)
		if err != nil {
			_ = x.group(false, func(x storyRun) error { return x.seq("unbook") })
		}
		return err
	}}})
}

func TestAHandlerThatIgnoresEachErrorNeitherSucceedsWithoutARefusedCallNorLoops(t *testing.T) {
	dead := func(advice string, run func(storyRun) error) story {
		return story{want: "failed:", advice: advice, run: run}
	}
	play(t, map[string]story{
		"nil":                dead(useTry, storyRun.deaf),
		"a detached context": dead(useTry, func(x storyRun) error { return x.detached().deaf() }),
		"in a goroutine":     dead(useTry, func(x storyRun) error { return x.group(false, storyRun.deaf) }),
		"in a step":          dead(callDirect, func(x storyRun) error { _ = x.do("outer", storyRun.deaf); return nil }),
		"Snooze":             dead(useTry, func(x storyRun) error { return cmp.Or(x.deaf(), rebase.Snooze(time.Minute)) }),
		"CompleteTx": dead(useTry, func(x storyRun) error {
			_ = errors.Join(x.deaf(), x.detached().commit("done", x.job.CompleteTx))
			return nil
		}),
		"a checkpoint": dead(useTry, func(x storyRun) error {
			var done bool
			if _ = x.job.Saved(&done); !done {
				_ = errors.Join(x.deaf(), x.job.Save(x.detached().ctx, true))
			}
			return nil
		}),
		"a wait": dead(useTry, func(x storyRun) error {
			_ = errors.Join(x.failing("push", always), x.seq("~packed", "ship"))
			return nil
		}),
		"Patched": dead(useTry, func(x storyRun) error {
			_ = x.failing("push", always)
			if patched, _ := x.job.Patched(x.ctx, "new"); patched {
				return x.seq("ship")
			}
			return nil
		}),
		"a step that stays rate-limited": dead(useTry, func(x storyRun) error {
			_ = errors.Join(x.returns("push", always, rebase.RateLimited(time.Minute, nil)), x.seq("ship"))
			return nil
		}),
		"the err of a Try": dead("always return err", func(x storyRun) error {
			_ = errors.Join(x.try("push", 0, &rebase.TryOptions{MaxAttempts: -1}), x.seq("ship"))
			return nil
		}),
		"an invalid Start": dead("return the error of Start", func(x storyRun) error {
			_ = errors.Join(second(declinedChild.Start(x.ctx, x.job, strings.Repeat("x", 250), 0, nil)), x.seq("ship"))
			return nil
		}),
		"a retry inside a step until the context ends": dead(callDirect, func(x storyRun) error {
			return x.do("outer", func(x storyRun) error {
				_ = x.failing("push", always)
				for x.seq("ship") != nil && x.ctx.Err() == nil {
					continue
				}
				return nil
			})
		}),
		"the failed step is called again too late": {want: "succeeded: push ship", advice: useTry, run: func(x storyRun) error {
			x = x.detached()
			err := x.failing("push", 1)
			_ = x.seq("ship")
			if err != nil {
				_ = x.failing("push", 1)
			}
			return nil
		}},
	})
}
