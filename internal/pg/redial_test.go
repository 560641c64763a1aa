package pg_test

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/pg"
)

// Within a second after an outage a worker must connect, claim and run. Thousands of workers must not connect at the same
// moment, nor all the time.
func TestDuringAnOutageAWorkerConnectsTwiceASecondAtRandomTimes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var seconds [10]int // attempts by the tenth of a second
		const workers, outage = 100, 30 * time.Second
		total := 0
		for range workers {
			began, last := time.Now(), time.Time{}
			for _, at := range redials(outage) {
				if at.Sub(began) > 2*time.Second {
					require.Less(t, at.Sub(last), 800*time.Millisecond)
					seconds[at.Sub(began)%time.Second/(100*time.Millisecond)]++
				}
				last = at
				total++
			}
		}
		perSecond := float64(total) / workers / outage.Seconds()
		require.InDelta(t, 2, perSecond, 0.6)
		for tenth, n := range seconds {
			require.Less(t, n, total/5, "tenth %d", tenth)
		}
	})
}

// redials returns the times at which three loops of a worker connect during an outage.
func redials(outage time.Duration) (times []time.Time) {
	r := pg.NewConnectivity(slog.New(slog.DiscardHandler), "w", func() {})
	end := make(chan struct{})
	var mu sync.Mutex
	var loops sync.WaitGroup
	for range 3 {
		loops.Go(func() {
			var again pg.Redial
			for !loop.Ended(context.Background(), end) {
				r.WaitToRedial(&again, end)
				mu.Lock()
				times = append(times, time.Now())
				mu.Unlock()
			}
		})
	}
	time.Sleep(outage) // in a synctest bubble
	close(end)
	loops.Wait()
	return times[:len(times)-3] // the last ones were woken by the end
}
