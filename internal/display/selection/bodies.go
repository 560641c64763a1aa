package selection

import "github.com/rebasejobs/rebase"

// A search in payloads does not decode the bodies of webhooks, because the same filters select jobs for deletion. The
// command line and the dashboard print a note instead.

// MissesBodies reports whether a filter searches payloads, and includes the task that delivers webhooks. The caller
// passes its name, because this package cannot import package webhook.
func MissesBodies(f rebase.Filter, webhookTask string) bool {
	includesWebhooks := f.Task == "" || f.Task == webhookTask
	return f.PayloadContains != "" && includesWebhooks
}
