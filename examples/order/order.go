package main

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

// The job: reserve the goods, charge the card, wait for an approval, let the customer think again, and ship.

// An Order is the payload of the job.
type Order struct {
	Key     string // for the payment service; random, because serial ids can repeat after a failover
	CoolOff time.Duration
	KillAt  string // the stage at which the example kills the worker
}

const (
	Fulfil   rebase.Task[Order]    = "order-fulfil"
	Approved rebase.Signal[string] = "approved" // the value is the approver
	Hurry    rebase.Signal[any]    = "cool-off" // ends the Sleep of this name
)

// effects has no unique index, because an index could hide a second entry. payments represents another company's
// service.
const schema = `
create schema if not exists rebase_order;
create table if not exists rebase_order.effects (job_id bigint not null, what text not null);
create table if not exists rebase_order.payments (key text primary key, calls integer not null default 1)`

// A shop runs orders. reached reports the stages, so that the example can kill the worker there.
type shop struct {
	pool    *pgxpool.Pool
	reached func(o Order, stage string)
}

func (s shop) fulfil(ctx context.Context, job *rebase.Job, o Order) error {
	if err := s.record(ctx, job, o, "reserve"); err != nil {
		return err
	}
	payment, err := rebase.Step(ctx, job, "charge", func(ctx context.Context) (string, error) {
		defer s.reached(o, "in charge")
		// a step can run twice, so the service gets an idempotency key
		return s.charge(ctx, o.Key)
	})
	if err != nil {
		return err
	}
	s.reached(o, "after charge")
	_, ok, err := Approved.Await(ctx, job, 72*time.Hour)
	if err != nil {
		return err // also if the job must wait
	}
	if !ok {
		return rebase.Permanent(fmt.Errorf("no approval; refund payment %s", payment))
	}
	if err := job.Sleep(ctx, string(Hurry), o.CoolOff); err != nil {
		return err
	}
	defer s.reached(o, "after ship")
	return s.record(ctx, job, o, "ship")
}

// record is a step whose change in the database happens exactly once.
func (s shop) record(ctx context.Context, job *rebase.Job, o Order, what string) error {
	_, err := rebase.StepTx(ctx, job, what, func(ctx context.Context, tx pgx.Tx) (any, error) {
		defer s.reached(o, "in "+what)
		_, err := tx.Exec(ctx, `insert into rebase_order.effects values ($1, $2)`, job.ID, what)
		return nil, err
	})
	return err
}

// charge makes one payment for each key, and counts the calls.
func (s shop) charge(ctx context.Context, key string) (payment string, err error) {
	_, err = s.pool.Exec(ctx, `insert into rebase_order.payments as p values ($1) on conflict (key) do update set calls = p.calls + 1`, key)
	return key, err
}
