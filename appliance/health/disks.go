package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/placement"
)

// Unwell lists the disks that are not healthy.
func Unwell(s *meta.State, quorum bool) []api.Unwell {
	out, health := []api.Unwell{}, NewDisks(s, quorum)
	for _, d := range s.Disks() {
		if h := health.Of(d); h.State != api.DiskHealthy {
			out = append(out, api.Unwell{Disk: d.Name, Health: h})
		}
	}
	return out
}

// Disks computes the health of disks and snapshots in one cluster state. It examines each placement (gmap) only
// once, because disks with the same placement have the same health, apart from any data that they have lost. It
// is not safe for concurrent use.
type Disks struct {
	s      *meta.State
	quorum bool
	seen   map[uint32]assessment // by gmap
	lost   func() map[contents]uint64
	shares map[diskPart]int // results of shareOf, which the clones of a template have in common
}

// diskPart identifies the blocks that some links hold of any disk with the given family and size.
type diskPart struct {
	family placement.Family
	size   uint64
	links  placement.Positions
}

// assessment is the health of a placement (a gmap). The fields of api.Health that depend on the findings stay
// empty until the method health fills them in.
type assessment struct {
	api.Health
	findings findings
	unserved placement.Positions // the links whose data is not fully served
}

// NewDisks returns a Disks for s. quorum reports whether the node is in contact with a majority.
func NewDisks(s *meta.State, quorum bool) Disks {
	return Disks{s, quorum, map[uint32]assessment{}, finalLosses(s), map[diskPart]int{}}
}

// Of returns the health of a disk.
func (j Disks) Of(d *disks.Disk) api.Health {
	lost := j.lost()[contents{disk: d.ID}]
	a := j.fitted(j.placed(j.gmapOf(d.Family)), d).withLoss(j.s, d).withGaps(j.s, d, lost).withLostBlocks(j.s, d, lost)
	return a.health(subjectOf(j.s, disks.AboutDisk(d)), j.quorum)
}

// fitted converts the unserved shares of a placement to shares of one disk. They differ for a small disk, which uses only
// some of the buckets. The result agrees with the sizes that `petal cluster accept-loss` shows.
func (j Disks) fitted(a assessment, d *disks.Disk) assessment {
	if a.Served == 100 {
		return a
	}
	share := func(links placement.Positions) int {
		part := diskPart{d.Family, d.Size, links}
		if j.shares[part] == 0 {
			j.shares[part] = shareOf(j.s, d, links.Has)
		}
		return j.shares[part]
	}
	a.Served, a.findings = 100-Percent(share(a.unserved)), slices.Clone(a.findings)
	for i, f := range a.findings {
		if f.interrupts() {
			a.findings[i].buckets = share(f.links)
		}
	}
	return a
}

// Earlier returns the health of the snapshots that predate a change of the disk's scheme, with one entry per
// placement.
func (j Disks) Earlier(d *disks.Disk, snapshots []*disks.Snapshot) (out []api.Health) {
	gmaps := []uint32{j.gmapOf(d.Family)}
	for _, x := range snapshots {
		if gmap := j.gmapOf(x.Family); !slices.Contains(gmaps, gmap) {
			gmaps, out = append(gmaps, gmap), append(out, j.placed(gmap).health(subjectOf(j.s, disks.AboutDisk(d)), j.quorum))
		}
	}
	return out
}

func (j Disks) gmapOf(family placement.Family) uint32 {
	if f := j.s.Family(family); f != nil {
		return f.GMap
	}
	return 0
}

func (j Disks) placed(gmap uint32) assessment {
	a, ok := j.seen[gmap]
	if !ok {
		links := viewLinks(j.s, gmap)
		a = assess(links)
		a.Risks = withVotes(risks(links), viewVotes(j.s))
		j.seen[gmap] = a
	}
	return a
}

// assess examines the links of a placement. It does not set Health.Risks.
func assess(links []linkView) assessment {
	var since time.Time
	var unserved placement.Positions
	buckets := 0
	for i := range links {
		l := &links[i]
		if !l.lacksCopies() && !l.shards.lacks() {
			continue
		}
		since = Earlier(since, l.degraded)
		for _, m := range l.holders() {
			since = Earlier(Earlier(since, m.down), m.failed)
		}
		if !l.isServed("") || !l.shards.isServed("") {
			unserved.Add(l.id.Position)
			buckets += l.buckets
		}
	}
	a := assessment{api.Health{Served: 100 - Percent(buckets)}, explain(links), unserved}
	if !since.IsZero() {
		a.Since = &since
	}
	return a
}

// withLoss adds a finding to the assessment if the disk has permanently lost data.
func (a assessment) withLoss(s *meta.State, d *disks.Disk) assessment {
	if d.LostSince.IsZero() {
		return a
	}
	g := s.PlacementOf(d.Family)
	for p := range uint32(g.NumLinks) {
		if d.MayBeOld(p) {
			a.LostLinks++
		}
	}
	a.LostSince = new(d.LostSince)
	a.Since = cmp.Or(a.Since, a.LostSince)
	if a.LastWrites = d.LastWrites; d.LastWrites {
		a.findings = append(findings{{Condition: lastWritesLost(s, d)}}, a.findings...)
		return a
	}
	message := fmt.Sprintf("permanently lost data at %s: hosts read zeros or older data there, without an error", localTime(d.LostSince))
	if g.Scheme.Seals() {
		message += ", or get an I/O error where too few shards are left"
	}
	loss := dataLost.of(api.Subject{}, message, api.Fix{Description: "check the data on a host, or restore the disk from a backup; then clear this condition",
		Command: "petal disk set " + d.Name + " --clear-loss", Needs: api.NeedsBackup})
	share := shareOf(s, d, d.MayBeOld)
	if d.Lost == (placement.Positions{}) { // only the source knows how much it has lost
		share, loss.Subject = 0, subjectOf(s, disks.AboutDisk(d))
		loss.Message = fmt.Sprintf("disk %q was received from a disk in which an unknown part has %s", d.Name, message)
	}
	a.findings = append(findings{{Condition: loss, buckets: share}}, a.findings...)
	return a
}

// lastWritesLost returns the condition of a disk that may lack its last writes (disks.Loss.LastWrites).
func lastWritesLost(s *meta.State, d *disks.Disk) api.Condition {
	return dataLost.of(subjectOf(s, disks.AboutDisk(d)),
		fmt.Sprintf("disk %q may lack the last writes before a loss that was accepted at %s: "+
			"after the loss of a journal, the blocks that were written, moved or merged in the last minutes; "+
			"after `petal cluster recover`, whatever the lost nodes wrote without the others",
			d.Name, localTime(d.LostSince)),
		look("find the blocks that were left half written, which the status then lists", "petal cluster scrub now"),
		api.Fix{Description: "on a host, check the file system (fsck, chkdsk) and the latest data of its applications, " +
			"and restore what is missing; then clear this condition", Command: "petal disk set " + d.Name + " --clear-loss", Needs: api.NeedsBackup})
}

// shareOf returns the share of a disk's blocks that the selected links hold, on a scale from 1 to
// placement.Buckets. The result differs from the number of buckets in these links if the disk is too small to use
// all buckets.
func shareOf(s *meta.State, d *disks.Disk, selected func(position uint32) bool) int {
	return shareOfBlocks(d, disks.BlocksIn(s.PlacementOf(d.Family), d.Family, d.Size, selected))
}

// shareOfBlocks converts a number of 4 KiB blocks of a disk to a scale from 1 to placement.Buckets.
func shareOfBlocks(d *disks.Disk, blocks uint64) int {
	blocks = min(blocks, disks.BlocksOf(d.Size))
	return max(1, int(float64(blocks)/float64(disks.BlocksOf(d.Size))*placement.Buckets))
}

// state returns api.Health.State for a node that has a quorum.
func (a assessment) state() string {
	switch {
	case slices.ContainsFunc(a.findings, finding.interrupts):
		return api.DiskUnavailable
	case len(a.findings) > 0:
		return api.DiskDegraded
	}
	return api.DiskHealthy
}

// health returns the assessment as the health of the given disk. A node without a quorum may have an outdated
// cluster state, so it reports the health as unknown.
func (a assessment) health(disk api.Subject, quorum bool) api.Health {
	h := a.Health
	h.State = a.state()
	if !quorum {
		h.Conditions = append(h.Conditions, healthUnknown.of(wholeCluster,
			"this node has no quorum, so the present health is unknown; the last known state is "+h.State,
			fix("ask a node that has a quorum; if there is none, `petal status` shows how to restore it", "")))
		h.State, h.Risks = api.DiskUnknown, nil
	}
	for _, f := range a.findings {
		if f.buckets > 0 {
			f.Subject, f.Message = disk, fmt.Sprintf("%d%% of disk %q %s", Percent(f.buckets), disk.Name, f.Message)
		}
		if !quorum {
			f.Fixes = nil // fixes based on an outdated state may do harm
		}
		h.Conditions = append(h.Conditions, f.Condition)
		h.DataLost = h.DataLost || Code(f.Code).IsLoss() || Code(f.Code) == diskPartLost
	}
	for _, c := range h.Conditions {
		h.Why = append(h.Why, c.Message)
		for _, f := range c.Fixes {
			if text := f.String(); !slices.Contains(h.Fix, text) {
				h.Fix = append(h.Fix, text)
			}
		}
	}
	return h
}

func describeLink(s *meta.State, v linkView, disks []string) api.Link {
	l := s.LinkInfo(v.id)
	out := api.Link{
		ID: v.id.String(), Version: l.Ver, State: assess([]linkView{v}).state(), Disks: disks, Percent: Percent(v.buckets),
		Head:    s.NameOf(l.Nodes[l.Head]),
		Nodes:   v.names(func(memberView) bool { return true }),
		InSync:  append([]string{}, v.names(func(m memberView) bool { return m.inSync })...),
		Filling: v.names(func(m memberView) bool { return m.filling }),
	}
	for _, p := range v.shards.places {
		out.Shards = append(out.Shards, api.ShardPlace{Node: p.name, To: p.to, Lacks: p.filling, Away: !p.up()})
	}
	if out.State != api.DiskHealthy && !l.Degraded.IsZero() {
		out.Since = &l.Degraded
	}
	return out
}

// Links describes all links of the cluster.
func Links(s *meta.State) []api.Link {
	out := []api.Link{}
	for _, g := range s.GMaps() {
		disks := []string{}
		for _, d := range s.AllDisks() {
			if f := s.Family(d.Family); f != nil && f.GMap == g.ID {
				disks = append(disks, d.Name)
			}
		}
		for _, v := range viewLinks(s, g.ID) {
			out = append(out, describeLink(s, v, disks))
		}
	}
	return out
}
