package admin

import (
	"cmp"
	"context"
	"fmt"
	"math/bits"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// scrubs starts, configures and reports scrubs.
type scrubs struct{ *core }

func (a scrubs) Scrub(context.Context) (api.Scrub, error) {
	return describeScrub(a.node.State(), a.process.Started, time.Now()), nil
}

func (a scrubs) ScrubNow(ctx context.Context) (api.Scrub, error) {
	return a.setScrub(ctx, &metapb.SetScrub{Now: true})
}

func (a scrubs) ChangeScrub(ctx context.Context, c api.ScrubChange) (api.Scrub, error) {
	set := &metapb.SetScrub{EveryS: c.Every, Rate: c.Rate}
	if c.Between != nil {
		window, err := parseWindow(*c.Between)
		if err != nil {
			return api.Scrub{}, err
		}
		set.Window = &metapb.ScrubWindow{FromS: window[0], UntilS: window[1]}
	}
	return a.setScrub(ctx, set)
}

func (a scrubs) setScrub(ctx context.Context, c *metapb.SetScrub) (api.Scrub, error) {
	if err := a.publish(ctx, a.node.Submit(ctx, c)); err != nil {
		return api.Scrub{}, err
	}
	return a.Scrub(ctx)
}

// The daily window for scrubs is written as two times of day, or as wholeDay.
const (
	timeOfDay = "15:04"
	wholeDay  = "always"
)

func parseWindow(text string) (*[2]uint32, error) {
	if text == wholeDay {
		return &[2]uint32{}, nil
	}
	first, second, _ := strings.Cut(strings.Replace(text, "-24:00", "-00:00", 1), "-")
	from, err1 := time.Parse(timeOfDay, first)
	until, err2 := time.Parse(timeOfDay, second)
	if err1 != nil || err2 != nil || from.Equal(until) {
		return nil, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("%q is not a valid time window", text),
			Advice: "write two different times in UTC, such as 22:00-06:00, or " + wholeDay}
	}
	seconds := func(t time.Time) uint32 { return uint32(t.Hour()*3600 + t.Minute()*60) }
	return &[2]uint32{seconds(from), seconds(until)}, nil
}

// describeScrub summarizes the scrubs of all links. A link that was never scrubbed counts as overdue only
// after this node has run for one scrub interval. Otherwise all links would be overdue right after an upgrade
// from a version without scrubs.
func describeScrub(s *meta.State, started, now time.Time) api.Scrub {
	x := s.Scrub()
	out := api.Scrub{Every: uint32(x.Every / time.Second), Rate: x.Rate, Between: wholeDay}
	if x.From != x.Until {
		out.Between = time.Time{}.Add(x.From).Format(timeOfDay) + "-" + time.Time{}.Add(x.Until).Format(timeOfDay)
	}
	count := func(n *int, such bool) {
		if such {
			*n++
		}
	}
	var findings []layout.Finding
	for _, id := range s.Links() {
		last := s.Scrubbed(id)
		ever := !last.Ended.IsZero()
		out.Links++
		count(&out.Scrubbed, ever)
		count(&out.Partial, last.Partial)
		if s.ScrubDue(id, now) {
			out.Due++
			count(&out.Asked, last.Asked < x.Asked)
			count(&out.Paused, s.ScrubPaused(id, now))
			count(&out.Unserved, !s.Serves(s.LinkBricks(id)[s.Link(id).Head]))
			count(&out.Overdue, x.Every > 0 && now.Sub(last.Began) > 2*x.Every && (ever || now.Sub(started) > x.Every))
		}
		if ever && (out.Oldest == nil || last.Began.Before(*out.Oldest)) {
			out.Oldest = &last.Began
		}
		out.Read += last.Bytes
		out.Mended += last.Repaired * placement.BlockSize
		out.Lost += last.Lost * placement.BlockSize
		if len(s.AwaitedForRepair(id)) > 0 {
			out.Awaited += last.Awaited * placement.BlockSize
		}
		out.Differing += last.Differing * placement.BlockSize
		out.Unmended += last.Unrepaired * placement.BlockSize
		findings = append(findings, last.Findings...)
	}
	if len(findings) > 0 {
		addFindings(&out, s, findings)
	}
	return out
}

// addFindings adds the findings to out, sorted by disk and LBA. If a finding is in data that has been
// deleted, addFindings leaves it out and subtracts its size from the totals in out.
func addFindings(out *api.Scrub, s *meta.State, findings []layout.Finding) {
	readersOf := readers(s)
	for _, f := range findings {
		kind, total := "unmended", &out.Unmended
		switch f.Kind {
		case layout.FoundDiffering:
			kind, total = "differing", &out.Differing
		case layout.FoundLost:
			kind, total = "lost", &out.Lost
		}
		who := readersOf(epoch{f.Family, f.Node})
		if len(who) == 0 {
			*total -= min(*total, uint64(bits.OnesCount16(uint16(f.Mask)))*placement.BlockSize)
			continue
		}
		disk, _, _ := strings.Cut(who[0], "@")
		sectors := placement.BlockSize / s.DiskOrEntry(disk).BlockSize
		x := api.Finding{Kind: kind, Disk: who[0], Also: who[1:], Nodes: []string{}}
		for _, id := range f.Nodes {
			x.Nodes = append(x.Nodes, s.NameOf(id))
		}
		for left := f.Mask; left != 0; {
			first := bits.TrailingZeros16(uint16(left))
			n := bits.TrailingZeros16(^uint16(left >> first))
			x.LBA, x.Blocks = (uint64(f.Chunk)*placement.BlocksPerChunk+uint64(first))*uint64(sectors), n*sectors
			out.Findings, left = append(out.Findings, x), left&^placement.Span(first, n)
		}
	}
	slices.SortStableFunc(out.Findings, func(a, b api.Finding) int { return cmp.Or(cmp.Compare(a.Disk, b.Disk), cmp.Compare(a.LBA, b.LBA)) })
}

// readers returns a function that names the disks and snapshots that can read an epoch's data: first the disk
// or snapshot nearest to the epoch, then all other disks that descend from it. It includes the trash.
func readers(s *meta.State) func(epoch) []string {
	known := map[epoch][]string{}
	return func(of epoch) []string {
		who, seen := known[of]
		f := s.Family(of.family)
		for next := []placement.Epoch{of.epoch}; !seen && f != nil && len(next) > 0; next = next[1:] {
			if d := s.DiskAt(f, next[0]); d != nil {
				who = append(who, d.Name)
			} else if name := snapshotAt(s, f, next[0]); name != "" && len(who) == 0 {
				who = append(who, name)
			}
			for _, child := range slices.Backward(slices.Collect(f.Children(next[0]))) {
				next = append(next, child.ID)
			}
		}
		known[of] = who
		return who
	}
}
