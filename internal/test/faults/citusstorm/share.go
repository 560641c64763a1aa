//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// The servers share this machine's cores, so a rate would not grow with their number. The measurement therefore counts what each
// server does, with default options and without faults. The load grows with the nodes, because a worker with fewer jobs has
// smaller batches.

const (
	ordersPerSecond = 50 // of each node
	ordersPerNode   = 2000
)

// A usage is what a server has done since its start.
type usage struct {
	jobs, statements int64
	cpu              time.Duration
}

func share(ctx context.Context, anchor bool) error {
	for _, nodes := range []int{1, 2, 4} {
		if err := shareOf(ctx, nodes, anchor); err != nil {
			return fmt.Errorf("%d nodes: %w", nodes, err)
		}
	}
	return nil
}

func shareOf(ctx context.Context, nodes int, anchor bool) error {
	c, err := startCitus(ctx, nodes)
	defer c.close()
	if err != nil {
		return err
	}
	s, err := openShop(ctx, c, false, anchor)
	if err != nil {
		return err
	}
	defer s.stop()
	orders, pace := nodes*ordersPerNode, time.NewTicker(time.Second/time.Duration(nodes*ordersPerSecond))
	defer pace.Stop()
	var after [2][]usage
	var began time.Time
	for i, n := range []int{orders / 5, orders} { // the first round opens connections and fills caches
		began = time.Now()
		s.sell(ctx, n, func(int) { <-pace.C })
		if err := settle(ctx, c); err != nil {
			return err
		}
		if after[i], err = c.usage(ctx); err != nil {
			return err
		}
	}
	fmt.Printf("%d nodes, %d orders, %.0f s\n", nodes, orders, time.Since(began).Seconds())
	for i, u := range after[1] {
		jobs, statements, cpu := u.jobs-after[0][i].jobs, u.statements-after[0][i].statements, u.cpu-after[0][i].cpu
		fmt.Printf("  group %d: %5d jobs, %6d statements, %5.2f s of CPU", i, jobs, statements, cpu.Seconds())
		if jobs > 0 {
			fmt.Printf("; for each job %.1f statements, %.2f ms", float64(statements)/float64(jobs), cpu.Seconds()*1000/float64(jobs))
		}
		fmt.Println()
	}
	return s.audit(ctx, c)
}

const usageSQL = `
select (select count(*) from rebase.jobs), (select sum(calls)::bigint from pg_stat_statements), split_part(pg_read_file('postmaster.pid'), e'\n', 1)`

func (c citus) usage(ctx context.Context) ([]usage, error) {
	all := make([]usage, len(c))
	for i, s := range c {
		var postmaster string
		err := s.pool.QueryRow(ctx, usageSQL).Scan(&all[i].jobs, &all[i].statements, &postmaster)
		if err != nil {
			return nil, err
		}
		if all[i].cpu = cpuOf(postmaster); all[i].cpu == 0 {
			return nil, errors.New("/proc does not report the CPU time of the server")
		}
	}
	return all, nil
}

// cpuOf returns the CPU time of a process and of its children, including those that have ended.
func cpuOf(pid string) (cpu time.Duration) {
	files, _ := filepath.Glob("/proc/[0-9]*/stat") // the pattern is valid
	for _, file := range files {
		text, _ := os.ReadFile(file) // empty if the process has ended
		fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
		if len(fields) > 14 && (fields[1] == pid || file == "/proc/"+pid+"/stat") {
			for _, field := range fields[11:15] { // utime, stime, cutime, cstime
				ticks, _ := strconv.Atoi(field) // the kernel writes numbers
				cpu += time.Duration(ticks) * 10 * time.Millisecond
			}
		}
	}
	return cpu
}
