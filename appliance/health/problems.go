package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/cluster/meta"
)

// Facts is what only the reporting node knows, as opposed to the cluster state.
type Facts struct {
	Now     time.Time
	Started time.Time     // when the node's process started
	Replace time.Duration // how long a voter may be down before another node gets its vote
	Cluster api.Cluster
	Resync  []api.Resync
	Scrub   api.Scrub
	Bricks  []Brick

	NotServed  []string // disks and targets that the iSCSI target could not set up
	Other      []string // problems with the node's configuration
	Superseded []string // nodes that know another process with this node's identity
	Removed    []string // nodes that report that this node is not a member
}

// Brick is a brick of the reporting node. Sizes are in bytes.
type Brick struct {
	Path             string
	Failed           error // nil while the brick works or is being opened
	Available, Total uint64
	Kept             uint64 // the part of Total that is reserved for writes in flight
	ChecksumErrors   uint64 // damaged blocks that were read and are not known to be repaired
}

// Problems lists what an administrator should look at, except the health of disks.
func Problems(s *meta.State, f Facts) []string {
	out := slices.Concat(f.NotServed, clusterProblems(s, f.Cluster, f.Replace), resyncProblems(f.Resync), scheduleProblems(s, f.Started, f.Now),
		replicationProblems(s, f.Now), clockProblems(s), f.Other, scrubProblems(f.Scrub))
	if len(f.Superseded) > 0 && !f.Cluster.Lease {
		out = append(out, "another process runs with this node's identity, say "+strings.Join(f.Superseded, ", ")+": two copies of one node; stop this one, and delete it or the other")
	}
	if len(f.Removed) > 0 && !f.Cluster.Lease {
		out = append(out, "this node is no member of the cluster any more, say "+strings.Join(f.Removed, ", ")+": stop it; to come back it joins anew, with an empty directory and brick")
	}
	for _, b := range f.Bricks {
		out = append(out, brickProblems(b)...)
	}
	return out
}

// clusterProblems lists the problems that an operator should look at, except those of disks.
func clusterProblems(s *meta.State, c api.Cluster, replace time.Duration) (out []string) {
	if !c.Quorum {
		out = append(out, "no quorum: this node hears from no majority of the voters "+voterAddresses(s)+"; start those that are down, or mend the network between them; "+
			"if they have other addresses now, name these in cluster.peers; if most of them are lost for good, see `petal cluster recover --help`")
	}
	switch {
	case c.Lease:
	case len(s.Nodes()) == 1:
		out = append(out, "no lease: this node, which is alone, serves no disks until its own disk answers in time; see what else uses it, and the kernel's log")
	default:
		out = append(out, "no lease: this node serves no disks until the cluster gives it one")
	}
	if len(c.CutOff) > 0 {
		who := strings.Join(c.CutOff, " and ")
		out = append(out, fmt.Sprintf("this node does not reach %s, which another node does: its portals are closed until then; mend the network between this node and %s", who, who))
	}
	out = slices.Concat(out, lossProblems(s), spaceProblems(s), backgroundProblems(s), drainProblems(s))
	if len(s.Nodes()) == 2 {
		out = append(out, fmt.Sprintf("two nodes and no third vote: the loss of %s stops both; add a witness (`petal witness`) or a third node", strings.Join(c.Voters, " or of ")))
	} else if p := voteProblem(viewVotes(s), replace, spareVoters(s)); p != "" && c.Quorum {
		out = append(out, p)
	}
	return out
}

// spaceProblems lists the nodes whose bricks are nearly full. Every node gives the same answer.
func spaceProblems(s *meta.State) (out []string) {
	for _, srv := range s.Nodes() {
		for _, b := range srv.AllBricks() {
			if b.Full == 0 {
				continue
			}
			which := "the brick"
			if len(srv.Further) > 0 {
				which = "brick " + b.Path
			}
			out = append(out, fmt.Sprintf("%s of %s is more than %d %% full: when it is full, writes to new places of the disks that have a part there fail at all nodes (%s); delete or unmap what is not needed, or give the brick more space",
				which, srv.Name, b.Full, s.DisksOn(srv.ID)))
		}
	}
	return out
}

// resyncProblems lists problems that resyncing can't solve by itself.
func resyncProblems(list []api.Resync) (out []string) {
	var lost uint64
	var of, full []string
	for _, r := range list {
		if r.Unrecoverable > 0 {
			lost, of = lost+r.Unrecoverable, append(of, r.Link)
		}
		if r.Full {
			full = append(full, r.Link)
		}
	}
	if lost > 0 {
		out = append(out, fmt.Sprintf("%s: %s of the disks there are lost, no node has them any more: reading them is an I/O error (MEDIUM ERROR); write them anew, or restore them from a backup", someLinks(of), config.FormatSize(lost)))
	}
	if len(full) > 0 {
		out = append(out, fmt.Sprintf("%s: this node can't catch up, its brick is full: make room there; it goes on by itself", someLinks(full)))
	}
	return out
}

// scrubProblems lists the damage that scrubs did not mend, and says if they are late.
func scrubProblems(x api.Scrub) (out []string) {
	where := func(kind string, bytes uint64) string {
		text := config.FormatSize(bytes)
		if i := slices.IndexFunc(x.Findings, func(f api.Finding) bool { return f.Kind == kind }); i >= 0 {
			text += fmt.Sprintf(", first in %s at LBA %d", x.Findings[i].Disk, x.Findings[i].LBA)
		}
		return text + "; see `petal scrub status`"
	}
	if x.Lost > 0 {
		out = append(out, fmt.Sprintf("a scrub has found data without a good copy (%s): reading it is an I/O error; restore it from a backup, then `petal scrub now`", where("lost", x.Lost)))
	}
	if x.Differing > 0 {
		out = append(out, fmt.Sprintf("a scrub has found copies that differ (%s): hosts may read either; write the right data there, then `petal scrub now`", where("differing", x.Differing)))
	}
	if x.Unmended > 0 {
		out = append(out, fmt.Sprintf("a scrub could not mend damage that other nodes make up for (%s): make room on that brick or replace it, then `petal scrub now`", where("unmended", x.Unmended)))
	}
	if x.Overdue > 0 {
		out = append(out, fmt.Sprintf("the scrub is overdue for %s: damage may go unnoticed; give it a higher rate, more hours or more days with `petal scrub set`", plural(x.Overdue, "link")))
	}
	return out
}

// brickProblems lists the problems of a brick that an operator should look at.
func brickProblems(b Brick) (out []string) {
	if b.Failed != nil {
		out = append(out, fmt.Sprintf("brick %s has failed and serves nothing: %v", b.Path, b.Failed))
	}
	if b.ChecksumErrors > 0 {
		out = append(out, fmt.Sprintf("brick %s: %d blocks failed their checksum since the node started; `petal scrub now --wait` mends them or lists what is lost, and a scrub that finds nothing or a restart ends this message", b.Path, b.ChecksumErrors))
	}
	if b.Total > 0 && b.Available < b.Kept+(b.Total-b.Kept)/50 {
		out = append(out, fmt.Sprintf("brick %s is full: writes to new places fail, all else goes on", b.Path))
	}
	return out
}
