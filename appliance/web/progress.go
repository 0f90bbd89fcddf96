package web

import (
	"slices"
	"strconv"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

// stage is one step of a node's arrival or departure.
type stage struct {
	Text    string
	Done    bool
	Detail  string // shown while this is the first stage that is not done
	Buttons []button
}

// progressPage follows a node. The parameter leaving names a node that is being drained, and returning one that is being
// replaced. Otherwise the page waits for a node whose ID is greater than the parameter after.
func progressPage(v *view) page {
	nodes := read(v, &v.d.lists.nodes)
	whole := dataStage(read(v, &v.d.lists.status), read(v, &v.d.lists.moves))
	whole.Done = whole.Done && len(v.loadErrors) == 0
	var title string
	var stages []stage
	if name := v.param("leaving"); name != "" {
		n, present := find(nodes, named(name))
		title, stages = "The departure of "+name, departure(name, n, present || len(v.loadErrors) > 0, whole)
	} else if name := v.param("returning"); name != "" {
		n, _ := find(nodes, named(name))
		title, stages = "The replacement of "+name, []stage{{Text: "The new machine has joined as " + name + ", and is up.", Done: n.State == api.NodeUp,
			Detail: "Waiting for the command on the new machine."}, whole}
	} else {
		after, _ := strconv.ParseUint(v.param("after"), 10, 32)
		n, joined := find(nodes, func(n api.Node) bool { return uint64(n.ID) > after })
		title, stages = "The new node", arrival(n, joined, whole)
	}
	if !slices.ContainsFunc(stages, func(s stage) bool { return !s.Done }) {
		stages = append(stages, hostStage(v))
	} else {
		stages = append(stages, stage{Text: hostsHavePaths})
	}
	current := slices.IndexFunc(stages, func(s stage) bool { return !s.Done })
	for i := range stages {
		stages[i].Done, stages[i].Buttons = current < 0 || i < current, offered(v.who.Role, stages[i].Buttons)
		if i != current {
			stages[i].Detail, stages[i].Buttons = "", nil
		}
	}
	return page{Title: title, template: "progress", Data: stages}
}

func arrival(n api.Node, joined bool, whole stage) []stage {
	first := stage{Text: "The machine has joined the cluster.", Done: joined, Detail: "Waiting for the command on the new machine."}
	if joined {
		first.Text = "The machine has joined the cluster as " + n.Name + "."
	}
	return []stage{first, {Text: "The node is up.", Done: n.State == api.NodeUp, Detail: "Waiting for petal to start there."}, whole}
}

func departure(name string, n api.Node, present bool, whole stage) []stage {
	empty := stage{Text: name + " holds no data.", Done: n.Links == 0, Detail: "It still holds " + phrase.Count(n.Links, "link") + ". " + whole.Detail}
	if !n.Draining {
		empty.Detail, empty.Buttons = "It is not being drained.", []button{formButton("Drain "+name, "drain-node", "node", name)}
	}
	return []stage{empty, whole, {Text: name + " is removed from the cluster.", Done: !present, Detail: "You can remove it now.",
		Buttons: []button{formButton("Remove "+name, "remove-node", "node", name)}}}
}

// dataStage is done when all disks are healthy and no data is moving.
func dataStage(st api.Status, moves api.Moves) stage {
	s := stage{Text: "Every disk has all its copies, and no data is moving.",
		Done: st.Cluster.Quorum && len(st.Unhealthy)+len(moves.Moves)+len(moves.Copying) == 0}
	var left uint64
	for _, c := range moves.Copying {
		left += c.Left
	}
	switch {
	case left > 0:
		s.Detail = "Left to copy: " + size(left) + "."
	case len(st.Unhealthy) > 0:
		s.Detail = "Waiting for " + phrase.Count(len(st.Unhealthy), "disk") + " to become healthy."
	}
	return s
}

const hostsHavePaths = "The hosts that are logged in have all their paths."

// hostStage is done when no host lacks a path that its script would add. It asks all nodes for their sessions.
func hostStage(v *view) stage {
	hosts := where(hostTable.rows(v), func(h api.Host) bool { return len(h.MissingNodes) > 0 })
	if len(hosts) == 0 {
		return stage{Text: hostsHavePaths + " Hosts that are off, or are not on the page Hosts, may still have to log in at a new address.",
			Done: len(v.loadErrors) == 0}
	}
	s := stage{Text: hostsHavePaths}
	for _, h := range first(hosts, maxAlarmLines) {
		s.Detail += "Host " + h.Name + " has no path to " + phrase.Some(h.MissingNodes) + ". "
		s.Buttons = append(s.Buttons, button{Label: "Script of " + h.Name, URL: link("host", "name", h.Name, "script", 1)})
	}
	s.Detail += "A host reconnects by itself only to an address that it knows. For a new address, run its script on it again; its disks can stay in use."
	return s
}
