// Package promrules tests the alerts and the Grafana dashboard in prom/. It is a module of its own, because the parser
// of PromQL is a part of the Prometheus server, which must not get into the go.sum of prom's users.
package promrules
