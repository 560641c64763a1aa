package systems

// The values of the shapes. Each has about 10 KB of JSON on average. Names and markup repeat, and ids and amounts are
// random, so the server can compress a value about as well as a real one.

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"
)

// Shapes contains the kinds of realistic payloads.
var Shapes = []Shape{newShape("order", (*writer).order), newShape("mail", (*writer).mail), newShape("event", (*writer).event)}

// A writer makes samples. Its seed is fixed, so all systems get the same ones.
type writer struct{ *rand.Rand }

func newWriter() *writer { return &writer{rand.New(rand.NewPCG(1, 2))} }

var vocabulary = strings.Fields(`the of and to your for with our you is in on this that from we are will have order account
	delivery invoice payment customer shipping address product discount week month update support question return parcel
	warehouse blue black green white large small medium cotton steel wooden glass leather shirt table lamp chair bottle
	cable charger notebook kitchen garden office travel winter summer classic premium portable wireless available
	confirmed expected tomorrow morning please thank review details settings subscription member offer collection`)

func (w *writer) words(n int) string {
	words := make([]string, n)
	for i := range words {
		words[i] = vocabulary[w.IntN(len(vocabulary))]
	}
	return strings.Join(words, " ")
}

func (w *writer) id(prefix string) string { return fmt.Sprintf("%s_%012x", prefix, w.Int64N(1<<48)) }

func (w *writer) time() time.Time { return time.Unix(1_800_000_000+w.Int64N(1_000_000), 0).UTC() }

// about returns a number between three quarters and five quarters of n.
func (w *writer) about(n int) int { return n*3/4 + w.IntN(n/2+1) }

type purchase struct {
	ID       string         `json:"id"`
	Customer string         `json:"customer"`
	Address  string         `json:"address"`
	PlacedAt time.Time      `json:"placed_at"`
	Lines    []purchaseLine `json:"lines"`
}

type purchaseLine struct {
	SKU      string  `json:"sku"`
	Name     string  `json:"name"`
	Quantity int     `json:"quantity"`
	Cents    int64   `json:"unit_price"`
	TaxRate  float64 `json:"tax_rate"`
	Gift     bool    `json:"gift"`
}

func (w *writer) order() purchase {
	o := purchase{ID: w.id("ord"), Customer: w.id("cus"), Address: w.words(8), PlacedAt: w.time()}
	for range w.about(80) {
		o.Lines = append(o.Lines, purchaseLine{
			SKU: fmt.Sprintf("SKU-%07d", w.IntN(10_000_000)), Name: w.words(5), Quantity: 1 + w.IntN(9),
			Cents: 99 + w.Int64N(20_000), TaxRate: []float64{0.07, 0.19}[w.IntN(2)], Gift: w.IntN(10) == 0,
		})
	}
	return o
}

type mail struct {
	To      string `json:"to"`
	Subject string `json:"subject"`
	HTML    string `json:"html"`
}

const mailSection = `<tr><td style="padding: 16px 24px; font-family: Helvetica, Arial, sans-serif; color: #333333">
<h2 style="margin: 0; font-size: 18px">%s</h2>
<p style="line-height: 1.5">%s.</p>
<a href="https://shop.example/products/%s?utm_source=newsletter" style="color: #0b5fff">%s</a>
</td></tr>
`

func (w *writer) mail() mail {
	var html strings.Builder
	html.WriteString(`<!doctype html><html><body><table role="presentation" width="600">`)
	for range w.about(15) {
		fmt.Fprintf(&html, mailSection, w.words(4), w.words(40), w.id("prod"), w.words(2))
	}
	html.WriteString("</table></body></html>")
	return mail{To: w.id("user") + "@example.org", Subject: w.words(6), HTML: html.String()}
}

// event resembles the webhook of another service, which a program passes on without a type of its own.
func (w *writer) event() map[string]any {
	var changes []any
	for range w.about(40) {
		changes = append(changes, map[string]any{
			"id": w.id("chg"), "at": w.time().Format(time.RFC3339), "amount": w.IntN(100_000), "live": true, "refund": nil,
			"description": w.words(7), "tags": []any{w.words(1), w.words(1)},
			"actor": map[string]any{"id": w.id("usr"), "role": w.words(1)},
		})
	}
	return map[string]any{"id": w.id("evt"), "type": "account.updated", "data": map[string]any{"changes": changes}}
}
