package listener

import (
	"context"
	"fmt"
	"hash/fnv"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// A crew consists of the workers with the same tasks that take shifts. Each member holds a shared advisory lock, so a
// worker that dies leaves its crew.
//
// A worker reads the members when it joins or leaves, when a job was late, and once a minute. If they have changed, it
// sends the list as a notification. All listeners receive notifications in the same order, so they end with the same
// list. A worker corrects a list that is wrong about itself.

// crewPause is the shortest time between two reads of the members for late jobs. It is longer while the server
// holds many locks.
const crewPause = 5 * time.Second

// A crew is what one connection knows about its crew.
type crew struct {
	key           string // the second key of the lock
	joined        bool   // this connection holds the lock
	self          string // its server process
	members       []string
	sent          string    // the list that this worker has sent and not yet received
	stale         bool      // the members must be read
	server, local time.Time // the moment of the last read, by the two clocks
}

func newCrew(tasks []string) crew {
	h := fnv.New32a()
	h.Write([]byte(strings.Join(slices.Sorted(slices.Values(tasks)), "\x00")))
	return crew{key: strconv.Itoa(int(h.Sum32() >> 1))}
}

func (c *crew) lockSQL() string {
	return `select pg_advisory_lock_shared(` + schema.CrewLock + `, ` + c.key + `)`
}

// CheckCrew requests a read of the members, unless the last request was recent.
func (l *Listener) CheckCrew() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.doubted) > l.crewGapLocked() {
		l.doubted = time.Now()
		l.pokeLocked()
	}
}

func (l *Listener) crewGapLocked() time.Duration { return max(crewPause, l.crewReads.Gap()) }

// measureCrewRead records the time that a read of the members has taken on the server.
func (l *Listener) measureCrewRead(cost time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.crewReads.Measured(cost)
}

// crewIsStale reports whether the members must be read.
func (l *Listener) crewIsStale() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	doubted := l.crew.joined && len(l.crew.members) > 1 && l.doubted.After(l.crew.local)
	return l.crew.stale || doubted
}

const membersSQL = `
select coalesce(string_agg(l.pid::text, ' ' order by l.pid), ''), pg_backend_pid()::text, (extract(epoch from clock_timestamp()) * 1000000)::bigint,
  ` + schema.Elapsed + `
from pg_locks l
where l.locktype = 'advisory' and l.classid = ` + schema.CrewLock + ` and l.objid = $1::oid and l.database = ` + schema.DatabaseID

// readCrew reads the members, and sends them to the others if they have changed.
//
// It returns errShared if this session does not hold its lock. Some poolers deliver notifications over a connection of
// their own, and send each statement over a shared one. Once the pooler closes the one with the locks, no enqueue
// notifies the worker.
func (l *Listener) readCrew(limit time.Duration) error {
	ctx, cancel := context.WithTimeout(l.Base, limit)
	defer cancel()
	c := &l.crew
	var list string
	var us, cost int64
	l.alive = time.Now()
	err := l.conn.QueryRow(ctx, l.Schema.SQL(membersSQL), pgx.QueryExecModeExec, c.key).Scan(&list, &c.self, &us, &cost)
	if pg.IsForbidden(err) {
		// its lock ends with the sleep locks; until then, the worker also reads in the shifts of others
		l.alone = true
		c.joined = false
		c.stale = false
		l.adopt(nil)
		return nil
	}
	if err != nil {
		return err
	}
	l.measureCrewRead(time.Duration(cost))
	c.server = time.UnixMicro(us)
	c.local = l.alive.Add(time.Since(l.alive) / 2)
	members := strings.Fields(list)
	if c.joined && !slices.Contains(members, c.self) {
		return errShared
	}
	changed := c.stale || !slices.Equal(members, c.members)
	c.stale = false
	l.adopt(members)
	if !changed || list == "" || list == c.self {
		return nil
	}
	_, err = l.ask(ctx, fmt.Sprintf(`notify %s, 'm:%s:%s'`, pg.Channel, c.key, list))
	if err == nil {
		c.sent = list
	}
	if pg.IsRejected(err) { // each worker also reads the members itself
		return nil
	}
	return err
}

// listed takes the list of a notification.
func (l *Listener) listed(text string) {
	c := &l.crew
	list, ours := strings.CutPrefix(text, c.key+":")
	overtaken := c.sent != "" && list != c.sent
	if !ours || overtaken {
		return
	}
	c.sent = ""
	l.adopt(strings.Fields(list))
	c.stale = c.stale || c.joined != slices.Contains(c.members, c.self)
}

// adopt reports the worker's place among the members. A worker that is not among them has no crew.
func (l *Listener) adopt(members []string) {
	c := &l.crew
	c.members = members
	if rank := slices.Index(members, c.self); rank >= 0 {
		l.Placed(len(members), rank, c.server, c.local)
	} else {
		l.Placed(0, 0, c.server, c.local)
	}
}
