package listener_test

// The time limits of pings, on the clock of testing/synctest. The test takes the parts of the server and of the recorder.

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/lease"
	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/worker/listener"
)

// A piped is a running listener with a lease of 5 min, whose server replies to statements without running them.
type piped struct {
	*listener.Listener
	server *pgproto3.Backend // sends notifications over the first connection
	works  atomic.Bool       // the listener's last report to its worker
}

func listenOverPipe(t *testing.T) *piped {
	config, err := pgx.ParseConfig("host=127.0.0.1 sslmode=disable")
	require.NoError(t, err)
	p := new(piped)
	config.DialFunc = func(context.Context, string, string) (net.Conn, error) {
		client, conn := net.Pipe()
		if p.server == nil {
			p.server = pgproto3.NewBackend(conn, conn) // two goroutines must not share the buffer of a Backend
		}
		go func() {
			defer conn.Close()
			answer(pgproto3.NewBackend(conn, conn))
		}()
		return client, nil
	}
	p.Listener = &listener.Listener{
		Lease: lease.Lease(5 * time.Minute), Log: harness.Quiet(), Base: t.Context(), Quit: t.Context().Done(),
		Connect:      func(ctx context.Context) (*pgx.Conn, error) { return pgx.ConnectConfig(ctx, config) },
		Connectivity: pg.NewConnectivity(harness.Quiet(), "", nil),
		Renew:        loop.NewTimer(loop.NewSignal(), loop.Never),
		Listening:    p.works.Store,
	}
	go p.Run()
	synctest.Wait()
	return p
}

// answer stops replying after 100 statements. Otherwise a listener in a busy loop would stop the simulated clock.
func answer(server *pgproto3.Backend) {
	_, err := server.ReceiveStartupMessage()
	server.Send(&pgproto3.AuthenticationOk{})
	for n := 0; err == nil; n++ {
		if n <= 100 {
			server.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
		}
		if err = server.Flush(); err == nil {
			_, err = server.Receive()
		}
	}
}

// heartbeat commits the ping that is due, and returns its nonce, or "". The ping does not arrive by itself.
func (p *piped) heartbeat() (nonce string) {
	statements, _ := p.Statements()
	p.Sent(false)
	synctest.Wait()
	for _, st := range statements {
		nonce = st.Args[0].(string)
	}
	return nonce
}

func (p *piped) arrives(t *testing.T, nonce string) {
	p.server.Send(&pgproto3.NotificationResponse{Channel: pg.Channel, Payload: "p:" + nonce})
	require.NoError(t, p.server.Flush())
	synctest.Wait()
}

func TestAConnectionEndsIfItsPingHasNotArrivedAfterTenSeconds(t *testing.T) {
	t.Parallel()
	for name, meanwhile := range map[string]func(*testing.T, *piped){
		"nothing":                  func(*testing.T, *piped) {},
		"a heartbeat":              func(_ *testing.T, p *piped) { p.heartbeat() },
		"a ping of another worker": func(t *testing.T, p *piped) { p.arrives(t, "other") },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := listenOverPipe(t)
				p.arrives(t, p.heartbeat())
				time.Sleep(30 * time.Second)
				require.NotEmpty(t, p.heartbeat())
				time.Sleep(5 * time.Second)
				meanwhile(t, p)
				synctest.Sleep(5 * time.Second)
				require.NotZero(t, p.Connection())
				require.True(t, p.works.Load())
				synctest.Sleep(time.Millisecond)
				require.Zero(t, p.Connection())
				require.False(t, p.works.Load(), "a worker that is not notified of the end continues to sleep")
			})
		})
	}
}

// The next regular heartbeat would come after 30 s, and the worker polls until then.
func TestAFirstPingThatIsRejectedIsSentAgainAfterFiveSeconds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := listenOverPipe(t)
		p.Renew.Set(time.Now().Add(30 * time.Second))
		p.Statements()
		p.Sent(true)
		require.Equal(t, 5*time.Second, time.Until(p.Renew.At()))
		require.Empty(t, p.heartbeat(), "each try can delay a heartbeat")
		time.Sleep(5 * time.Second)
		p.arrives(t, p.heartbeat())
		require.NotZero(t, p.Connection())
	})
}
