package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/phrase"
	"petal/cluster/times"
	"petal/placement"
)

// Members returns the conditions of nodes and bricks that are out of service, in maintenance or being checked. These do not make
// the status of the reporting node degraded. A failed brick of the reporting node does make it degraded, so
// Problems returns that condition instead.
func Members(s *meta.State, f Facts) (out []api.Condition) {
	for _, node := range s.Nodes() {
		if s.SetAside(node.ID) && node.Down.IsZero() { // once it is down, outage returns the condition
			out = append(out, troubleCondition(s, s.Unreliability(node.ID)))
		}
		switch {
		case node.Leaving || node.Incarnation == 0:
		case !node.Down.IsZero():
			view := viewBrick(s, placement.Brick{Server: node.ID})
			c, kept := view.outage(false, false), s.NeededOn(func(b placement.Brick) bool { return b.Server == node.ID })
			if slices.ContainsFunc(kept, s.Away) {
				c.Fixes = append(c.Fixes, view.replaceLossily())
			}
			if node.Draining && len(s.PartsOf(node.ID)) == 0 && len(kept) == 0 {
				c.Fixes = slices.Insert(c.Fixes, 1, fix(node.Name+" is drained and holds no data; if it will not return, remove it",
					"petal node remove "+phrase.ShellWord(node.Name)))
			}
			out = append(out, c)
		case slices.Contains(f.Silent, node.ID) && node.Maintenance:
			out = append(out, NodeInMaintenance.of(subjectOf(s, change.AboutNode(node.ID)), "node "+node.Name+" is in maintenance, and does not answer",
				startAfterWork(node.Name)))
		case slices.Contains(f.Silent, node.ID) && !s.Unreliable(node.ID):
			out = append(out, NodeSilent.of(subjectOf(s, change.AboutNode(node.ID)),
				fmt.Sprintf("%s gets no answer from %s; if the other nodes get none either, "+
					"the cluster will continue without that node", s.NameOf(f.Self), node.Name),
				startNode(node.Name)))
		default:
			if node.Maintenance {
				out = append(out, stillRunning(s, node))
			}
			for _, b := range node.AllBricks() {
				listed := node.ID == f.Self && slices.ContainsFunc(f.Bricks, func(o Brick) bool { return o.Path == b.Path || b.Path == "" })
				if !b.Failed.IsZero() && !listed {
					out = append(out, viewBrick(s, placement.Brick{Server: node.ID, Number: b.Number}).outage(false, false))
				} else if b.Failed.IsZero() && node.Absent(b.Number) {
					subject := brickSubject(s, node, b.Number)
					out = append(out, BrickMissing.of(subject, brickName(node, b.Number)+" is not open",
						append([]api.Fix{look("look for the cause on "+node.Name, "petal status")}, brickFixes(s, subject)...)...))
				}
			}
		}
	}
	return append(out, unchecked(s)...)
}

// memberView is a copy of a link's data on one brick, or a place for its shards.
type memberView struct {
	name      string      // of the node
	node      api.Subject // the node
	down      time.Time   // when the node went down; zero if it is up
	replaced  time.Time   // when other nodes will get its copies if it stays down; zero if it is up or in maintenance
	replace   string      // the command that puts another machine in its place; empty if it is up
	lost      bool        // the node is no longer a member of the cluster
	failed    time.Time   // when the brick failed; zero if it works
	locked    bool        // the brick has failed only because its drive is locked
	noSpace   bool        // the brick has failed only because its file system is full
	brick     api.Subject // set only if the brick has failed, so that views of working bricks are equal
	brickName string      // also set only if the brick has failed
	state     *meta.State // also set only if the brick has failed

	maintenance bool          // the node is in maintenance
	aside       *meta.Trouble // why the node is down, if it was set aside

	inSync  bool
	filling bool // in sync, but blocks are missing
	coming  bool // added to the link, and has never had all data
	blank   bool // has no usable data

	freeSpace api.Fix // the fix that frees space on the brick; set only if the member lacks data and its brick is nearly full
}

// up reports whether the member's node and brick work.
func (m memberView) up() bool { return m.down.IsZero() && m.failed.IsZero() && !m.lost }

// gone reports whether the member's node is down or lost.
func (m memberView) gone() bool { return !m.down.IsZero() || m.lost }

// isComplete reports whether the member's copy has every acknowledged write.
func (m memberView) isComplete() bool { return m.inSync && !m.filling }

func (m memberView) serves() bool { return m.isComplete() && m.up() }

// remains reports whether the member's node is neither the named one nor in maintenance. For an empty name it returns true.
func (m memberView) remains(without string) bool {
	return without == "" || m.name != without && !m.maintenance
}

// withSpaceOf returns the view with its field freeSpace set. Only the member's own node knows for certain that it has no
// room, so the other nodes go by the fullness of the brick b in the cluster state.
func (m memberView) withSpaceOf(s *meta.State, b placement.Brick) memberView {
	if m.up() && !m.isComplete() && s.NearlyFull(b) {
		m.freeSpace = freeSpace(s, b.Server, b.Number)
	}
	return m
}

// viewBrick returns a view in which the fields about the node and the brick are set.
func viewBrick(s *meta.State, b placement.Brick) memberView {
	node := s.Node(b.Server)
	view := memberView{name: s.NameOf(b.Server), node: subjectOf(s, change.AboutNode(b.Server)), lost: node == nil}
	if view.lost {
		return view
	}
	view.maintenance = node.Maintenance
	view.down, view.failed, view.locked = node.Down, node.Brick(b.Number).Failed, isLocked(s, b)
	view.noSpace = lacksOnlySpace(s, b)
	if !node.Down.IsZero() {
		view.replace = layout.ReplaceCommand(node)
	}
	if !node.Down.IsZero() && s.SetAside(node.ID) {
		view.aside = s.Unreliability(node.ID)
	}
	if !node.Down.IsZero() && !node.Maintenance {
		view.replaced = replaced(s, node)
	}
	if !view.failed.IsZero() {
		view.brick, view.brickName, view.state = brickSubject(s, node, b.Number), brickName(node, b.Number), s
	}
	return view
}

// replaced returns when other nodes will get the copies of a node that is down.
func replaced(s *meta.State, node *layout.Node) time.Time {
	return node.Down.Add(times.Default().Replace * time.Duration(cmp.Or(s.TimesPermille(), 1000)) / 1000)
}

// outage returns the condition of a member whose node is down or whose brick has failed. The parameter source is
// true if other members have the same data. The parameter spare is true if another node could store a copy of
// that data.
func (m memberView) outage(source, spare bool) api.Condition {
	if m.down.IsZero() && m.locked {
		return lockedBrick(m.brick)
	}
	if m.noSpace {
		return BrickFailed.of(m.brick, m.brickName+" cannot be opened, because its file system is full", brickFixes(m.state, m.brick)...)
	}
	if m.down.IsZero() {
		return BrickFailed.of(m.brick, m.brickName+" failed at "+localTime(m.failed)+": the node is up, but does not serve the data on that brick",
			brickFixes(m.state, m.brick)...)
	}
	c := NodeDown.of(m.node, fmt.Sprintf("node %s is down or unreachable (since %s)", m.name, localTime(m.down)), startNode(m.name), m.replaceFix())
	if m.aside != nil {
		c = NodeSetAside.of(m.node, m.aside.Text, advice(m.aside.Advice)...)
	}
	switch {
	case m.replaced.IsZero() && m.aside != nil:
	case m.replaced.IsZero():
		c = NodeInMaintenance.of(m.node, fmt.Sprintf("node %s is down for maintenance (since %s)", m.name, localTime(m.down)),
			startAfterWork(m.name), fix("if "+m.name+" will not return, end its maintenance, so that petal treats it as failed",
				"petal node maintenance "+m.name+" off"))
	case source && spare:
		c.Fixes = append(c.Fixes, fix("or wait: if "+m.name+" is still down at "+localTime(m.replaced)+", other nodes will rebuild its copies", ""))
	}
	return c
}

// replaceFix returns the fix that puts another machine in the place of a member's node, which is down.
func (m memberView) replaceFix() api.Fix {
	return api.Fix{Command: m.replace, Needs: api.NeedsMachine, Replaces: m.name, Description: "if " + m.name + " or its system drive is lost, " +
		"replace it with a new or reinstalled machine, and attach any remaining drives of " + m.name + " there" + OnNewMachine}
}

// replaceLossily is replaceFix for a machine that lacks a drive with a copy of lost data. The node's other drives can still repair their parts.
func (m memberView) replaceLossily() api.Fix {
	x := m.replaceFix()
	x.Description = "if drives of " + m.name + " are lost too, replace it with the remaining ones, and give up only the copies on the others" + OnNewMachine
	x.Command, x.LosesData = x.Command+" --accept-loss", true
	return x
}

func startNode(name string) api.Fix {
	return fixOn(name, fmt.Sprintf("check the machine and the network of %s, and start petal there", name), "systemctl start petal")
}

// restartNode returns the fix that restarts a node. The parameter when is the beginning of the fix's description.
func restartNode(name, when string) api.Fix {
	return fixOn(name, when+", restart "+name, "systemctl restart petal")
}

func brickSubject(s *meta.State, node *layout.Node, number uint32) api.Subject {
	return subjectOf(s, change.AboutBrick(node.ID, number, node.Brick(number).Path))
}

// brickName names a brick in a sentence. The path is left out if the node has only one brick.
func brickName(node *layout.Node, number uint32) string {
	if len(node.AllBricks()) == 1 {
		return "the brick of " + node.Name
	}
	return fmt.Sprintf("brick %s of %s", node.Brick(number).Path, node.Name)
}

func localTime(t time.Time) string { return t.Local().Format(time.DateTime) }
