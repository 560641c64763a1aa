alter table rebase.steps add column size integer, add column tries integer, add column error text, add column kept boolean;
