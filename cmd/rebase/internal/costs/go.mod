module github.com/rebasejobs/rebase/cmd/rebase/internal/costs

go 1.27.0

require (
	github.com/jackc/pgx/v5 v5.14.1
	github.com/prometheus/client_golang v1.25.0
	github.com/rebasejobs/rebase v0.0.0-20261229123634-466f3c4f5ded
	github.com/stretchr/testify v1.12.1
)

replace github.com/rebasejobs/rebase => ../../../..
