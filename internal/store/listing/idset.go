package listing

// An IDSet is a set of jobs. Neighbouring ids share a word, so a million consecutive ids need less than a megabyte.
type IDSet map[int64]uint64

// Add adds a job.
func (s IDSet) Add(id int64) { s[id>>6] |= 1 << (id & 63) }

// Has reports whether the set contains the job.
func (s IDSet) Has(id int64) bool { return s[id>>6]&(1<<(id&63)) != 0 }
