package repository_test

// These tests follow the steps of docs/guides/topics.md that change a subscription. They take its code blocks and
// commands from the page. In each deploy, old and new workers overlap while events are published.

import (
	"context"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

var (
	handleCall    = regexp.MustCompile(`(\w+)\.Handle\(worker`)
	subscribeCall = regexp.MustCompile(`(\w+)\.Subscribe\(worker, (\w+)\)`)

	shopTasks  = map[string]rebase.Task[Order]{"Invoice": "invoice", "SendInvoice": "send-invoice", "Ship": "ship", "Audit": "audit"}
	shopTopics = map[string]rebase.Topic[Order]{"OrderPaid": OrderPaid, "OrderCreated": "order.created", "OrderPaid2": "order.paid.2"}
)

// handling and subscribing return the code of a release, for the steps that the page describes in words.
func handling(task string) string { return task + ".Handle(worker)\n" }

func subscribing(topic, task string) string {
	return topic + ".Subscribe(worker, " + task + ")\n" + handling(task)
}

// A rollout is a service whose operator follows one section of the page.
type rollout struct {
	*harness.Rig
	operator *harness.Rig // has the grants of a worker
	blocks   []block
	prose    string

	code    string // of the present release
	process *harness.Running

	topics []string // the events take turns among these
	opts   *rebase.EnqueueOptions
	events []int // the numbers of all published events
}

func newRollout(t *testing.T, heading, code string) *rollout {
	const guide = "docs/guides/topics.md"
	_, section, found := strings.Cut(documents(t)[guide], "\n### "+heading+"\n")
	require.True(t, found, heading)
	section, _, _ = strings.Cut(section, "\n#")
	r := &rollout{Rig: harness.NewRig(t), code: code, topics: []string{"OrderPaid"}}
	r.blocks, r.prose = split(guide, section)
	r.Exec(`create table handled (position serial, task text, event int)`)
	r.operator = r.As(harness.Role(t, r.Pool, "worker"))
	r.process = r.start(code)
	return r
}

// handle records its event in a step, so a deploy that interrupts the job does not count as a second delivery.
func (r *rollout) handle(ctx context.Context, job *rebase.Job, order Order) error {
	if job.Lane == "approval" {
		if _, _, err := Approved.Await(ctx, job, 0); err != nil {
			return err
		}
	}
	_, err := rebase.StepTx(ctx, job, "record", func(ctx context.Context, tx pgx.Tx) (any, error) {
		_, err := tx.Exec(ctx, `insert into handled (task, event) values ($1, $2)`, job.Task, order.Number)
		return nil, err
	})
	return err
}

// start runs a worker with the calls in the code, and waits until it has stored its subscriptions.
func (r *rollout) start(code string) *harness.Running {
	w := r.Worker(nil)
	for _, m := range handleCall.FindAllStringSubmatch(code, -1) {
		shopTasks[m[1]].Handle(w, r.handle, nil)
	}
	for _, m := range subscribeCall.FindAllStringSubmatch(code, -1) {
		shopTopics[m[1]].Subscribe(w, shopTasks[m[2]])
	}
	started := len(r.Log.Matching("worker started"))
	process := r.Start(w)
	r.Logged(started+1, "worker started")
	return process
}

func (r *rollout) publishTx(tx pgx.Tx) error {
	n := len(r.events)
	r.events = append(r.events, n)
	topic := shopTopics[r.topics[n%len(r.topics)]]
	_, err := topic.PublishTx(r.T.Context(), r.Q, tx, Order{n}, r.opts)
	return err
}

func (r *rollout) publish(n int) (err error) {
	for i := 0; i < n && err == nil; i++ {
		err = pgx.BeginFunc(r.T.Context(), r.Pool, r.publishTx)
	}
	return err
}

// amidEvents publishes events during the action, and after it.
func (r *rollout) amidEvents(action func()) {
	published := make(chan error, 1)
	go func() { published <- r.publish(harness.Rounds(2, 20)) }()
	action()
	require.NoError(r.T, harness.Await(r.T, published))
	require.NoError(r.T, r.publish(2))
}

// deploy replaces the process. The old one restarts once after the new one has started.
func (r *rollout) deploy(code string) {
	old := r.process
	r.amidEvents(func() { r.process = r.start(code) })
	r.amidEvents(func() {
		require.NoError(r.T, old.Stop())
		old = r.start(r.code)
	})
	require.NoError(r.T, old.Stop())
	r.code = code
}

// switchOver runs the statement as the workers' role, while a publisher's transaction is open.
func (r *rollout) switchOver(sql string) {
	tx := r.Begin(pgx.TxOptions{})
	require.NoError(r.T, r.publishTx(tx))
	r.operator.Exec(sql)
	require.NoError(r.T, tx.Commit(r.T.Context()))
	require.NoError(r.T, r.publish(2))
}

// arguments returns those of a command in the section.
func (r *rollout) arguments(command string) []string {
	m := regexp.MustCompile("`rebase " + command + " (.+?)`").FindStringSubmatch(r.prose)
	require.NotNil(r.T, m, command)
	return strings.Fields(m[1])
}

func (r *rollout) drain(task string) {
	r.Until(func() bool { return r.Count("task = $1 and status <> 'succeeded'", task) == 0 }, "the jobs of %s succeed", task)
}

// handled waits for the jobs of the tasks, and returns their events in the order of their effects.
func (r *rollout) handled(tasks ...string) []int {
	for _, task := range tasks {
		r.drain(task)
	}
	return harness.List[int](r.Rig, `select event from handled where task = any($1) order by position`, tasks)
}

func (r *rollout) subscriptions() []string {
	return harness.List[string](r.Rig, `select topic || ' ' || task from rebase.subscriptions order by 1`)
}

func TestTheDocumentedRenameAndItsRollbackRunEachEventOnce(t *testing.T) {
	pgtest.InCheck(t)
	inRoot(t)
	t.Parallel()
	r := newRollout(t, "Rename a subscriber", subscribing("OrderPaid", "Invoice"))
	r.start(subscribing("OrderPaid", "Audit"))
	forward := strings.NewReplacer()
	back := strings.NewReplacer("SendInvoice", "Invoice", "Invoice", "SendInvoice", "send-invoice", "invoice", "invoice", "send-invoice")
	for _, names := range []*strings.Replacer{forward, back} {
		r.deploy(names.Replace(r.blocks[0].text))
		require.ElementsMatch(t, r.events, r.handled("invoice", "send-invoice"))
		r.switchOver(names.Replace(r.blocks[1].text))
		r.drain(names.Replace("invoice"))
		r.deploy(names.Replace(r.blocks[2].text))
		require.Equal(t, []string{"order.paid audit", names.Replace("order.paid send-invoice")}, r.subscriptions())
		require.ElementsMatch(t, r.events, r.handled("invoice", "send-invoice"))
	}
	require.ElementsMatch(t, r.events, r.handled("audit"))
}

// The first event awaits a signal until after the switch. All other events, and a job with After, wait for it.
func TestTheDocumentedRenameKeepsTheOrderOfASequence(t *testing.T) {
	pgtest.InCheck(t)
	inRoot(t)
	t.Parallel()
	r := newRollout(t, "Rename a subscriber", subscribing("OrderPaid", "Invoice"))
	r.Handle("report", nil, harness.Succeed)
	r.Logged(2, "worker started")
	r.opts = &rebase.EnqueueOptions{Sequence: "account-7", Lane: "approval"}
	require.NoError(t, r.publish(1))
	first := r.Listed(rebase.Filter{Task: "invoice"})[0]
	dependent := r.Enqueue("report", &rebase.EnqueueOptions{After: []int64{first}})
	r.opts.Lane = ""

	r.deploy(r.blocks[0].text)
	require.NoError(t, r.Q.PauseTask(t.Context(), r.arguments("pause")[0]))
	r.switchOver(r.blocks[1].text)
	require.Equal(t, rebase.StatusPending, r.Status(dependent))
	require.NoError(t, Approved.Send(t.Context(), r.Q, first, "ann"))
	r.amidEvents(func() { r.drain("invoice") })
	require.NoError(t, r.Q.ResumeTask(t.Context(), r.arguments("resume")[0]))
	r.deploy(r.blocks[2].text)

	require.Equal(t, r.events, r.handled("invoice", "send-invoice"))
	r.Ends(dependent, rebase.StatusSucceeded)
}

func TestTheDocumentedMoveAndItsRollbackDeliverOneTopicAtATime(t *testing.T) {
	pgtest.InCheck(t)
	inRoot(t)
	t.Parallel()
	r := newRollout(t, "Move a subscriber to another topic", subscribing("OrderCreated", "Ship"))
	r.start(subscribing("OrderCreated", "Audit"))
	r.topics = []string{"OrderCreated", "OrderPaid"}
	var switches []int // the first event after each switch
	move := func(sql, topic string) {
		r.deploy(handling("Ship"))
		switches = append(switches, len(r.events)+1) // switchOver publishes one event first
		r.switchOver(sql)
		r.deploy(subscribing(topic, "Ship"))
	}
	move(r.blocks[0].text, "OrderPaid")
	require.Equal(t, []string{"order.created audit", "order.paid ship"}, r.subscriptions())
	move(strings.NewReplacer("paid", "created", "created", "paid").Replace(r.blocks[0].text), "OrderCreated")

	var want []int
	for _, n := range r.events {
		moved := switches[0] <= n && n < switches[1]
		paid := n%2 == 1
		if paid == moved {
			want = append(want, n)
		}
	}
	require.ElementsMatch(t, want, r.handled("ship"))
}

func TestTheDocumentedRemovalLeavesNoJobAndItsRollbackSubscribesAgain(t *testing.T) {
	pgtest.InCheck(t)
	inRoot(t)
	t.Parallel()
	original := subscribing("OrderPaid", "SendInvoice")
	r := newRollout(t, "Remove a subscriber", original)
	r.deploy(handling("SendInvoice"))
	args := r.arguments("unsubscribe")
	require.NoError(t, r.Q.Unsubscribe(t.Context(), args[0], args[1]))
	want := r.handled("send-invoice")
	require.ElementsMatch(t, r.events, want)
	r.deploy(handling("Audit"))
	require.Equal(t, len(want), r.Jobs())

	r.start(original)
	want = append(want, len(r.events))
	require.NoError(t, r.publish(1))
	require.Equal(t, want, r.handled("send-invoice"))
}

func TestTheDocumentedChangeOfAPayloadRunsEachEventOnce(t *testing.T) {
	pgtest.InCheck(t)
	inRoot(t)
	t.Parallel()
	old, changed := subscribing("OrderPaid", "Invoice"), subscribing("OrderPaid2", "SendInvoice")
	r := newRollout(t, "Change the payload of an event", old)
	r.deploy(old + changed)
	// The publishers overlap, are rolled back, and are deployed again.
	for _, topics := range [][]string{{"OrderPaid", "OrderPaid2"}, {"OrderPaid"}, {"OrderPaid2"}} {
		r.topics = topics
		require.NoError(t, r.publish(4))
	}
	r.deploy(handling("Invoice") + changed)
	require.NoError(t, r.Q.Unsubscribe(t.Context(), "order.paid", "invoice"))
	r.drain("invoice")
	r.deploy(changed)
	require.Equal(t, []string{"order.paid.2 send-invoice"}, r.subscriptions())
	require.ElementsMatch(t, r.events, r.handled("invoice", "send-invoice"))
}
