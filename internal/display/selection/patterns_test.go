package selection

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// grouped returns the groups of the errors of one task, without a database.
func grouped(errors []string) (list []*Group) {
	var failures []*failure
	for i, text := range errors {
		failures = append(failures, &failure{id: int64(i), task: "a", text: text, shape: shapeOf(text)})
	}
	for _, jobs := range alike(failures) {
		g := &Group{Task: "a", Text: strings.Join(common(jobs), mask), pieces: common(jobs), jobs: jobs}
		g.count()
		list = append(list, g)
	}
	address(list, "failed", false)
	return list
}

// series returns n errors, whose ids begin at first.
func series(format string, first, n int) (list []string) {
	for i := range n {
		list = append(list, fmt.Sprintf(format, first+i))
	}
	return list
}

func TestErrorsThatDifferOnlyInIDsAreOneGroup(t *testing.T) {
	t.Parallel()
	for want, errors := range map[string][]string{
		"invoice for order …: smtp: 535 bad password": series("invoice for order %d: smtp: 535 bad password", 1, 126),
		"order …: refused":                            series("order %d: refused", 400, 126),
		"GET /users/…: gone":                          series("GET /users/%d: gone", 404, 2),
		"no mailbox …":                                {"no mailbox ann@example.org", "no mailbox bob.b+x@example.com"},
		"user … is locked":                            {"user 6f1c2a9e-abcd-4c1e-9a77-0c5d3b2e8f10 is locked", "user abcdefab-12f4-4c1e-face-0c5d3b2e8f11 is locked"},
		"charge …: declined":                          {"charge ch_3MtwBwLkdIwHu7ix: declined", "charge ch_9QzzAaLkdIwHu7ab: declined"},
		"read tcp …->10.0.0.9:5432: reset":            series("read tcp 10.0.0.4:%d->10.0.0.9:5432: reset", 50000, 3),
		"Bestellung … ist ungültig, seit …":           {"Bestellung 7 ist ungültig, seit 2026-12-25T11:38:29Z", "Bestellung 8 ist ungültig, seit 2026-12-24T01:00:00Z"},
		"order 7 is the only one: status 503.":        {"order 7 is the only one: status 503."},
	} {
		list := grouped(errors)
		require.Len(t, list, 1, want)
		require.Equal(t, want, list[0].Text)
	}
}

func TestDifferentErrorsStayApartAndAreSelectedExactly(t *testing.T) {
	t.Parallel()
	post := `sync contact: Post "https://crm.example.org/api/v3/organisations/eu-west/contacts/%d?upsert=true": `
	for _, pair := range [][2]string{
		{post + "503", post + "422"},
		{post + "status 503 " + strings.Repeat("x ", 1500) + "busy", post + "status 503 " + strings.Repeat("x ", 1500) + "invalid"},
		{"convert %d: exit status 1, see the log", "convert %d: exit status 2, see the log"},
		{"upload %d: s3: timeout", "upload %d: ec2: timeout"},
		{"job %d: panic\nmain.pay()\n\tpay.go", "job %d: panic\nmain.ship()\n\tship.go"},
	} {
		errors := append(series(pair[0], 1000, 60), series(pair[1], 2000, 60)...)
		list := grouped(errors)
		require.Len(t, list, 2, pair[0])
		for i, g := range list {
			require.Equal(t, 60, g.Count)
			require.NotEqual(t, list[1-i].Text, g.Text)
			require.NotContains(t, g.Contains, "\n")
			for n, text := range errors {
				require.Equal(t, n/60 == i, strings.Contains(text, g.Contains), "%q in %q", g.Contains, text)
			}
		}
	}
}

func TestAGroupWhoseTextIsPartOfAnotherErrorHasNoWiderSelection(t *testing.T) {
	t.Parallel()
	list := grouped(append(series("%d refused", 1000, maxListed+1), "connection refused"))
	require.Equal(t, "… refused", list[0].Text)
	require.Empty(t, list[0].Contains+list[0].Of)
	require.Len(t, list[0].IDs, maxListed+1)
}

func FuzzAShapeKeepsItsText(f *testing.F) {
	f.Add("order 7: a@b.c 10.0.0.1:5432 -1 ü9\xff")
	f.Fuzz(func(t *testing.T, text string) {
		s := shapeOf(text)
		require.Equal(t, text, strings.Join(s, ""))
		require.Equal(t, 1, len(s)%2)
	})
}
