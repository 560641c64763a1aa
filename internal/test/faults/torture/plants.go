//go:build unix

// Faults of the schema that the harness plants itself, to prove that the checker finds
// them. Those of the library's code are built in; see proof.go.

package main

import (
	"context"
	"fmt"
)

// plants are what -plant takes.
var plants = map[string]string{
	// A session that makes a row pending notifies no worker.
	"notify": `
create or replace function rebase.wake(task text, mode integer) returns text
  language sql volatile
  return null::text`,
	// The unique index of keys never finds a conflict.
	"key": `
create function torture.spoil() returns trigger
  language plpgsql as $$
begin
  if new.key_hash is not null then
    new.key_hash := sha256(random()::text::bytea);
  end if;
  return new;
end $$;
create trigger torture_spoil before insert on rebase.jobs for each row execute function torture.spoil()`,
}

// mixedPlants are planted in the database of package mixed.
var mixedPlants = map[string]string{
	// A child that is retried still counts as ended.
	"family": `
create function mixed.spoil() returns trigger language plpgsql as 'begin new.ended := new.ended or old.ended; return new; end';
create trigger spoil before update on rebase.details for each row execute function mixed.spoil()`,
	// A waiting job keeps its old payload.
	"replace": `
create function mixed.spoil() returns trigger language plpgsql as 'begin new.payload := old.payload; return new; end';
create trigger spoil before update of payload on rebase.jobs for each row execute function mixed.spoil()`,
	// RunNow starts a job before its turn.
	"guard": `drop trigger z_rebase_unparked on rebase.jobs`,
	// A lane forgets the tokens that it has used.
	"bucket": `
create function mixed.spoil() returns trigger language plpgsql as 'begin return null; end';
create trigger spoil before insert on rebase.lane_buckets for each row execute function mixed.spoil()`,
	// A Retry forgets that the deposit has failed.
	"saga": `
create function mixed.spoil() returns trigger language plpgsql security definer as $$
begin
  delete from rebase.steps where job = new.id and name = 'deposit';
  return null;
end $$;
create trigger spoil after update on rebase.jobs for each row when (old.dead and not new.dead) execute function mixed.spoil()`,
	// Some cancellations are not published.
	"cleanup": `
create function mixed.spoil() returns trigger language plpgsql as 'begin return null; end';
create trigger spoil before insert on rebase.jobs for each row when (new.task = 'unwind' and random() < 0.3) execute function mixed.spoil()`,
	// A signal to a key stays with a job that has succeeded.
	"mailbox": `create or replace function rebase.left_over(task text, hash bytea) returns bigint[] language sql return '{}'::bigint[]`,
	// The children of a cancelled parent continue.
	"orphan": `
create function mixed.spoil() returns trigger language plpgsql as 'begin new.started := new.started and false; return new; end';
create trigger spoil before update of started on rebase.details for each row execute function mixed.spoil()`,
	// A bid loses its step when it begins to wait.
	"gap": `
create function mixed.spoil() returns trigger language plpgsql security definer as $$
begin
  delete from rebase.steps where job = new.job and name = 'price';
  return null;
end $$;
create trigger spoil after insert on rebase.steps for each row when (new.kind = 'wait') execute function mixed.spoil()`,
	// A job loses its version when it begins to wait.
	"version": `
create function mixed.spoil() returns trigger language plpgsql security definer as $$
begin
  delete from rebase.steps where job = new.job and kind = 'code';
  return null;
end $$;
create trigger spoil after insert on rebase.steps for each row when (new.kind = 'wait') execute function mixed.spoil()`,
	// Some steps commit their effects without their values.
	"step": `
create function mixed.spoil() returns trigger language plpgsql as 'begin return null; end';
create trigger spoil before insert on rebase.steps for each row when (new.kind = 'step' and random() < 0.1) execute function mixed.spoil()`,
}

// plantOwn plants the fault that the plan names.
func (r *run) plantOwn(ctx context.Context) error {
	if r.Plant == "" || mixedPlants[r.Plant] != "" {
		return nil
	}
	sql, ok := plants[r.Plant]
	if !ok {
		return fmt.Errorf("plant %q: there is none of that name", r.Plant)
	}
	if _, err := r.direct.Exec(ctx, sql); err != nil {
		return fmt.Errorf("plant %q: %w", r.Plant, err)
	}
	return nil
}
