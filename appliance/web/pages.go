package web

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

// fewRows is the length of the secondary lists on a page.
const fewRows = 8

// picture returns the input for drawing the ring of the whole cluster.
func (v *view) picture(picked subject) picture {
	l := v.d.lists
	return picture{nodes: read(v, &l.nodes), links: read(v, &l.links), moves: read(v, &l.moves).Moves, activity: v.activity(), picked: picked}
}

func overviewPage(v *view) page {
	p := v.picture(subject{})
	var data struct {
		Ring        ring
		Up, Nodes   int
		Healthy     int
		Sessions    int
		Used, Total uint64
		Full        *brickRow // the brick that will fill up first
		Activity    api.Activity
		Disks       []api.NamedLoad
		Jobs        []job
		Events      []api.Event
	}
	data.Ring, data.Nodes, data.Activity, data.Disks = p.draw(), len(p.nodes), p.activity, first(p.activity.Disks, fewRows)
	data.Jobs, data.Events = first(v.jobs(), fewRows), first(eventTable.rows(v), fewRows)
	st := read(v, &v.d.lists.status)
	data.Healthy = st.Disks - len(st.Unhealthy)
	for _, n := range p.nodes {
		if !stateOf(n).Away {
			data.Up++
		}
	}
	for _, n := range p.activity.Nodes {
		used, total := usedOf(n.Bricks)
		data.Used, data.Total, data.Sessions = data.Used+used, data.Total+total, data.Sessions+n.Sessions
	}
	for _, b := range brickRows(p.nodes, p.activity) {
		if b.Space.FullAt != nil && (data.Full == nil || b.Space.FullAt.Before(*data.Full.Space.FullAt)) {
			data.Full = &b
		}
	}
	return page{Title: "Overview", template: "overview", Data: data}
}

// nodeRow is a node with its load, its space and the effects of its failure.
type nodeRow struct {
	api.Node
	Activity    api.NodeActivity
	Used, Total uint64
	Fate        fate
}

func rowOf(n api.Node, a api.Activity, disks []api.Disk, sessions []api.NodeSession) nodeRow {
	row := nodeRow{Node: n, Activity: activityOf(a, n.Name), Fate: fateOf(n, disks, sessions)}
	row.Used, row.Total = usedOf(row.Activity.Bricks)
	return row
}

func nodesPage(v *view) page {
	var rows []nodeRow
	activity, disks, sessions := v.activity(), read(v, &v.d.lists.disks), read(v, &v.d.lists.sessions)
	for _, n := range read(v, &v.d.lists.nodes) {
		rows = append(rows, rowOf(n, activity, disks, sessions))
	}
	return page{Title: "Nodes", template: "nodes", Data: rows}
}

func (v *view) node(name string) (api.Node, error) {
	if n, ok := find(read(v, &v.d.lists.nodes), named(name)); ok {
		return n, nil
	}
	return api.Node{}, notFound("node", name)
}

func nodePage(v *view) page {
	n, err := v.node(v.param("name"))
	if err != nil {
		return refused("Not found", err)
	}
	of := subject{"node", n.Name}
	p := v.picture(of)
	data := struct {
		nodeRow
		Ring      ring
		BrickRows []brickRow
	}{rowOf(n, p.activity, read(v, &v.d.lists.disks), read(v, &v.d.lists.sessions)), p.draw(), brickRows([]api.Node{n}, p.activity)}
	return page{Title: "Node " + n.Name, template: "node", Of: of, Data: data}
}

func byName(loads []api.NamedLoad) map[string]api.Load {
	out := make(map[string]api.Load, len(loads))
	for _, l := range loads {
		out[l.Name] = l.Load
	}
	return out
}

// disk returns the current state of a disk, bypassing the cached list.
func (v *view) disk(name string) (api.Disk, error) { return v.d.Source.Disk(v.r.Context(), name) }

// holding is a group of a disk's links with the same placement and state.
type holding struct {
	api.Link // the first of them
	Percent  int
}

// holdings groups the links of one disk. Links that have the same nodes in the same states form one holding.
func holdings(links []api.Link) (out []holding) {
	sameSet := func(a, b []string) bool {
		return len(a) == len(b) && !slices.ContainsFunc(a, func(s string) bool { return !slices.Contains(b, s) })
	}
	all := 0
	for _, l := range links {
		all += l.Percent
		i := slices.IndexFunc(out, func(h holding) bool {
			return h.State == l.State && sameSet(h.Nodes, l.Nodes) && sameSet(h.InSync, l.InSync) &&
				sameSet(h.Filling, l.Filling) && slices.Equal(h.Shards, l.Shards)
		})
		if i < 0 {
			i, out = len(out), append(out, holding{Link: l})
		}
		out[i].Percent += l.Percent
	}
	for i := range out {
		out[i].Percent = percent(uint64(out[i].Percent), uint64(all))
	}
	return out
}

// Lacks returns what is wrong with a node's copy, or "".
func (h holding) Lacks(node string) string {
	switch {
	case !slices.Contains(h.InSync, node):
		return "behind"
	case slices.Contains(h.Filling, node):
		return "catching up"
	}
	return ""
}

func diskPage(v *view) page {
	d, err := v.disk(v.param("name"))
	if err != nil {
		return refused("Disk "+v.param("name"), err)
	}
	of := subject{"disk", d.Name}
	links := slices.DeleteFunc(slices.Clone(read(v, &v.d.lists.links)), func(l api.Link) bool { return !slices.Contains(l.Disks, d.Name) })
	p := picture{nodes: read(v, &v.d.lists.nodes), links: links, activity: v.activity(), picked: of} // moves are not reported per disk
	sessions := slices.DeleteFunc(slices.Clone(read(v, &v.d.lists.sessions)), func(s api.NodeSession) bool {
		return !slices.ContainsFunc(d.Exports, func(x api.Export) bool { return x.Target == s.Target })
	})
	data := struct {
		api.Disk
		Ring     ring
		Holdings []holding
		Load     api.Load
		Latest   []api.Snapshot
		Logins   []api.NodeSession
		Mapped   []mapping
	}{d, p.draw(), holdings(p.links), of.loadIn(p.activity), first(v.snapshots(d.Name), fewRows), first(sessions, rowsOnPage), v.mappings(d)}
	return page{Title: "Disk " + d.Name, template: "disk", Of: of, Data: data}
}

// mapping is an export of a disk, and the hosts that may use it.
type mapping struct {
	api.Export
	Who string
}

func (v *view) mappings(d api.Disk) (out []mapping) {
	for _, x := range d.Exports {
		t, err := v.d.Source.Target(v.r.Context(), x.Target)
		if v.note(err); err != nil {
			continue
		}
		lun, _ := find(t.LUNs, func(l api.LUN) bool { return l.Number == x.LUN })
		who := cmp.Or(phrase.Some(lun.Initiators), phrase.Some(t.Initiators), "every host")
		if len(t.Subnets) > 0 {
			who += ", from " + phrase.Some(t.Subnets)
		}
		if t.CHAP.User != "" || len(t.Users) > 0 {
			who += ", with CHAP"
		}
		out = append(out, mapping{x, who})
	}
	return out
}

// hostRow is an initiator that is logged in.
type hostRow struct {
	api.NamedLoad
	Sessions int
	Nodes    []string
}

func hostsPage(v *view) page {
	loads, hosts := byName(v.activity().Hosts), map[string]hostRow{}
	for _, s := range sessionTable.matching(sessionTable.rows(v), v.param("q")) {
		h := hosts[s.Initiator]
		hosts[s.Initiator] = hostRow{api.NamedLoad{Name: s.Initiator, Load: loads[s.Initiator]}, h.Sessions + 1, appendNew(h.Nodes, s.Node)}
	}
	rows := slices.SortedFunc(maps.Values(hosts), func(a, b hostRow) int { return cmp.Compare(a.Name, b.Name) })
	data := struct {
		Hosts []hostRow
		More  int
		List  listing
	}{first(rows, rowsOnPage), max(0, len(rows)-rowsOnPage), sessionTable.list(v)}
	return page{Title: "Hosts", template: "hosts", Section: "Hosts", Data: data}
}

func hostPage(v *view) page {
	of := subject{"host", v.param("name")}
	sessions := slices.DeleteFunc(slices.Clone(read(v, &v.d.lists.sessions)), func(s api.NodeSession) bool { return s.Initiator != of.Name })
	data := struct {
		Load     api.Load
		Sessions []api.NodeSession
		More     int
	}{of.loadIn(v.activity()), first(sessions, rowsOnPage), max(0, len(sessions)-rowsOnPage)}
	return page{Title: "Host " + of.Name, template: "host", Section: "Hosts", Of: of, Data: data}
}

// brickRow is a brick with its space. Space.Total is 0 if its node has not answered.
type brickRow struct {
	api.NodeBrick
	Node  string
	Space api.BrickSpace
	Taken int // percentage of the space that is not available
}

func brickRows(nodes []api.Node, a api.Activity) (out []brickRow) {
	for _, n := range nodes {
		for _, b := range n.Bricks {
			space, _ := find(activityOf(a, n.Name).Bricks, func(s api.BrickSpace) bool { return s.Number == b.Number })
			if n.Draining || b.Draining { // a draining brick gets no new data, whatever its past growth
				space.FullAt = nil
			}
			out = append(out, brickRow{b, n.Name, space, percent(usedOf([]api.BrickSpace{space}))})
		}
	}
	return out
}

// Outlook describes when the brick will be full.
func (b brickRow) Outlook() string {
	switch s := b.Space; {
	case s.Total == 0:
		return "not known"
	case s.Watched == 0:
		return "too early to say"
	case s.FullAt == nil:
		return "not at this rate"
	}
	return "in about " + span(time.Until(*b.Space.FullAt).Seconds())
}

// Trend describes the brick's growth per day.
func (b brickRow) Trend() string {
	if b.Space.Watched == 0 {
		return "–"
	}
	sign, day := "+", b.Space.Growth*86400
	if day < 0 {
		sign, day = "−", -day
	}
	return sign + size(uint64(day)) + " a day, over " + span(b.Space.Watched)
}

func spacePage(v *view) page {
	l := v.d.lists
	disks := slices.SortedStableFunc(slices.Values(read(v, &l.disks)), func(a, b api.Disk) int { return cmp.Compare(b.Used, a.Used) })
	data := struct {
		api.Space
		Bricks  []brickRow
		Largest []api.Disk
	}{read(v, &l.space), brickRows(read(v, &l.nodes), v.activity()), first(disks, fewRows)}
	return page{Title: "Space", template: "space", Section: "Space", Data: data}
}

func jobsPage(v *view) page {
	data := struct {
		Jobs         []job
		List         api.Jobs
		Replications []api.Replication
	}{v.jobs(), read(v, &v.d.lists.jobs), read(v, &v.d.lists.replications)}
	return page{Title: "Jobs", template: "jobs", Data: data}
}
