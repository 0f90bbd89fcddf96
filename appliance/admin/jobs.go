package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"

	"petal/appliance/api"
	"petal/cluster/job"
	"petal/cluster/query"
)

// The limits of one job in the list: its items, and the bytes of each text.
const maxJobItems, maxJobText = 8, 512

// Jobs lists the background jobs of all nodes that answer.
func (a status) Jobs(ctx context.Context) (api.Jobs, error) {
	answers := query.Jobs.AskAll(ctx, a.node.Queries(), query.None{})
	out := api.Jobs{Jobs: a.ownJobs()}
	for _, node := range a.node.State().Nodes() {
		var jobs []api.Job
		if json.Unmarshal(answers[node.ID], &jobs) == nil {
			out.Jobs = append(out.Jobs, jobs...)
		} else if node.ID != a.node.Self() {
			out.Silent = append(out.Silent, node.Name)
		}
	}
	slices.Sort(out.Silent)
	slices.SortFunc(out.Jobs, func(x, y api.Job) int { return cmp.Or(cmp.Compare(x.Name, y.Name), cmp.Compare(x.Node, y.Node)) })
	return out, nil
}

// answerJobs answers query.Jobs.
func (a status) answerJobs(query.None) []byte {
	answer, _ := json.Marshal(a.ownJobs()) // after an error the answer is empty, and this node is listed as silent
	return answer
}

// ownJobs describes the jobs that this node runs at present.
func (a status) ownJobs() []api.Job {
	out, node := []api.Job{}, a.monitor.NodeName(a.node.State())
	for _, s := range a.node.Jobs().Status() {
		if s.Active {
			out = append(out, describeJob(node, s))
		}
	}
	return out
}

func describeJob(node string, s job.Status) api.Job {
	j := api.Job{Name: s.Name, Node: node, State: string(s.State)}
	if len(s.Items) > 0 {
		j.Done, j.Total = s.Done, s.Total
	}
	if !s.LastSuccess.IsZero() {
		j.LastSuccess = &s.LastSuccess
	}
	if s.LastError != nil {
		j.LastFailure, j.LastError = &s.LastFailure, api.Excerpt(s.LastError.Error(), maxJobText)
	}
	for _, state := range []job.State{job.Failing, job.WaitingForSpace, job.Running} {
		for _, it := range s.Items {
			if it.State != state || len(j.Items) == maxJobItems {
				continue
			}
			x := api.JobItem{Name: api.Excerpt(it.Name, maxJobText), State: string(state), Hint: api.Excerpt(it.Hint, maxJobText)}
			if it.Total > 0 {
				x.Percent = int(100 * it.Done / it.Total)
			}
			if it.Err != nil {
				x.Error = api.Excerpt(it.Err.Error(), maxJobText)
			}
			// The items of one brick share a name, and one of them stands for all.
			if !slices.ContainsFunc(j.Items, func(other api.JobItem) bool { return other.Name == x.Name }) {
				j.Items = append(j.Items, x)
			}
		}
	}
	return j
}
