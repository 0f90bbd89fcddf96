package cluster

import (
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
)

// trashJob returns the job that removes the expired entries from the trash, and changes its settings when that is due. It never
// removes an entry for lack of space.
func (n *Node) trashJob() job.Job {
	t := n.times.Current()
	return job.Job{Name: "trash", Local: true, Items: n.trashItems, Every: t.Renewal, Pause: t.Renewal, ReportAfter: 30 * t.Lease, Scale: n.times,
		Gone: "has ended"}
}

func (n *Node) trashItems() (items []job.Item) {
	s, now := n.State(), n.env.Wall()
	if !n.isFirstUp(s) {
		return nil
	}
	if expired := s.ExpiredTrash(now); len(expired) > 0 {
		cmd := meta.Command(disks.EmptyTrash(metapb.EmptyTrash_EXPIRED, expired))
		items = append(items, n.proposalItem("expired", "the removal of expired entries from the trash", cmd))
	}
	if cmd := n.initialTrash(s); cmd != nil { // an upgrade can also end with the removal of the last old node
		items = append(items, n.proposalItem("initial", "the first setting of the trash", cmd))
	}
	if s.TrashChangeDue(now) {
		items = append(items, n.proposalItem("settings", "the change of the trash's settings", meta.Command(&metapb.ShortenTrash{})))
	}
	return items
}

// initialTrash returns the command that applies Options.InitialTrash, or nil if none is due.
func (n *Node) initialTrash(s *meta.State) *metapb.Command {
	if n.opt.InitialTrash == nil {
		return nil
	}
	return s.InitialTrash(*n.opt.InitialTrash)
}
