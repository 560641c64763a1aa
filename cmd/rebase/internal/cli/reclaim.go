package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/exit"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/input"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/health"
)

// The command reclaim ends the leases of dead workers. Only the operator can know that a worker is dead, so the command
// first shows each worker's last sign of life, and asks once. It leaves out a worker that has sent a heartbeat while
// the question was open.

const reclaimLong = `Ends the leases of a worker whose process has ended, so that other workers take back its jobs
without waiting for the visibility timeout. The command shows the last sign of life, and asks.

If the process is only frozen or cut off, its jobs can run twice at the same time. As after any
crash, a job that was in its last attempt becomes a dead letter. A worker counts as alive for up
to 90 s after its death, so the command also reclaims the jobs of a live worker whose id you pass.

--host selects all silent workers of a host or pod. On a cluster, the command searches all nodes.
A process has a worker with its own id on each node, so use --host there.`

// A reclaim is one run of the command. It has either a worker's id or a host.
type reclaim struct {
	ids, hosts []string

	mu    sync.Mutex
	known bool                       // a worker has the id or the host
	shown map[string][]health.Worker // by node; read-only after the question
}

func (a *app) reclaimCommand() *cobra.Command {
	r := &reclaim{shown: map[string][]health.Worker{}}
	one := func(ctx context.Context, d *database.DB, _ []string) error { return r.onDatabase(a, ctx, d) }
	all := func(ctx context.Context, c *database.Cluster, _ []string) error { return r.onCluster(a, ctx, c) }
	cmd := a.guarded(&cobra.Command{
		Use: "reclaim [WORKER]", Short: "Take back the jobs of a dead worker", Long: reclaimLong,
		Example: "  rebase reclaim shop-e0f6fed7\n  rebase reclaim --host worker-7d4b9-x2x8q",
		Args:    cobra.MatchAll(input.Takes(0, 1), r.parse), RunE: a.withCluster(ifMigrated(one), all),
	})
	cmd.Flags().StringArrayVar(&r.hosts, "host", nil, "select the silent workers of the host with this `name`")
	return cmd
}

func (r *reclaim) parse(_ *cobra.Command, args []string) error {
	r.ids = args
	if len(r.ids)+len(r.hosts) != 1 {
		return errors.New("reclaim: name either one worker or one --host")
	}
	if field, name := r.subject(); name == "" || !utf8.ValidString(name) {
		return input.Invalid(field, name, "is not a name")
	}
	return nil
}

func (r *reclaim) subject() (field, name string) {
	if len(r.hosts) > 0 {
		return "host", r.hosts[0]
	}
	return "id", r.ids[0]
}

func (r *reclaim) onDatabase(a *app, ctx context.Context, d *database.DB) error {
	if err := r.show(a, ctx, d, nil); err != nil {
		return err
	}
	if err := r.ask(a, ctx); err != nil {
		return err
	}
	return r.apply(a, ctx, d, nil)
}

// onCluster continues without the nodes that fail, and then returns their error.
func (r *reclaim) onCluster(a *app, ctx context.Context, c *database.Cluster) error {
	status, err := a.status(ctx, c)
	unread := a.onAll(ctx, c, status, err, fanOut{run: r.show}, nil)
	if unread != nil && !r.known {
		return unread
	}
	if err := r.ask(a, ctx); err != nil {
		return err
	}
	status = slices.DeleteFunc(status, func(s cluster.Status) bool { return len(r.shown[s.Name]) == 0 })
	return cmp.Or(a.onAll(ctx, c, status, nil, fanOut{run: r.apply}, nil), unread)
}

// show prints and selects the workers of one database. A restarted process has the host of its predecessor, so a host
// selects no live worker.
func (r *reclaim) show(a *app, ctx context.Context, d *database.DB, _ []string) error {
	workers, err := health.FindWorkers(ctx, d.Pool, r.ids, r.hosts)
	if err != nil {
		return err
	}
	now, err := d.Now(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, w := range workers {
		r.known = true
		sign := terminal.Clean(w.LastSign(now))
		if w.Alive && len(r.hosts) > 0 {
			fmt.Fprintln(a.Err, sign, "--host leaves it out; if it is dead, pass its id.")
			continue
		}
		fmt.Fprintln(a.Err, sign)
		r.shown[a.Node] = append(r.shown[a.Node], w)
	}
	return err
}

func (r *reclaim) ask(a *app, ctx context.Context) error {
	var workers, jobs int
	for _, list := range r.shown {
		for _, w := range list {
			workers++
			jobs += w.Held
		}
	}
	switch {
	case !r.known:
		field, name := r.subject()
		return exit.NotFoundError(fmt.Sprintf("reclaim: no worker has the %s %q; '%s' names the silent workers", field, name, a.Schema.Command("health")))
	case workers == 0:
		return reported(exit.Conflict)
	}
	fmt.Fprintln(a.Err, health.ReclaimCondition, health.ReclaimEffect)
	if a.dryRun {
		return nil
	}
	return a.confirm(ctx, "This will reclaim "+format.Plural(jobs, "job")+" of "+format.Plural(workers, "worker")+".")
}

// apply reclaims the jobs of the workers that show has selected, unless they have sent a heartbeat since.
func (r *reclaim) apply(a *app, ctx context.Context, d *database.DB, _ []string) error {
	code := exit.OK
	for _, w := range r.shown[a.Node] {
		heard, err := health.HeardSince(ctx, d.Pool, w.ID, w.Seen)
		if err != nil {
			return err
		}
		if heard && !a.dryRun {
			fmt.Fprintf(a.Err, "rebase: reclaim %s: the worker has sent another heartbeat, so it keeps its jobs\n", terminal.Label(w.ID))
			code = exit.Conflict
		} else if err := a.reclaimWorker(ctx, d, w); err != nil {
			return err
		}
	}
	return reported(code)
}

func (a *app) reclaimWorker(ctx context.Context, d *database.DB, w health.Worker) (err error) {
	jobs, done := w.Held, "would reclaim"
	if !a.dryRun {
		if jobs, err = d.Queue.Reclaim(ctx, w.ID); err != nil {
			return err
		}
		done = "reclaimed"
	}
	return a.PrintResult(struct {
		Worker string    `json:"worker"`
		SeenAt time.Time `json:"seen_at"`
		Jobs   int       `json:"jobs"`
		DryRun bool      `json:"dry_run"`
	}{w.ID, w.Seen.UTC(), jobs, a.dryRun}, fmt.Sprintf("%s %s of worker %s", done, format.Plural(jobs, "job"), terminal.Label(w.ID)))
}
