// Package pgbouncer runs PgBouncer in transaction mode in front of one database. It never outlives the calling process.
package pgbouncer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// ErrMissing means that the machine has no PgBouncer.
var ErrMissing = errors.New("PgBouncer is missing: install the package pgbouncer")

// Config is the configuration of a Pooler.
type Config struct {
	Database string // the URL of the database
	PoolSize int    // connections to the server
	Clients  int    // the maximum number of clients
	Dir      string // receives pgbouncer.ini and pgbouncer.log
	Binary   string // if empty, Start searches for it
}

// A Pooler is a PgBouncer that is started again when it ends, as a service manager would do.
type Pooler struct {
	Addr string // host and port
	URL  string // of the database, through the pooler

	console *pgconn.PgConn // stays open, because a full pooler refuses a new one

	args []string
	log  *os.File
	kill chan struct{}
	stop context.CancelFunc
	done chan struct{} // closed when the last process has ended
}

const ini = `[databases]
%s = %s
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %d
unix_socket_dir =
auth_type = any
admin_users = pgbouncer
pool_mode = transaction
default_pool_size = %d
max_client_conn = %d
server_login_retry = 1
; lib/pq sends this parameter
ignore_startup_parameters = extra_float_digits
log_connections = 0
log_disconnections = 0
`

// Start returns when the pooler accepts clients. ctx limits only the start.
func Start(ctx context.Context, c Config) (*Pooler, error) {
	binary, err := exec.LookPath(cmp.Or(c.Binary, "pgbouncer"))
	if err != nil && c.Binary == "" {
		binary, err = exec.LookPath("/usr/sbin/pgbouncer") // on Debian, only root has it in PATH
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrMissing, err)
	}
	file := filepath.Join(c.Dir, "pgbouncer.ini")
	p := &Pooler{args: []string{binary, file}, kill: make(chan struct{}), done: make(chan struct{})}
	if os.Geteuid() == 0 { // it refuses to run as root
		p.args = []string{binary, "-u", "nobody", file}
	}
	if err := p.configure(c, file); err != nil {
		return nil, err
	}
	if p.log, err = os.Create(filepath.Join(c.Dir, "pgbouncer.log")); err != nil {
		return nil, err
	}
	life, stop := context.WithCancel(context.Background())
	p.stop = stop
	go p.supervise(life)
	if err := p.awaitReady(ctx); err != nil {
		p.Close()
		log, _ := os.ReadFile(p.log.Name()) // only adds to an error
		return nil, fmt.Errorf("PgBouncer does not come up: %w\n%.2000s", err, log)
	}
	return p, nil
}

// configure chooses a port and writes the configuration file.
func (p *Pooler) configure(c Config, file string) error {
	db, err := pgconn.ParseConfig(c.Database)
	if err != nil {
		return err
	}
	server := fmt.Sprintf("host=%s port=%d user=%s", db.Host, db.Port, db.User)
	if db.Password != "" {
		server += " password=" + db.Password
	}
	free, err := listen()
	if err != nil {
		return err
	}
	defer free.Close()
	p.Addr = free.Addr().String()
	p.URL = fmt.Sprintf("postgres://%s@%s/%s?sslmode=disable", db.User, p.Addr, db.Database)
	return os.WriteFile(file, fmt.Appendf(nil, ini, db.Database, server, free.Addr().(*net.TCPAddr).Port, c.PoolSize, c.Clients), 0o600)
}

// chosen has the addresses of this process's poolers. A port stays free until its pooler has started, and a second
// pooler with that port would mistake the first one for itself.
var chosen sync.Map

func listen() (net.Listener, error) {
	for {
		free, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		if _, taken := chosen.LoadOrStore(free.Addr().String(), true); !taken {
			return free, nil
		}
		_ = free.Close() // it was never used
	}
}

func (p *Pooler) awaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for {
		conn, err := pgconn.Connect(ctx, p.URL)
		if err == nil {
			return conn.Close(ctx)
		}
		if ctx.Err() != nil {
			return err
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func (p *Pooler) supervise(ctx context.Context) {
	defer close(p.done)
	defer p.log.Close()
	for ctx.Err() == nil {
		if err := p.run(ctx); err != nil {
			fmt.Fprintln(p.log, "starting PgBouncer failed:", err)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// script kills the pooler when its standard input is closed, which also happens when this process is killed.
const script = `exec 3<&0; "$@" </dev/null 3<&- & p=$!; { read _ <&3; kill -9 $p; } & r=$!; wait $p; kill $r`

// run runs one process until it ends, Kill is called, or ctx ends.
func (p *Pooler) run(ctx context.Context) error {
	cmd := exec.Command("/bin/sh", append([]string{"-c", script, "sh"}, p.args...)...)
	cmd.Stdout, cmd.Stderr = p.log, p.log
	in, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = cmd.Wait() // the log has the reason
	}()
	select {
	case <-ended:
	case <-p.kill:
	case <-ctx.Done():
	}
	_ = in.Close() // Wait may have closed it
	<-ended
	return nil
}

// Command sends a command to the pooler's console, such as "pause" or "set max_client_conn = 1", and returns the number
// of rows in the reply. A new process does not keep its effect.
func (p *Pooler) Command(ctx context.Context, command string) (rows int, err error) {
	if p.console == nil || p.console.IsClosed() {
		if p.console, err = pgconn.Connect(ctx, "postgres://pgbouncer@"+p.Addr+"/pgbouncer?sslmode=disable"); err != nil {
			return 0, err
		}
	}
	results, err := p.console.Exec(ctx, command).ReadAll()
	for _, result := range results {
		rows += len(result.Rows)
	}
	return rows, err
}

// Kill cuts off all clients. A new process follows on the same port.
func (p *Pooler) Kill() {
	select {
	case p.kill <- struct{}{}:
	case <-p.done:
	}
}

// Close ends the pooler and waits for it.
func (p *Pooler) Close() {
	p.stop()
	<-p.done
	chosen.Delete(p.Addr)
	if p.console != nil {
		_ = p.console.Close(context.Background()) // the pooler has ended
	}
}
