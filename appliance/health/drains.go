package health

import (
	"fmt"
	"slices"
	"time"

	"petal/cluster/meta"
	"petal/placement"
)

// drainProblems lists the nodes and bricks whose drain can't end.
func drainProblems(s *meta.State) (out []string) {
	for _, srv := range s.Nodes() {
		for _, b := range srv.AllBricks() {
			if !b.Draining || srv.Draining || len(s.PartsOn(srv.ID, b.Number)) == 0 {
				continue
			}
			if why := BrickDrainObstacle(s, srv, b.Number, time.Now()); why != "" {
				out = append(out, fmt.Sprintf("the drain of brick %s of %s can't end: %s; give the node one more disk (`petal brick add`), let another node join, or end the drain (`petal brick drain %s %d --off`)", b.Path, srv.Name, why, srv.Name, b.Number))
			}
		}
		if !srv.Draining || len(s.PartsOf(srv.ID)) == 0 {
			continue
		}
		if why := DrainObstacle(s, srv, HomesWithout(s, srv, time.Now())); why != "" {
			out = append(out, fmt.Sprintf("the drain of %s can't end: %s; let another node join, start one that is down, or end the drain (`petal node drain %s --off`)", srv.Name, why, srv.Name))
		}
	}
	return out
}

// BrickDrainObstacle says why the data of a brick can't be moved anywhere. It is empty if the data can be
// moved.
func BrickDrainObstacle(s *meta.State, srv *meta.Node, brick uint32, now time.Time) string {
	if slices.ContainsFunc(srv.AllBricks(), func(b meta.Brick) bool { return b.Number != brick && srv.Takes(&b) }) {
		return ""
	}
	return DrainObstacle(s, srv, HomesWithout(s, srv, now))
}

// HomesWithout returns the nodes that can take the data of another one.
func HomesWithout(s *meta.State, but *meta.Node, now time.Time) []*meta.Node {
	return slices.DeleteFunc(s.Homes(now), func(v *meta.Node) bool { return v.ID == but.ID })
}

// DrainObstacle lists the disks on a node that need more nodes than are left without it. It is empty if
// there are none.
func DrainObstacle(s *meta.State, srv *meta.Node, homes []*meta.Node) string {
	if len(homes) == 0 {
		return "no other node could take its data"
	}
	held := map[uint32]bool{}
	for _, l := range s.PartsOf(srv.ID) {
		held[l.GMap] = true
	}
	var widest placement.Scheme
	var disks []string
	needsMore := func(name string, f placement.Family) {
		g := s.GMap(s.Family(f).GMap)
		if !held[g.ID] || g.Scheme.Width() <= len(homes) {
			return
		}
		if disks = append(disks, name); g.Scheme.Width() > widest.Width() {
			widest = g.Scheme
		}
	}
	for _, d := range s.Disks() {
		needsMore(d.Name, d.Family)
		for _, x := range s.Snapshots(d.ID) {
			if x.Family != d.Family { // it keeps the scheme that the disk had
				needsMore(d.Name+"@"+x.Name, x.Family)
			}
		}
	}
	if len(disks) == 0 {
		return ""
	}
	what := "disk " + disks[0] + " needs"
	if len(disks) > 1 {
		what = "disks " + listed(disks) + " need"
	}
	parts := "copies"
	if widest.Seals() {
		parts = "shards of " + widest.String()
	}
	return fmt.Sprintf("%s %s for the %s, and without %s there is only %s", what, plural(widest.Width(), "node"), parts, srv.Name, listed(nodeNames(homes)))
}
