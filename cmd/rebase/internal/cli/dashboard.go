package cli

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os/user"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/input"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/webhook"
)

// The command dashboard serves the web pages of package dashboard until an interrupt, which is its normal end. A
// request must name this machine by its IP address or as localhost. Otherwise another website could let its own name
// point to this machine, and act here.
//
// All local users can connect, so each path begins with a secret. A cookie would also go to the other ports of this
// machine. The pages send a Referer only to their own origin, and their handler gets the path without the secret.

const dashboardLong = `Serves web pages that show the queue and can change it, until you press Ctrl-C. The command prints their
address. Unless you set --listen, only this machine can open it. The log and the reasons of cancellations
contain your user name.

The address contains a secret, which is new at each start. Anyone who has the address can read all jobs
and change them. The connection is not encrypted, so for other machines, put the dashboard into your
own service, behind its authentication.

The command answers only requests for an IP address or localhost, so a proxy or a monitor cannot
reach it by a host name.

If the database has the tables of webhook.PGStore, there is a page for webhooks. It cannot ping an
endpoint, because the command does not have the key of the secrets.`

func (a *app) dashboardCommand() *cobra.Command {
	listen := ""
	readOnly := false
	options := func(hooks *webhook.Dispatcher) *dashboard.Options {
		if readOnly {
			return &dashboard.Options{Webhooks: hooks}
		}
		return &dashboard.Options{Webhooks: hooks, Operator: func(*http.Request) string { return localUser() }}
	}
	cmd := &cobra.Command{
		Use: "dashboard", Short: "Show the queue in a web browser", Long: dashboardLong, Args: input.Takes(0, 0),
		RunE: a.withCluster(func(ctx context.Context, d *database.DB, _ []string) error {
			return a.serve(ctx, listen, local(dashboard.New(d.Queue, options(a.webhooks(ctx, d)))))
		}, func(ctx context.Context, c *database.Cluster, _ []string) error {
			return a.serve(ctx, listen, local(dashboard.NewCluster(c.Cluster, options(nil))))
		}),
	}
	cmd.Flags().StringVar(&listen, "listen", "127.0.0.1:8090", "`address` on which to serve the pages; port 0 chooses a free one")
	cmd.Flags().BoolVar(&readOnly, "read-only", false, "show no payloads, errors and buttons")
	return cmd
}

// webhooks returns the dispatcher for the page Webhooks. If there can be no such page, it returns nil. It then prints the
// reason, unless the service has no webhooks.
func (a *app) webhooks(ctx context.Context, d *database.DB) *webhook.Dispatcher {
	hooks, err := d.Webhooks(ctx)
	switch {
	case pg.LacksObject(err):
		if d.SendsWebhooks(ctx) {
			fmt.Fprintln(a.Err, "note: there is no page Webhooks, because the database has no tables of webhook.PGStore")
		}
	case database.TooLong(err):
		fmt.Fprintln(a.Err, "note: there is no page Webhooks, because the database did not respond in time")
	case err != nil:
		fmt.Fprintln(a.Err, "note: there is no page Webhooks: "+terminal.Clean(a.message(err)))
	}
	return hooks
}

// serve serves the pages until ctx ends.
func (a *app) serve(ctx context.Context, address string, h http.Handler) error {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
	if err != nil {
		// a wrapped error would be reported as one of the database
		return fmt.Errorf("cannot listen on %s: %v", address, errors.Unwrap(err))
	}
	secret := rand.Text()
	address = "http://" + listener.Addr().String() + "/" + secret + "/"
	err = a.PrintResult(map[string]string{"url": address}, address)
	if err = errors.Join(err, a.Out.Flush()); err != nil {
		return errors.Join(err, listener.Close())
	}
	server := &http.Server{Handler: behind(secret, h), ReadHeaderTimeout: 5 * time.Second}
	stop := context.AfterFunc(ctx, func() { _ = server.Close() }) // Serve returns the reason
	defer stop()
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// behind rejects requests whose path does not begin with the secret.
func behind(secret string, next http.Handler) http.Handler {
	next = http.StripPrefix("/"+secret, next)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		first, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
		if subtle.ConstantTimeCompare([]byte(first), []byte(secret)) != 1 {
			http.Error(w, "Open the address that 'rebase dashboard' has printed. It changes at each start.", http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// local rejects requests that name this machine by anything except an IP address or localhost.
func local(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host, _, err := net.SplitHostPort(r.Host)
		if err != nil {
			host = strings.Trim(r.Host, "[]") // without a port, an IPv6 address still has its brackets
		}
		if _, err := netip.ParseAddr(host); err != nil && host != "localhost" {
			http.Error(w, "Open the dashboard by the IP address of this machine, or as localhost.", http.StatusMisdirectedRequest)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func localUser() string {
	u, err := user.Current()
	if err != nil {
		return "an unknown local user"
	}
	return u.Username
}
