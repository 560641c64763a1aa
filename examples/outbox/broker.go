package main

// The broker: a NATS server with JetStream in this process, on a free port of the loopback
// interface. In production it is a cluster of its own.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

type broker struct {
	dir    string
	server *server.Server
	conn   *nats.Conn
	stream jetstream.Stream
}

// startBroker returns when the stream exists.
func startBroker(ctx context.Context) (*broker, error) {
	dir, err := os.MkdirTemp("", "rebase-outbox-")
	if err != nil {
		return nil, err
	}
	b := &broker{dir: dir}
	if err := b.open(ctx); err != nil {
		return nil, errors.Join(err, b.close())
	}
	return b, nil
}

func (b *broker) open(ctx context.Context) (err error) {
	b.server, err = server.NewServer(&server.Options{
		Host: "127.0.0.1", Port: server.RANDOM_PORT,
		JetStream: true, StoreDir: b.dir,
		SyncAlways: true, // otherwise a power failure can lose acknowledged messages
		NoSigs:     true, NoLog: true,
	})
	if err != nil {
		return err
	}
	b.server.Start()
	if !b.server.ReadyForConnections(10 * time.Second) {
		return errors.New("the NATS server did not start within 10 s")
	}
	if b.conn, err = connect(b.server.ClientURL()); err != nil {
		return err
	}
	js, err := jetstream.New(b.conn)
	if err != nil {
		return err
	}
	b.stream, err = js.CreateStream(ctx, stream)
	return err
}

func (b *broker) close() error {
	if b.conn != nil {
		b.conn.Close()
	}
	if b.server != nil {
		b.server.Shutdown()
		b.server.WaitForShutdown()
	}
	return os.RemoveAll(b.dir)
}

// messages returns everything that the stream has stored.
func (b *broker) messages(ctx context.Context) (all []*jetstream.RawStreamMsg, err error) {
	info, err := b.stream.Info(ctx)
	if err != nil {
		return nil, err
	}
	for n := uint64(1); n <= info.State.LastSeq; n++ {
		m, err := b.stream.GetMsg(ctx, n)
		if err != nil {
			return nil, err
		}
		all = append(all, m)
	}
	return all, nil
}

func (b *broker) print(ctx context.Context, out io.Writer) error {
	all, err := b.messages(ctx)
	fmt.Fprintf(out, "the stream has %d messages:\n", len(all))
	for _, m := range all {
		fmt.Fprintf(out, "  %s  %s\n", m.Subject, m.Data)
	}
	return err
}
