package journal_test

// This file generates a step that fails, and a fallback that ends with a wait: an invoice for a declined card, and its
// payment. The card recovers during that wait, so the step must not run again.

// fallingBack returns such a step.
func (g *generator) fallingBack(f function) *call {
	c := g.named(&call{kind: pick(g, plainStep, txStep), function: f, heedless: g.chance(30), reaction: fellBack})
	if g.chance(80) {
		c.fallback = []*call{g.named(&call{kind: pick(g, plainStep, txStep), function: succeeds, reaction: pick(g, returned, wrapped)})}
	}
	wait := g.named(&call{kind: pick(g, sleep, signal), repairs: c.name, reaction: pick(g, returned, wrapped)})
	c.fallback = append(c.fallback, wait)
	return c
}

// repair lets the step succeed whose fallback ends with the wait.
func (t *trace) repair(wait *call) {
	t.locked(func() { t.repaired[wait.repairs] = true })
}

// hasRecovered reports whether the function of the step succeeds. The undisturbed run cannot show that this is wrong,
// because it would do the same.
func (x *execution) hasRecovered(c *call) (recovered bool) {
	x.locked(func() { recovered = x.repaired[c.name] })
	if recovered {
		x.wrong("%s runs again behind its fallback", c.name)
	}
	return recovered
}
