package web

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

// disk returns the current state of a disk, bypassing the cached list.
func (v *view) disk(name string) (api.Disk, error) { return v.d.Source.Disk(v.r.Context(), name) }

func diskPage(v *view) page {
	d, err := v.disk(v.param("name"))
	if err != nil {
		return refused("Disk "+v.param("name"), err)
	}
	of := subject{"disk", d.Name}
	links := where(read(v, &v.d.lists.links), func(l api.Link) bool { return slices.Contains(l.Disks, d.Name) })
	p := picture{nodes: read(v, &v.d.lists.nodes), links: links, activity: v.activity(), picked: of} // moves are not reported per disk
	sessions := where(read(v, &v.d.lists.sessions), func(s api.NodeSession) bool {
		return slices.ContainsFunc(d.Exports, func(x api.Export) bool { return x.Target == s.Target })
	})
	snapshots := snapshotTable
	snapshots.empty, snapshots.perPage = "The disk has no snapshots. To clone it, take a snapshot first.", fewRows
	data := struct {
		api.Disk
		Ring                      ring
		Holdings                  []holding
		Load                      api.Load
		Details, Protection       *facts
		Access                    []*facts
		SnapshotList, SessionList listing
	}{d, p.draw(), holdings(p.links), of.loadIn(p.activity), detailsOf(v, d), protectionOf(v, d), accessOf(v, d, p.nodes),
		snapshots.of(v, v.snapshots(d.Name)).titled("Snapshots"), sessionList(v, sessions).titled("Sessions")}
	return page{Title: "Disk " + d.Name, template: "disk", Of: of, Data: data}
}

func detailsOf(v *view, d api.Disk) *facts {
	change := func(form string) button { return formButton("Change", form, "disk", d.Name) }
	f := factsOf(v, "Details").
		add("Size", listed(size(d.Size), fmt.Sprintf("in blocks of %d bytes", d.BlockSize)), change("resize-disk")).
		show("Own space", []piece{message(size(d.Footprint) + textIf(d.InSnapshots > 0, ", of which "+size(d.InSnapshots)+" is in its snapshots")),
			pieceIf(d.Used > d.Footprint, hint(size(d.Used)+" with the disks that it shares data with"))}).
		add("Writes", pick(d.ReadOnly, "refused: the disk is read-only", pick(d.WriteBack, "write-back", "write-through")), change("change-disk")).
		add("Limits", limitsOf(orZero(d.Limits)), change("limit-disk")).
		add("Scheme", d.Scheme, change("convert-disk"))
	if p := d.Parity; p != nil {
		s := ask(v, func(ctx context.Context) (api.Sealing, error) { return v.client().Sealing(ctx, d.Name) })
		f.show("Sealing", []piece{message(fmt.Sprintf("%s hot, %s sealed, %s overhead", size(p.Hot), size(p.Sealed), size(p.Overhead))),
			pieceIf(s.Left > 0, hint(fmt.Sprintf("Being sealed: %d of %s left", s.Left, phrase.Count(s.Links, "link")))), hint(cmp.Or(s.Waits, p.Waits))},
			formButton("Seal now", "seal-disk", "disk", d.Name))
	}
	f.add("Home", pick(d.Home == "", "none: all nodes share the work", d.Home)+textIf(d.Home != d.ActingHome, " ("+d.ActingHome+" has taken over)"),
		change("convert-disk")).
		add("Offloaded copies", textIf(d.OffloadByMap, "become references to a snapshot")).
		show("Labels", labelTags(d.Labels), change("label-disk")).
		add("WWID", "`"+d.WWID+"`").
		add("Created", listed(when(d.Created), textIf(d.From != "", "as a clone of "+d.From))).
		add("Replica", textIf(d.Replica, listed("of a disk in another cluster", textIf(d.Sender != "", "updated with the token "+d.Sender))),
			formButton("Take over", "take-over", "disk", d.Name)).
		add("Incomplete", textIf(d.Part, "it holds the received part of a stream")).
		add("Stored access rules", d.StoredAccess).
		show("Being copied to", []piece{{Text: d.CopiedTo, Link: diskLink(d.CopiedTo)}})
	if c := d.Copy; c != nil {
		f.show("Being copied from", []piece{{Text: c.Of, Link: diskLink(c.Of)}, message(fmt.Sprintf("%d\u00a0%%", c.Percent)), trouble(c.Waits)})
	}
	return f
}

func limitsOf(l api.Limits) string {
	if l.IOPS == 0 && l.Bandwidth == 0 {
		return "none"
	}
	return listed(textIf(l.IOPS > 0, phrase.Number(l.IOPS)+" IOPS"), textIf(l.Bandwidth > 0, byteRate(float64(l.Bandwidth))),
		textIf(l.Burst > 0, "bursts of "+period(l.Burst)))
}

// accessOf returns the hosts of a disk and, for each of its targets, who can use the disk there and through which portals.
func accessOf(v *view, d api.Disk, nodes []api.Node) (out []*facts) {
	groups, hosts := directoryOf(v), factsOf(v, "")
	all := hostTable.rows(v)
	for _, h := range all {
		if slices.ContainsFunc(h.Disks, func(x api.HostDisk) bool { return x.Disk == d.Name }) {
			script := button{Label: "Script", URL: link("host", "name", h.Name, "script", 1), form: "give-disks"} // both need the same role
			hosts.show("Host", []piece{{Text: h.Name, Link: link("host", "name", h.Name)}, hostBadge(h)}, script)
		}
	}
	if give := formButton("Give to a host", "give-disks", "add_disks", d.Name); len(hosts.Rows) == 0 && !d.Replica {
		if len(all) == 0 {
			give = formButton("Add a host", "connect-host", "disk", d.Name)
		}
		hosts.add("Host", "none", give)
	}
	out = append(out, hosts)
	for _, x := range d.Exports {
		t, err := v.d.Source.Target(v.r.Context(), x.Target)
		if v.note(err); err != nil {
			continue
		}
		lun, _ := find(t.LUNs, func(l api.LUN) bool { return l.Number == x.LUN })
		out = append(out, factsOf(v, "").
			show("Target", []piece{{Text: x.Target, Link: link("target", "name", x.Target)}, tag(fmt.Sprint("LUN\u00a0", x.LUN))},
				formButton("Unmap", "unmap-lun", "target", x.Target, "lun", x.LUN)).
			show("Who can use it", groups.audienceOf(t, lun.Initiators).pieces()).
			add("Portals", portalsOf(t, nodes)))
	}
	return out
}

// protectionOf lists the policies, schedules, replications, backup plans and locks of a disk. If a list cannot be read, its
// line is left out, so that the page does not claim that there is none.
func protectionOf(v *view, d api.Disk) *facts {
	f, c := factsOf(v, "Protection"), v.client()
	add := func(label, page, form string, known bool, all []piece) {
		for i := range all {
			all[i].Link = textIf(all[i].Kind == plainPiece, link(page, "q", d.Name))
		}
		switch {
		case len(all) > 0:
			f.show(label, all)
		case known:
			f.add(label, "none", formButton("Set up", form, "disk", d.Name))
		}
	}
	schedules, ok := answerOf(v, c.Schedules)
	var policies []piece
	for _, name := range d.Policies {
		policies = append(policies, piece{Text: name, Link: link("policies", "q", name)})
	}
	f.show("Policies", policies)
	add("Schedule", "schedules", "set-schedule", ok && len(d.Policies) == 0, piecesOf(schedules, func(s api.Schedule) []piece {
		return []piece{{Text: s.Name + ", " + rhythm(s.Every, s.At, s.Zone)}, trouble(s.Error)}
	}, func(s api.Schedule) bool { return slices.Contains(s.Disks, d.Name) }))
	replications, ok := answerOf(v, v.d.lists.replications.get)
	add("Replication", "replications", "set-replication", ok, piecesOf(replications, func(r api.Replication) []piece {
		return []piece{{Text: "to " + phrase.Some(r.To)}, replicationProgress(r).state()}
	}, func(r api.Replication) bool { return slices.Contains(r.Disks, d.Name) }))
	plans, ok := answerOf(v, c.BackupPlans)
	add("Backups", "backups", "set-backup-plan", ok, piecesOf(plans, func(p api.BackupPlan) []piece {
		return []piece{{Text: "to " + p.Store + ", every " + period(p.Every)}, planProgress(p).state(),
			pieceIf(p.Made != nil, hint("last taken at "+when(orZero(p.Made))))}
	}, func(p api.BackupPlan) bool { return slices.Contains(p.Disks, d.Name) }))
	locks, ok := answerOf(v, v.d.lists.locks.get)
	add("Automatic lock", "locks", "set-auto-lock", ok, piecesOf(locks.Disks, func(l api.DiskLocks) []piece {
		return []piece{{Text: autoLockOf(l.Auto)}, trouble(l.Auto.Alarm)}
	}, func(l api.DiskLocks) bool { return l.Disk == d.Name && l.Auto != nil }))
	var pending []piece
	for _, x := range d.Pending {
		pending = append(pending, pendingPiece(&x))
	}
	f.show("Pending", pending)
	return f
}

// piecesOf displays the elements of a list for which such is true.
func piecesOf[T any](list []T, show func(T) []piece, such func(T) bool) (out []piece) {
	for _, x := range where(list, such) {
		out = append(out, show(x)...)
	}
	return out
}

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

// Copies displays the nodes that hold the links.
func (h holding) Copies() []piece { return copiesOf(h.Link) }

// ShardPlaces names the nodes that hold the shards.
func (h holding) ShardPlaces() []string { return shardsOf(h.Link) }
