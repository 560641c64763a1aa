package repository_test

// These tests check the expressions and run the recipe of docs/guides/schedules.md.

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/cron"
)

const schedulesPage = "docs/guides/schedules.md"

// slotsFrom is a Friday.
var slotsFrom = time.Date(2027, time.January, 1, 12, 0, 0, 0, time.UTC)

// firstSlots returns the first n slots of an expression after slotsFrom, in the zone.
func firstSlots(t *testing.T, expression string, zone *time.Location, n int) (slots []time.Time) {
	t.Helper()
	parsed, err := cron.Parse(expression)
	require.NoError(t, err)
	slot := slotsFrom
	for range n {
		slot = parsed.Next(slot, zone)
		slots = append(slots, slot.In(zone))
	}
	return slots
}

func berlin(t *testing.T) *time.Location {
	t.Helper()
	zone, err := time.LoadLocation("Europe/Berlin")
	require.NoError(t, err)
	return zone
}

// requireScheduleRecipe requires that the page shows a function of this file.
func requireScheduleRecipe(t *testing.T, name string) {
	t.Helper()
	source, err := os.ReadFile("internal/test/docs/repository/docs_schedules_test.go")
	require.NoError(t, err)
	recipe := regexp.MustCompile(`(?s)\nfunc ` + name + `\(.*?\n}\n`).Find(source)
	require.NotEmpty(t, recipe)
	require.Contains(t, documents(t)[schedulesPage], string(recipe))
}

func TestEachDocumentedExpressionHasItsMeaning(t *testing.T) {
	inRoot(t)
	t.Parallel()
	want := map[string]string{
		"*/15 * * * *":        "Fri 1 Jan 12:15, Fri 1 Jan 12:30, Fri 1 Jan 12:45",
		"0 6 * * 1-5":         "Mon 4 Jan 06:00, Tue 5 Jan 06:00, Wed 6 Jan 06:00",
		"0 9 * * MON":         "Mon 4 Jan 09:00, Mon 11 Jan 09:00, Mon 18 Jan 09:00",
		"0 0 1 * *":           "Mon 1 Feb 00:00, Mon 1 Mar 00:00, Thu 1 Apr 00:00",
		"0 10 */31,1-7 * MON": "Mon 4 Jan 10:00, Mon 1 Feb 10:00, Mon 1 Mar 10:00",
		"0 18 28-31 * *":      "Thu 28 Jan 18:00, Fri 29 Jan 18:00, Sat 30 Jan 18:00",
		"* * * * *":           "Fri 1 Jan 12:01, Fri 1 Jan 12:02, Fri 1 Jan 12:03",
	}
	expression := regexp.MustCompile("[`\"]([0-9*][0-9*/,-]*(?: [0-9A-Z*/,-]+){4})[`\"]")
	got := map[string]string{}
	for _, m := range expression.FindAllStringSubmatch(documents(t)[schedulesPage], -1) {
		var slots []string
		for _, slot := range firstSlots(t, m[1], time.UTC, 3) {
			slots = append(slots, slot.Format("Mon 2 Jan 15:04"))
		}
		got[m[1]] = strings.Join(slots, ", ")
	}
	require.Equal(t, want, got)
}

// Dates fall on the same days of the week again after 28 years.
func TestTheDocumentedExpressionsForAWeekOfTheMonthFireOnceInEachMonth(t *testing.T) {
	t.Parallel()
	for expression, want := range map[string]struct {
		day  time.Weekday
		week int
	}{
		"0 10 1-7 * */7":      {time.Sunday, 1},
		"0 10 8-14 * */7":     {time.Sunday, 2},
		"0 10 */31,1-7 * MON": {time.Monday, 1},
	} {
		for i, slot := range firstSlots(t, expression, berlin(t), 28*12) {
			require.Equal(t, time.Month(i%12+1), slot.Month(), expression)
			require.Equal(t, want.day, slot.Weekday(), expression)
			require.Equal(t, want.week, (slot.Day()+6)/7, expression)
		}
	}
}

// The guides for moving replace */2 by 1-31/2, so that a day must match only one field.
func TestTheDocumentedRangeOfOddDatesAlsoFiresOnEachMonday(t *testing.T) {
	t.Parallel()
	var days []int
	for _, slot := range firstSlots(t, "0 6 1-31/2 * 1", time.UTC, 4) {
		days = append(days, slot.Day())
	}
	require.Equal(t, []int{3, 4, 5, 7}, days)
}

func isLastDay(slot time.Time) bool {
	return slot.AddDate(0, 0, 1).Day() == 1
}

func TestTheDocumentedRecipeSelectsTheLastDayOfEachMonth(t *testing.T) {
	inRoot(t)
	t.Parallel()
	requireScheduleRecipe(t, "isLastDay")
	zone := berlin(t)
	month := time.January
	for _, slot := range firstSlots(t, "0 18 28-31 * *", zone, 200) {
		if isLastDay(slot) {
			month++
			require.Equal(t, time.Date(2027, month, 0, 18, 0, 0, 0, zone), slot) // day 0 is the last of the month before
		}
	}
	require.Greater(t, int(month), 4*12, "the slots include a leap year")
}
