-- The buttons of the dashboard act once. dashboard/once.go has the statements.

-- The latest press of each button. "button" is a hash of the action and its subject. Another row has the message of a
-- press: its key is that hash, followed by the text.
create table rebase.button_presses (
  button     bytea primary key,
  pressed_at timestamptz not null
);
