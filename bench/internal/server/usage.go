package server

// The resources that the clients of one database use, while other databases of the server are also busy. The queries run in
// another database, so that they are not counted.

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/bench/internal/systems"
)

// A Usage contains the counters of a database at one time.
type Usage struct {
	// Pages is the number of buffers that were hit or read. A busy backend reports them once a second, and a backend that
	// has become idle after ten seconds.
	Pages int64
	cpu   map[int32]time.Duration // by backend
}

const usageSQL = `
select blks_hit + blks_read,
  array(select pid from pg_stat_activity a where a.datid = d.datid and backend_type = 'client backend')
from pg_stat_database d
where datname = $1`

// Usage reads the counters. admin must be connected to another database.
func (db *Database) Usage(ctx context.Context, admin *pgx.Conn) (Usage, error) {
	u := Usage{cpu: map[int32]time.Duration{}}
	var backends []int32
	if err := admin.QueryRow(ctx, usageSQL, db.name).Scan(&u.Pages, &backends); err != nil {
		return u, err
	}
	for _, pid := range backends {
		used, err := backendTime(int(pid))
		if err != nil {
			return u, err
		}
		u.cpu[pid] = used
	}
	return u, nil
}

// CPUSince returns the CPU time that the backends have used since the earlier reading.
func (u Usage) CPUSince(earlier Usage) (sum time.Duration, err error) {
	for pid := range earlier.cpu {
		if _, alive := u.cpu[pid]; !alive {
			return 0, errors.New("a connection was closed during the measurement, so its CPU time is unknown")
		}
	}
	for pid, used := range u.cpu {
		sum += used - earlier.cpu[pid]
	}
	return sum, nil
}

// backendTime returns the CPU time of a backend. It reads schedstat, because the ticks in stat are too coarse for many
// backends with little work.
func backendTime(pid int) (time.Duration, error) {
	s, err := readStat(pid)
	if err != nil {
		return 0, err
	}
	if !strings.HasPrefix(s.name, "postgres") {
		return 0, fmt.Errorf("%w: the server runs on another machine or in a container", systems.ErrUnsupported)
	}
	data, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "schedstat"))
	if err != nil {
		return 0, fmt.Errorf("%w: %w", systems.ErrUnsupported, err)
	}
	running, _, _ := strings.Cut(string(data), " ")
	nanoseconds, err := strconv.ParseInt(running, 10, 64)
	return time.Duration(nanoseconds), err
}

// Leave closes the client, vacuums the whole database and closes Admin. A backend reports its counters when it ends, so
// neither the preparation nor an autovacuum that it causes is part of a later Usage.
func (db *Database) Leave(ctx context.Context) error {
	db.Client.Close()
	db.Client = nil
	if _, err := db.Admin.Exec(ctx, "vacuum (analyze)"); err != nil {
		return err
	}
	return db.Admin.Close(ctx)
}
