package health

import (
	"fmt"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/phrase"
	"petal/placement"
)

// checkDrains reports the drains of nodes and bricks that cannot finish.
func (c *checker) checkDrains() {
	addNode := newNode("start a node that is down, or add a node")
	for _, node := range c.s.Nodes() {
		for _, b := range node.AllBricks() {
			if !b.Draining || node.Draining || len(c.s.PartsOn(node.ID, b.Number)) == 0 {
				continue
			}
			if why := BrickDrainObstacle(c.s, node, b.Number, c.Now); why != "" {
				c.add(drainBlocked, brickSubject(c.s, node, b.Number), fmt.Sprintf("the drain of brick %s of %s cannot finish: %s", b.Path, node.Name, why),
					addDrive(node.Name), addNode,
					fix("or stop the drain", fmt.Sprintf("petal brick drain %s %d --off", node.Name, b.Number)))
			}
		}
		if !node.Draining || len(c.s.PartsOf(node.ID)) == 0 {
			continue
		}
		if why := DrainObstacle(c.s, node, DestinationsWithout(c.s, node, c.Now)); why != "" {
			c.add(drainBlocked, subjectOf(c.s, meta.AboutNode(node.ID)), fmt.Sprintf("the drain of %s cannot finish: %s", node.Name, why),
				roomFor(c.s, node, addNode), fix("or stop the drain", "petal node drain "+node.Name+" --off"))
		}
	}
}

// roomFor returns the fix for a node whose drain is blocked. If the node is up, the result is the fix that the
// caller has passed. If the node is down, the result is the fix that replaces the node.
func roomFor(s *meta.State, node *meta.Node, add api.Fix) api.Fix {
	if node.Down.IsZero() {
		return add
	}
	return viewBrick(s, placement.Brick{Server: node.ID}).replaceFix()
}

// BrickDrainObstacle returns why the data of a brick has nowhere to go, or "" if it can move.
func BrickDrainObstacle(s *meta.State, node *meta.Node, brick uint32, now time.Time) string {
	takes := func(b meta.Brick) bool {
		return b.Number != brick && node.Takes(&b) && !(meta.Barred(s, b) && node.Brick(brick).Encrypted)
	}
	if slices.ContainsFunc(node.AllBricks(), takes) {
		return ""
	}
	return DrainObstacle(s, node, DestinationsWithout(s, node, now))
}

// DestinationsWithout returns the nodes, other than the given one, that can accept its data.
func DestinationsWithout(s *meta.State, but *meta.Node, now time.Time) []*meta.Node {
	encrypted := needsEncrypted(s, but)
	return slices.DeleteFunc(s.Destinations(now), func(v *meta.Node) bool { return v.ID == but.ID || encrypted && !meta.CanEncrypt(s, v) })
}

// DrainObstacle returns why the given destinations are too few to take a node's data, or "" if there are enough.
func DrainObstacle(s *meta.State, node *meta.Node, destinations []*meta.Node) string {
	var note string
	if needsEncrypted(s, node) {
		note = " (the cluster requires encryption, so only encrypted bricks count; `petal cluster set --encrypted=false` allows any brick)"
	}
	if len(destinations) == 0 {
		return "no other node could take its data" + note
	}
	held := map[uint32]bool{}
	for _, l := range s.PartsOf(node.ID) {
		held[l.GMap] = true
	}
	var widest placement.Scheme
	var disks []string
	needsMore := func(name string, f placement.Family) {
		g := s.GMap(s.Family(f).GMap)
		if !held[g.ID] || g.Scheme.Width() <= len(destinations) {
			return
		}
		if disks = append(disks, name); g.Scheme.Width() > widest.Width() {
			widest = g.Scheme
		}
	}
	advice := ""
	for _, d := range meta.AllDisks(s) {
		before := len(disks)
		needsMore(d.Name, d.Family)
		for _, x := range s.Snapshots(d.ID) {
			if x.Family != d.Family { // the snapshot keeps the disk's earlier scheme
				needsMore(d.Name+"@"+x.Name, x.Family)
			}
		}
		if d.Trash != nil && len(disks) > before {
			advice = fmt.Sprintf(" (%s is in the trash, and `petal trash empty %[1]s` deletes it)", d.Name)
		}
	}
	if len(disks) == 0 {
		return ""
	}
	parts := "copies"
	if widest.Seals() {
		parts = "shards of " + widest.String()
	}
	var left []string
	for _, h := range destinations {
		left = append(left, h.Name)
	}
	return fmt.Sprintf("%s %s %s for the %s, but without %s, only %s %s left", phrase.Named("disk", disks), phrase.Pick(len(disks), "needs", "need"),
		phrase.Count(widest.Width(), "node"), parts, node.Name, phrase.Some(left), phrase.Pick(len(left), "is", "are")) + note + advice
}
