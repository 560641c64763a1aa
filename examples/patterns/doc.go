// Package patterns shows common kinds of long-running jobs. Each file is complete by itself and uses only the
// public API, so you can copy it. README.md lists them.
//
// A handler is a method of a struct that holds the queue and the services that it calls. Register it at the start:
//
//	patterns.Transfer.Handle(worker, bank.Handle, &rebase.TaskOptions{PerStep: true, Version: 1})
package patterns
