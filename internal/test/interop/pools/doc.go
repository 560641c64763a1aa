// Package pools tests all packages on a pool of pgxpool.New2. It is a module of its own, because it imports prom and otel.
package pools
