module github.com/rebasejobs/rebase/cmd/rebase/internal/costs

go 1.26.0

require (
	github.com/jackc/pgx/v5 v5.11.0
	github.com/prometheus/client_golang v1.15.1
	github.com/rebasejobs/rebase v0.0.0-20261229123634-466f3c4f5ded
	github.com/stretchr/testify v1.11.1
)

replace github.com/rebasejobs/rebase => ../../../..
