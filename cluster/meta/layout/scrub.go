package layout

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// Scrub holds the settings that control when and how fast the heads of links verify all stored data.
type Scrub struct {
	Every time.Duration // interval between the starts of a link's scrubs; 0 means only on request
	Rate  int64         // bytes per second for all heads on one brick together
	// Automatic scrubs run daily between From and Until, both measured from midnight UTC. The window may span
	// midnight. If From and Until are equal, the window is the whole day.
	From, Until time.Duration
	Asked       uint64 // number of times that a full scrub has been requested
}

var defaultScrub = Scrub{Every: 14 * day, Rate: 64 << 20}

const (
	day = 24 * time.Hour
	// MaxFindings limits the findings that are kept for each link.
	MaxFindings = 16
)

// LinkScrub is the result of a link's last scrub.
type LinkScrub struct {
	Asked uint64    // Scrub.Asked when it began
	Began time.Time // if it was never scrubbed, when the link or the cluster was created
	Ended time.Time // zero if it was never scrubbed
	Bytes uint64    // bytes read
	// These count blocks. Findings lists the first blocks that were not repaired.
	Repaired, Lost, Differing, Unrepaired uint64
	Awaited                               uint64 // number of the Lost blocks that may have a good copy on a brick that is out of service
	Partial                               bool   // a copy or a place was unavailable
	Findings                              []Finding
}

// LostIn returns the blocks of a chunk that the scrub lists as lost, in any epoch of the family.
func (x LinkScrub) LostIn(family placement.Family, chunk placement.Chunk) (lost placement.Mask) {
	for _, f := range x.Findings {
		if f.Kind == FoundLost && f.Family == family && f.Chunk == chunk {
			lost |= f.Mask
		}
	}
	return lost
}

// Finding describes damaged blocks of a chunk that a scrub did not repair.
type Finding struct {
	Kind metapb.ScrubFindingKind
	placement.Key
	Mask  placement.Mask
	Nodes []placement.NodeID
}

// The kinds of findings, which meta.proto explains.
const (
	FoundLost      = metapb.ScrubFindingKind_LOST
	FoundDiffering = metapb.ScrubFindingKind_DIFFERS
)

// Scrub returns the settings of scrubs.
func (s *Layout) Scrub() Scrub { return cmp.Or(s.scrub, defaultScrub) }

// Scrubbed returns the result of a link's last scrub.
func (s *Layout) Scrubbed(id placement.LinkID) LinkScrub {
	if last := s.scrubs.Get(id); last != nil {
		return *last
	}
	if all := s.Nodes(); len(all) > 0 { // an older release created the link, and did not record the time
		return LinkScrub{Began: all[0].Joined}
	}
	return LinkScrub{}
}

// ScrubDue reports whether a link should be scrubbed. That is the case if a scrub was requested, if the interval
// has passed, or if the last scrub should be repeated because the copies that it could not read are back or were
// given up. A scrub is also due if the last one is dated at least one interval in the future, so that a wrong clock
// cannot postpone scrubbing for long.
func (s *Layout) ScrubDue(id placement.LinkID, now time.Time) bool {
	x, last := s.Scrub(), s.Scrubbed(id)
	again := last.Partial && !s.ScrubLeavesOut(id) // the copies that the last scrub skipped are available
	again = again || last.Awaited > 0 && len(s.AwaitedBy(id)) == 0
	return (again || x.Asked > last.Asked || x.Every > 0 && now.Sub(last.Began).Abs() >= x.Every) && s.Supports(change.Scrubs)
}

// ScrubLeavesOut reports whether a copy or a place of a link is currently unavailable for scrubbing.
func (s *Layout) ScrubLeavesOut(id placement.LinkID) bool {
	l, x := s.LinkInfo(id), s.Shards(id)
	return l.Whole() != l.Slots || x != nil && slices.ContainsFunc(x.Places, func(p ShardPlace) bool { return !s.Serves(p.At) })
}

// ScrubPaused reports whether the scrub of a link has to wait for the daily window.
func (s *Layout) ScrubPaused(id placement.LinkID, now time.Time) bool {
	x := s.Scrub()
	opened := now.Add(-x.From).Truncate(day).Add(x.From)
	return x.From != x.Until && now.Sub(opened) >= (x.Until-x.From+day)%day && x.Asked <= s.Scrubbed(id).Asked && s.Unchecked(id) == nil
}

// beginScrubs starts the interval until the first scrub of a new placement.
func (n Edit) beginScrubs(g *placement.GMap) {
	if !g.Uniform { // the command may come from petal 0.1, which has no scrubs
		return
	}
	none := &LinkScrub{Asked: n.scrub.Asked, Began: n.Now()}
	for _, id := range n.LinksIn(g.ID) {
		n.scrubs.Set(id, none)
	}
}

// SetScrub changes the settings that the command contains, or requests a scrub.
func (n Edit) setScrub(c *metapb.SetScrub) error {
	x := n.Scrub()
	if c.EveryS != nil {
		x.Every = time.Duration(*c.EveryS) * time.Second
	}
	if c.Rate != nil {
		x.Rate = *c.Rate
	}
	if c.Window != nil {
		x.From, x.Until = time.Duration(c.Window.FromS)*time.Second, time.Duration(c.Window.UntilS)*time.Second
	}
	switch {
	case x.Every != 0 && x.Every < time.Minute || x.Every > 366*day:
		return change.Refuse(change.ErrInvalid, "", "the interval between scrubs must be between a minute and a year",
			"the default is 14d; if you set it to `off`, only `petal cluster scrub now` starts a scrub")
	case x.Rate < 1<<20 || x.Rate > 1<<40:
		return change.Refuse(change.ErrInvalid, "", "the rate of a scrub must be between 1MiB and 1TiB per second", "the default is 64MiB")
	case x.From >= day || x.Until >= day:
		return change.Refuse(change.ErrInvalid, "", "the hours for scrubs must be given as two times of day", "write them like 22:00-06:00")
	}
	if x != n.Scrub() {
		n.Log("scrub.changed", change.About{}, "changed the scrub settings")
	}
	if c.Now {
		x.Asked++
		n.Log("scrub.requested", change.About{}, "requested a scrub of all data")
	}
	n.scrub = x
	return nil
}

// scrubbed replaces the result of a link's last scrub. Its events contain no numbers, so that the reports of
// different links have the same text and are logged only once. Otherwise one bad drive would cause hundreds
// of events.
func (n Edit) scrubbed(c *metapb.Scrubbed) error {
	l, err := n.linkForChange(c.Gmap, c.Position)
	if err != nil {
		return err
	}
	x := linkScrubOf(c, max(n.UnixMs, 1))
	x.Asked = min(x.Asked, n.scrub.Asked)
	n.scrubs.Set(l.ID, x)
	if len(c.Kept) > 0 {
		n.ChangeKept(l.ID, func(k *KeptCopy) {
			k.Checked = k.Checked || slices.ContainsFunc(c.Kept, func(id []byte) bool { return slices.Equal(id, k.Brick[:]) })
		})
	}
	see := "see `petal cluster scrub status`"
	if !n.Supports(change.GroupedCommands) {
		see = change.ScrubHintOf03
	}
	report := func(blocks uint64, code change.EventCode, text string) {
		if blocks > 0 {
			n.LogOnce(code, change.About{}, text+": "+see)
		}
	}
	report(x.Repaired, change.ScrubRepaired, "a scrub has repaired damaged blocks")
	report(x.Unrepaired, change.ScrubRepairFailed, "a scrub has found damaged blocks that it could not repair; other copies of them are good")
	report(x.Differing, change.ScrubFoundDiffering, "a scrub has found copies that differ")
	report(x.Lost-min(x.Lost, x.Awaited), change.ScrubFoundLoss, "a scrub has found blocks of which no good copy is left")
	report(x.Awaited, change.ScrubAwaitsCopy, "a scrub has found damaged blocks; the only good copy may be on a node or drive that is out of service")
	return nil
}

func linkScrubOf(c *metapb.Scrubbed, endedMs int64) *LinkScrub {
	x := &LinkScrub{Asked: c.Asked, Began: conv.Time(c.BeganMs), Ended: conv.Time(endedMs), Bytes: c.Bytes,
		Repaired: c.Repaired, Lost: c.Lost, Differing: c.Differing, Unrepaired: c.Unrepaired, Awaited: c.Awaited, Partial: c.Partial}
	for _, f := range c.Findings[:min(len(c.Findings), MaxFindings)] {
		key := placement.Key{Family: placement.Family(f.Family), Node: placement.Epoch(f.Epoch), Chunk: placement.Chunk(f.Chunk)}
		on := slices.Compact(slices.Sorted(slices.Values(conv.DecodeNodes(f.Nodes))))
		x.Findings = append(x.Findings, Finding{Kind: f.Kind, Key: key, Mask: placement.Mask(f.Mask), Nodes: on})
	}
	return x
}

func (s *Layout) encodeScrubs(p *metapb.State) {
	if x := s.scrub; x != (Scrub{}) {
		p.Scrub = &metapb.Scrub{EveryS: uint32(x.Every / time.Second), Rate: x.Rate, Asked: x.Asked,
			Window: &metapb.ScrubWindow{FromS: uint32(x.From / time.Second), UntilS: uint32(x.Until / time.Second)}}
	}
	for id, x := range s.scrubs.All() {
		c := &metapb.Scrubbed{Gmap: id.GMap, Position: id.Position, Asked: x.Asked, BeganMs: conv.Millis(x.Began),
			EndedMs: conv.Millis(x.Ended), Bytes: x.Bytes,
			Repaired: x.Repaired, Lost: x.Lost, Differing: x.Differing, Unrepaired: x.Unrepaired, Awaited: x.Awaited, Partial: x.Partial}
		for _, f := range x.Findings {
			c.Findings = append(c.Findings, &metapb.ScrubFinding{Kind: f.Kind, Family: uint32(f.Family), Epoch: uint32(f.Node),
				Chunk: uint64(f.Chunk), Mask: uint32(f.Mask), Nodes: conv.EncodeNodes(f.Nodes)})
		}
		p.Scrubbed = append(p.Scrubbed, c)
	}
}

func (n Edit) decodeScrubs(p *metapb.State) error {
	if x := p.Scrub; x != nil {
		n.scrub = Scrub{Every: time.Duration(x.EveryS) * time.Second, Rate: x.Rate, Asked: x.Asked,
			From: time.Duration(x.Window.GetFromS()) * time.Second, Until: time.Duration(x.Window.GetUntilS()) * time.Second}
	}
	for _, c := range p.Scrubbed {
		id := LinkID(c.Gmap, c.Position)
		if n.InitialMembers(id) == nil {
			return fmt.Errorf("meta: there is a scrub record for %s, which does not exist", LinkThing(id))
		}
		n.scrubs.Set(id, linkScrubOf(c, c.EndedMs))
	}
	return nil
}
