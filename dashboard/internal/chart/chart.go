// Package chart turns the activity of tasks into bars. The templates draw them as SVG, with classes instead of colours.
//
// A chart is 100 units high, and each bar is one unit wide. Every chart has its figures in words, for users who cannot
// see it.
package chart

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/upkeep/activity"
)

// A Chart shows one measure over time.
type Chart struct {
	Name    string
	Summary string // describes all periods together
	Top     string // the value of a bar of full height; "" if there are no bars
	Bars    []Bar
}

// A Bar is a part of the column of a period.
type Bar struct {
	X, Y, Height int
	Class        string
	Title        string
}

// A Set contains the charts of a task, and the same figures as rows.
type Set struct {
	activity.Ring
	First  time.Time
	Recent Row // the sum of the last four periods, of which the latest has only begun
	Charts []Chart
	Rows   []Row // a row for each period with runs, the latest first
}

// A Row is a period.
type Row struct {
	Start time.Time
	activity.Sum
}

// Wait formats the mean waiting time.
func (r Row) Wait() string { return Seconds(mean(r.Waited, r.Runs)) }

// Run formats the mean run time.
func (r Row) Run() string { return Seconds(mean(r.Ran, r.Runs)) }

// A layer is a value of each period. The layers of a chart are stacked.
type layer struct {
	class, what string
	value       func(activity.Sum) float64
}

// Of returns the charts for the sums of a ring.
func Of(ring activity.Ring, now time.Time, sums []activity.Sum) *Set {
	s := &Set{Ring: ring, First: ring.Start(now)}
	older := len(sums) - 4
	s.Recent = Row{s.First.Add(time.Duration(older) * ring.Span), activity.Total(sums[older:])}
	total := activity.Total(sums)
	if total.Runs == 0 {
		return s
	}
	count := func(n float64) string { return format.Number(int(n)) }
	times := func(sum, longest float64) string {
		return fmt.Sprintf("%s on average, %s at most", Seconds(mean(sum, total.Runs)), Seconds(longest))
	}
	s.Charts = []Chart{
		s.draw(sums, "Throughput", format.Plural(total.Succeeded, "job")+" succeeded", count,
			layer{"plain", "succeeded", func(s activity.Sum) float64 { return float64(s.Succeeded) }}),
		s.draw(sums, "Failures", fmt.Sprintf("%s failed for good, %s retried", format.Number(total.Dead), format.Number(total.Retried)), count,
			layer{"dead", "failed for good", func(s activity.Sum) float64 { return float64(s.Dead) }},
			layer{"again", "failed and retried", func(s activity.Sum) float64 { return float64(s.Retried) }}),
		s.draw(sums, "Waiting time", times(total.Waited, total.LongestWait), Seconds,
			layer{"plain", "on average", func(s activity.Sum) float64 { return mean(s.Waited, s.Runs) }}),
		s.draw(sums, "Run time", times(total.Ran, total.LongestRun), Seconds,
			layer{"plain", "on average", func(s activity.Sum) float64 { return mean(s.Ran, s.Runs) }}),
	}
	for i, sum := range slices.Backward(sums) {
		if sum.Runs > 0 {
			s.Rows = append(s.Rows, Row{s.start(i), sum})
		}
	}
	return s
}

func (s *Set) start(period int) time.Time { return s.First.Add(time.Duration(period) * s.Span) }

func (s *Set) draw(sums []activity.Sum, name, summary string, text func(float64) string, layers ...layer) Chart {
	c := Chart{Name: name, Summary: summary}
	top := 0.0
	for _, sum := range sums {
		column := 0.0
		for _, l := range layers {
			column += l.value(sum)
		}
		top = max(top, column)
	}
	for x, sum := range sums {
		y := 100
		for _, l := range layers {
			if v := l.value(sum); v > 0 {
				h := height(v, top, 2)
				y -= h
				c.Bars = append(c.Bars, Bar{x, y, h, l.class, fmt.Sprintf("%s: %s %s", s.start(x).UTC().Format("15:04"), text(v), l.what)})
				c.Top = text(top)
			}
		}
	}
	return c
}

// height keeps a small value visible, and leaves room for it on top of a large one.
func height(v, top float64, least int) int {
	return max(int(math.Round(v/top*float64(100-least))), least)
}

func mean(sum float64, n int) float64 { return sum / float64(max(n, 1)) }

// Seconds formats a waiting time or a run time.
func Seconds(s float64) string {
	switch {
	case s < 0.001:
		return "< 1 ms"
	case s < 1:
		return fmt.Sprintf("%d ms", int(s*1000))
	}
	return format.Took(time.Duration(min(s, 1e9) * float64(time.Second)))
}

// A Spark is the small chart of a task's last hour. It has two paths of vertical lines, because a page can have
// hundreds of them.
type Spark struct {
	Succeeded, Failed int
	Good, Bad         string
}

// SparkOf returns 20 bars of 3 minutes each. o can be nil.
func SparkOf(o *activity.Outline) (s Spark) {
	if o == nil {
		return s
	}
	var good, bad [20]int
	top := 0
	for minute := range o.Succeeded {
		x := minute / 3
		good[x] += o.Succeeded[minute]
		bad[x] += o.Failed[minute]
		top = max(top, good[x]+bad[x])
	}
	paths := [2]*string{&s.Good, &s.Bad}
	for x := range good {
		s.Succeeded += good[x]
		s.Failed += bad[x]
		y := 100
		for i, n := range [2]int{good[x], bad[x]} {
			if n > 0 {
				h := height(float64(n), float64(top), 8)
				*paths[i] += fmt.Sprintf("M%d %dv-%d", x, y, h)
				y -= h
			}
		}
	}
	return s
}
