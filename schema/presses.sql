-- The buttons of the dashboard act once. dashboard/once.go has the statements.

-- The latest press of each button. "button" is a hash of the action and its subject.
create table rebase.button_presses (
  button     bytea primary key,
  pressed_at timestamptz not null
);
