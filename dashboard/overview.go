package dashboard

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"time"

	"github.com/rebasejobs/rebase/dashboard/internal/chart"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/upkeep/activity"
)

// The overview answers whether an engineer has to act now.

type overviewPage struct {
	*health.Report
	outlines map[string]*activity.Outline // by task
	Charted  bool                         // the outlines were read in time
	Problems []problem
}

func (v *view) overview(ctx context.Context) (page, error) {
	report, err := v.check(ctx)
	if err != nil {
		return page{}, err
	}
	if report.Empty {
		return page{file: "empty.html", Title: "Nothing here yet", Data: emptyPage{Schema: true}}, nil
	}
	p := &overviewPage{Report: report}
	for _, f := range report.Findings {
		p.Problems = append(p.Problems, problem{f})
	}
	p.outlines, err = activity.OfAll(ctx, v.Pool, v.Now)
	p.Charted = err == nil
	v.optional(ctx, "the charts", err)
	return page{file: "overview.html", Title: report.Title, Data: p}, nil
}

func (v *view) check(ctx context.Context) (*health.Report, error) {
	s, err := health.Read(ctx, v.Queue)
	if err != nil {
		return nil, err
	}
	v.last.Store(s.Stats)
	return health.Check(ctx, &v.Reader, s)
}

// writeVerdict writes the verdict of the overview as JSON. The status is 200 whatever the verdict is, and 503 if there
// is none.
func (v *view) writeVerdict(w http.ResponseWriter) {
	ctx, cancel := context.WithTimeout(v.r.Context(), v.timeLimit())
	defer cancel()
	var report *health.Report
	err := v.head(ctx)
	if err == nil {
		report, err = v.check(ctx)
	}
	w.Header().Set("Content-Type", "application/json")
	if err != nil {
		report = &health.Report{Level: health.Unknown, Heading: v.trouble(err).Title, At: time.Now().UTC(), Findings: []health.Finding{}}
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	_ = json.NewEncoder(w).Encode(report) // an error means that the client has gone
}

// Spark returns the small chart of a task.
func (p *overviewPage) Spark(task string) chart.Spark { return chart.SparkOf(p.outlines[task]) }

// HasParked reports whether the table needs a column for parked jobs.
func (p *overviewPage) HasParked() bool {
	return slices.ContainsFunc(p.Tasks, func(t health.TaskRow) bool { return t.Parked > 0 })
}

type emptyPage struct{ Schema bool }
