package job

import (
	"cmp"
	"slices"
	"strings"

	"petal/cluster/phrase"
)

// Reports is the cluster's record of lasting failures. Begin and End must not block, and need not succeed: the runner
// compares the record with its items at every interval, and repeats the calls.
type Reports interface {
	// Subjects returns the subjects for which a failure of the job is recorded, by any node.
	Subjects(job string) []string
	// Begin records a failure, or updates it.
	Begin(Failure)
	// End removes a failure. outcome completes a sentence whose subject is the failure's Name.
	End(job, subject, outcome string)
}

// Failure describes an item that keeps failing.
type Failure struct {
	Job     string
	Subject string // Item.Subject; for a local job, preceded by Config.Node and a slash
	Name    string // Item.Name
	Err     error
	Hint    string // what the administrator can do; it may be empty
}

const defaultMaxReports = 16

// report updates the cluster's record of a job's failures to match the job's items. A failure that was
// recorded by another node, or before a restart, stays in the record until this node has tried the items
// itself.
func (r *Runner) report(e *entry) {
	if e.Local && !r.c.Up(r.c.Node) {
		return // the cluster considers this node down, so the leading node would end the reports again
	}
	recorded := r.c.Reports.Subjects(e.Name)
	failures, healthy := r.failures(e)
	for _, subject := range recorded {
		node, _, _ := strings.Cut(subject, "/")
		ok, listed := healthy[subject]
		switch {
		case e.Local && node != r.c.Node:
			if r.c.Leads() && !r.c.Up(node) {
				r.c.Reports.End(e.Name, subject, "has stopped, because its node is down or was removed")
			}
		case r.c.Clock.Now()-e.added < e.GoneAfter || e.Owns != nil && !e.Owns(subject):
		case !listed:
			r.c.Reports.End(e.Name, subject, cmp.Or(e.Gone, "has no work left"))
		case ok:
			r.c.Reports.End(e.Name, subject, "works again")
		}
	}
	room := cmp.Or(e.MaxReports, defaultMaxReports) - len(recorded)
	for _, f := range failures {
		if slices.Contains(recorded, f.Subject) {
			r.c.Reports.Begin(f)
		} else if room > 0 {
			r.c.Reports.Begin(f)
			room--
		}
	}
}

// failures returns one lasting failure for each subject that has any. The map healthy reports, for every
// subject, whether all its items are healthy.
func (r *Runner) failures(e *entry) (failures []Failure, healthy map[string]bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	healthy = map[string]bool{}
	for _, it := range e.items {
		subject := it.Subject
		if e.Local {
			subject = r.c.Node + "/" + subject
		}
		others, seen := healthy[subject]
		healthy[subject] = it.healthy && (others || !seen)
		if it.lasting && !slices.ContainsFunc(failures, func(f Failure) bool { return f.Subject == subject }) {
			failures = append(failures, Failure{e.Name, subject, it.Name, it.err, phrase.HintOf(it.err)})
		}
	}
	return failures, healthy
}
