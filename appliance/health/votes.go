package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/phrase"
	"petal/placement"
)

type voteView struct {
	name        string
	down        bool
	maintenance bool
	aside       bool // it votes, but cannot be relied on
}

func (v voteView) votes() bool { return !v.down || v.aside }

// viewVotes returns the voters. A node that runs alone has none, because it needs no agreement.
func viewVotes(s *meta.State) []voteView { return viewVotesOf(s, s.Conf().Voters) }

func viewVotesOf(s *meta.State, voters []placement.NodeID) []voteView {
	if len(s.Nodes()) < 2 {
		return nil
	}
	var out []voteView
	for _, id := range voters {
		node := s.Node(id)
		out = append(out, voteView{s.NameOf(id), node == nil || !node.Down.IsZero(), node != nil && node.Maintenance, s.SetAside(id)})
	}
	return out
}

// pivotal returns the voters that are up, if they form the smallest possible majority. Otherwise it returns
// nil. The loss of any one of these voters stops all disks, however many copies exist, because no node gets a
// lease without a majority.
func pivotal(votes []voteView) []string {
	var up []string
	for _, v := range votes {
		if !v.down {
			up = append(up, v.name)
		}
	}
	if len(up) != len(votes)/2+1 {
		return nil
	}
	return up
}

// stopsWithout reports whether the voters have a majority at present, but would have none without the named node and those that
// are in maintenance or set aside.
func stopsWithout(votes []voteView, name string) bool {
	up, left := 0, 0
	for _, v := range votes {
		if !v.votes() {
			continue
		}
		if up++; v.name != name && !v.maintenance && !v.aside {
			left++
		}
	}
	return up > len(votes)/2 && left <= len(votes)/2
}

// needed returns the voters that vote at present, and for which stopsWithout is true.
func needed(votes []voteView) (names []string) {
	for _, v := range votes {
		if v.votes() && stopsWithout(votes, v.name) {
			names = append(names, v.name)
		}
	}
	return names
}

// withVotes adds a risk for each voter whose failure would leave the cluster without a majority.
func withVotes(risks []api.Risk, votes []voteView) []api.Risk {
	for _, name := range needed(votes) {
		i := slices.IndexFunc(risks, func(r api.Risk) bool { return r.Node == name })
		if i < 0 {
			i, risks = len(risks), append(risks, api.Risk{Node: name})
		}
		risks[i].Percent, risks[i].Majority = 100, true
	}
	slices.SortFunc(risks, func(a, b api.Risk) int { return cmp.Compare(a.Node, b.Node) })
	return risks
}

// checkVotes adds a condition if the failure of one more node would leave the cluster without a majority.
func (c *checker) checkVotes() {
	if len(c.s.Nodes()) == 2 {
		c.add(noWitness, wholeCluster, "the cluster has two nodes and no witness: the loss of "+phrase.Or(c.Cluster.Voters)+" stops both",
			newNode("add a third node"), look("or add a witness, which needs no drives", "petal node witness --token TOKEN"))
	} else if c.Cluster.Quorum {
		c.found = append(c.found, voteRisk(viewVotes(c.s), c.Replace, spareVoters(c.s))...)
	}
}

// quorumFixes returns the ways to regain a quorum. The last resort is a recovery, which keeps the nodes that the
// reporting node can still reach. On each of those nodes, quorumFixes picks the same node to run the recovery, so
// that all of them give the same advice. It prefers a voter, because a voter's log is the most likely to be
// complete.
func (c *checker) quorumFixes() (fixes []api.Fix) {
	var voters, others, lost []string
	replaceable := true
	for _, node := range c.s.Nodes() {
		silent := slices.Contains(c.Silent, node.ID)
		replaceable = replaceable && (silent || change.Replacements.In(node.Release))
		switch {
		case silent:
			fixes, lost = append(fixes, startNode(node.Name)), append(lost, node.Name)
		case c.s.Conf().Voter(node.ID):
			voters = append(voters, node.Name)
		default:
			others = append(others, node.Name)
		}
	}
	left := append(voters, others...)
	if len(left) == 0 { // the node has not received the cluster state yet
		leave := fixOn(c.self.Name, "if the voters are permanently lost, stop this node before you recover the cluster on another node; "+
			"it has no cluster state, and can join again afterwards", "systemctl stop petal")
		leave.LosesData = true // it is a step of the recovery
		return []api.Fix{fix("start the voters that are down, or repair the network to them", ""), leave}
	}
	fixes = append(fixes, api.Fix{Description: "if the addresses of other nodes have changed, give the new ones to " + c.self.Name,
		Command: "petal node config peers ADDRESSES && systemctl restart petal", Node: c.self.Name, Needs: api.NeedsAddresses})
	if len(voters) > len(c.s.Conf().Voters)/2 { // a majority is reachable, so an election is about to restore the quorum
		return fixes
	}
	if c.Waiting && c.Now.Sub(c.Started).Abs() < c.Replace { // a recovery would give up nodes that only take longer to boot
		return append(fixes, fix("after a power failure, wait for the other nodes; if they can never start again, see no-quorum in troubleshooting.md", ""))
	}
	command := "petal cluster recover --accept-loss"
	if len(left) > 1 {
		command += " --keep-nodes " + strings.Join(left[1:], ",")
	}
	if replaceable && len(lost) > 0 { // their drives may have survived
		command += " --replace " + strings.Join(lost, ",")
	}
	return append(fixes, api.Fix{Description: "if the nodes that do not answer are permanently lost, and not merely off, recover the cluster on " +
		left[0] + " (without --accept-loss, the command first shows what would be lost)",
		Command: "systemctl stop petal; " + command + "; systemctl start petal", Node: left[0], LosesData: true})
}

// voteRisk returns a condition if one more failure would leave the cluster without a majority. The parameter
// replace is how long a voter may be down before it loses its vote. The parameter spare is true if another node
// could get that vote.
func voteRisk(votes []voteView, replace time.Duration, spare bool) []api.Condition {
	up := pivotal(votes)
	if len(up) == 0 {
		return nil
	}
	if len(votes) == 1 {
		return []api.Condition{quorumAtRisk.of(wholeCluster, "only "+up[0]+" is a voter: its loss would stop the whole cluster",
			look("start the nodes that have joined; they become voters when they have received the cluster state", "systemctl start petal"))}
	}
	c := quorumAtRisk.of(wholeCluster,
		fmt.Sprintf("only %d of the %d voters are up: the loss of %s would stop the whole cluster", len(up), len(votes), phrase.Or(up)))
	for _, v := range votes {
		if v.aside {
			c.Fixes = append(c.Fixes, fix("repair the fault for which "+v.name+" is set aside", ""))
		} else if v.down && v.maintenance {
			c.Fixes = append(c.Fixes, startAfterWork(v.name))
		} else if v.down {
			c.Fixes = append(c.Fixes, startNode(v.name))
		}
	}
	if spare {
		c.Fixes = append(c.Fixes, fix(fmt.Sprintf("or wait: when a voter has been down for %v, another node takes over its vote", replace), ""))
	}
	return []api.Condition{c}
}

// spareVoters reports whether there are nodes that are up and have no vote.
func spareVoters(s *meta.State) bool {
	conf := s.Conf()
	return slices.ContainsFunc(s.Nodes(), func(v *layout.Node) bool {
		return !conf.Voter(v.ID) && v.Down.IsZero() && v.Incarnation > 0 && !v.Leaving
	})
}

// voterAddresses lists the voters with the addresses at which other nodes try to reach them.
func voterAddresses(s *meta.State) string {
	var out []string
	for _, id := range s.Conf().Voters {
		text := s.NameOf(id)
		if node := s.Node(id); node != nil && len(node.Addresses) > 0 {
			text += " (" + strings.Join(node.Addresses, ", ") + ")"
		}
		out = append(out, text)
	}
	return strings.Join(out, ", ")
}

// NeededVoters returns the nodes that the cluster cannot lose without losing its majority. During a change of voters, it
// also needs a majority of the outgoing ones.
func NeededVoters(s *meta.State) []string {
	return union(needed(viewVotes(s)), needed(viewVotesOf(s, s.Conf().Outgoing)))
}
