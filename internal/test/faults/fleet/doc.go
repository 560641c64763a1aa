// Package fleet tests what holds across many worker processes: each job runs once, limits and rates apply to all of them together,
// and idle processes stay quiet. The module bench measures their speed.
package fleet
