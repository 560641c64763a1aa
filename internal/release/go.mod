module github.com/rebasejobs/rebase/internal/release

go 1.26.0

require (
	github.com/stretchr/testify v1.11.1
	golang.org/x/mod v0.44.0
)

require (
	github.com/davecgh/go-spew v1.1.1 // indirect
	github.com/pmezard/go-difflib v1.0.0 // indirect
	gopkg.in/yaml.v3 v3.0.1 // indirect
)
