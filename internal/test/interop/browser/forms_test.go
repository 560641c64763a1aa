package browser_test

import (
	"fmt"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
)

// inView requires that an element is on the screen without scrolling.
func (u *user) inView(path string) {
	u.t.Helper()
	const inside = `(r => r.top >= 0 && r.left >= 0 && r.bottom <= innerHeight && r.right <= innerWidth && r.width > 0)(%s.getBoundingClientRect())`
	u.Until(func() bool { return eval[bool](u, inside, at(path)) }, "%s is in view", path)
}

func TestAUserCorrectsARefusedFormAtItsField(t *testing.T) {
	t.Parallel()
	chromium(t)
	source := axe(t)
	for _, width := range []int{1280, 390} {
		t.Run(fmt.Sprint(width), func(t *testing.T) {
			u := newUser(t, width, 700, 1)
			u.Exec(shopSQL + troubleSQL + activitySQL)
			inspect := func(name string) {
				if width == 390 || harness.Long() { // both widths have the same elements
					require.Empty(t, u.faults(source), name)
				}
				u.photograph(fmt.Sprintf("form-%s-%d.png", name, width))
			}
			refused := func(field, text string) {
				u.sees(text)
				u.Until(func() bool { return eval[string](u, `document.activeElement.name ?? ""`) == field }, "%s has the focus", field)
				u.inView(`//*[@id="fault"]`)
				inspect(field)
			}

			u.show("task?task=sync-crm&lane=customer-7")
			u.types(`//input[@name="reason"]`, "their server is slow, and their plan allows no more")
			u.types(`//input[@name="jobs"]`, "1,000")
			u.activate(`//button[.="Set"]`)
			refused("jobs", "a number above zero")
			eval[bool](u, `document.activeElement.select(), true`)
			u.leads(func() { u.run(chromedp.KeyEvent("1000\r")) })
			u.sees("1,000 jobs per minute")
			u.sees("their server is slow")
			u.inView(`//span[.="The limits were saved."]`)
			u.inView(`//button[@aria-label="Remove the limit of lane customer-7"]`)
			require.Zero(t, eval[int](u, `[...document.querySelectorAll("button, .button")].filter(b => b.getBoundingClientRect().right > innerWidth).length`))
			inspect("saved")

			u.show("jobs?task=sync-crm")
			u.activate(`//button[.="Cancel…"]`)
			refused("which", "job is selected")

			u.show("jobs?task=sync-crm&after=yesterday")
			refused("after", "is not a time")

			u.show(u.screens()["edit"])
			u.types(`//textarea`, "“")
			u.activate(`//button[.="Save"]`)
			refused("payload", "a typographic quotation mark")

			u.Exec(`update rebase.jobs set status = 'cancelled', finished_at = now(), updated_at = now() where task = 'send-welcome' and status = 'pending'`)
			u.activate(`//button[.="Save"]`)
			u.inView(`//h2[.="Your input"]`) // the payload is longer than a phone's screen
			require.Contains(t, eval[string](u, `document.querySelector("pre").innerText`), "“")
			inspect("ended")
		})
	}
}

func TestOnAPhoneTheButtonsFollowTheFieldsAndHaveTheirTextInTheMiddle(t *testing.T) {
	t.Parallel()
	u := newUser(t, 390, 700, 1)
	u.Exec(shopSQL + troubleSQL + activitySQL)
	u.run(chromedp.EmulateViewport(390, 700, chromedp.EmulateMobile, chromedp.EmulateTouch))
	u.open("task?task=sync-crm&lane=customer-7")
	require.True(t, eval[bool](u, `matchMedia("(pointer: coarse)").matches`))
	require.Positive(t, eval[float64](u, `%s.getBoundingClientRect().top - %s.getBoundingClientRect().bottom`, at(`//button[.="Set"]`), at(`//input[@name="reason"]`)))
	const offCentre = `(link => {
		const range = document.createRange()
		range.selectNodeContents(link)
		const text = range.getBoundingClientRect(), box = link.getBoundingClientRect()
		return text.top - box.top - (box.bottom - text.bottom)
	})(%s)`
	require.InDelta(t, 0, eval[float64](u, offCentre, at(`//a[.="See its jobs"]`)), 3)
}
