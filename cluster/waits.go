package cluster

import (
	"context"
	"maps"
	"slices"

	"petal/cluster/job"
	"petal/cluster/keeper"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/query"
	"petal/cluster/waits"
	"petal/cluster/waits/cause"
)

// Waits tells where the commands of disks spend their time. It is safe for concurrent use.
type Waits struct {
	*base
	jobs   *job.Runner
	ledger *waits.Ledger
}

// Explain combines the last few seconds of all nodes, for one disk or, if "only" is zero, for all. The result is sorted by name,
// and omits the disks that have completed no command. It is empty until all nodes run petal 0.4. Explain waits at most a quarter
// of a lease for a node.
func (w *Waits) Explain(ctx context.Context, only meta.ID) []cause.Finding {
	if !w.State().Supports(change.TimedCommands) {
		return nil
	}
	reports := query.Waits.AskAll(ctx, w.queries, only)
	reports[w.self] = w.report(only)
	s := w.State()
	var silent []string
	for _, node := range upNodes(s) {
		if _, answered := reports[node.ID]; !answered && node.Incarnation > 0 {
			silent = append(silent, node.Name)
		}
	}
	return cause.Find(s, slices.Collect(maps.Values(reports)), silent)
}

// CommandRate returns the commands per second that hosts have completed at this node in the last few seconds. It is 0 until all nodes
// run petal 0.4. Its cost grows with the number of busy disks.
func (w *Waits) CommandRate() float64 {
	r, commands := w.ledger.Report(meta.ID{}), int64(0)
	for _, d := range r.Disks {
		commands += d.Commands
	}
	return float64(commands) / r.Span.Seconds()
}

// report returns this node's answer to query.Waits.
func (w *Waits) report(only meta.ID) waits.Report {
	r := w.ledger.Report(only)
	for _, j := range w.jobs.Status() {
		upkeep := j.Name == keeper.ScrubJob || j.Name == keeper.SealJob || j.Name == keeper.RebuildJob || j.Name == keeper.VerifyJob
		if upkeep && (j.State == job.Running || j.State == job.Failing || w.Now().Sub(j.LastSuccess) < r.Span) {
			r.Jobs = append(r.Jobs, waits.JobNote{Name: j.Name})
		}
	}
	return r
}
