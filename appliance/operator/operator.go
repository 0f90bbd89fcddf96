package operator

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
)

// Site gives an operator access to the machines of a cluster.
type Site interface {
	// Nodes returns the names of the nodes that have been set up, including those that are dead.
	Nodes() []string
	// Run runs one command on the machine of a node.
	Run(node string, words ...string) Result
	// SupplyMachine provides a machine for `petal setup`, and returns its name. replaces names the node that
	// the machine will replace, or is empty for an additional node. If the drives of the replaced node still
	// exist, SupplyMachine reinstalls that node's machine instead of providing a new one.
	SupplyMachine(replaces string) string
	// SupplyDrive puts an empty drive into the machine of a node, and returns its path.
	SupplyDrive(node string) string
	// Address returns the present cluster address of a node.
	Address(node string) string
	Now() time.Duration
	Sleep(time.Duration)
}

// Result is the outcome of a command.
type Result struct {
	Status   int
	Out, Err string
}

// Exit statuses with a special meaning.
const (
	Misuse    = 2   // the command line is not valid
	NoMachine = 255 // the machine cannot be reached, as with ssh
)

// Timeouts specifies how long an operator waits without seeing progress before it takes each kind of action.
type Timeouts struct {
	Poll   time.Duration // the shortest interval between two looks at the status
	Safe   time.Duration // before it runs the next fix that loses no data
	Lossy  time.Duration // before it runs a fix that can lose data
	GiveUp time.Duration // before it reports a dead end
	Marker time.Duration // how long a brick takes to prove that its last write is durable; see run.Inject
}

// Operator repairs a cluster by running the fixes that the status prints.
type Operator struct {
	Site
	Timeouts
	Logf func(format string, args ...any)
	// Before is called before each fix. For a fix that needs a backup, it must overwrite the lost blocks.
	Before func(api.Condition, api.Fix) error

	Codes map[string]bool // the codes of the conditions that it has seen
	Fixes []api.Fix       // the fixes that it has run, in order

	runs     map[string][]view // what the status showed at each run of a fix
	seen     map[string]bool   // the values of view.progress so far
	lost     []api.LostData    // the unreadable ranges in the last report of a node with a quorum
	progress time.Duration     // when the status last showed something new, or a fix succeeded
}

// view combines the reports of all nodes that answer one poll.
type view struct {
	conditions []api.Condition
	answering  []string // the nodes that were asked and have answered, or that are reported to be up
	via        string   // a node for the commands that may run anywhere
	healthy    bool
	progress   string // summarizes the conditions and the remaining work
}

// report has the parts of `petal status --cluster --json` that an operator reads.
type report struct {
	Cluster    api.Cluster
	Nodes      []api.Node
	Disks      []api.Disk
	Conditions []api.Condition
	Moves      api.Moves
	Scrub      api.Scrub
	Lost       []api.LostData
}

// maxFixes limits the number of fixes that one operator runs. Without it, two fixes that undo each other
// would keep a run going forever.
const maxFixes = 100

// Repair runs fixes until the cluster has been healthy for Timeouts.Safe. It returns an error if it reaches a
// dead end, where the cluster is unhealthy and no fix is left to try.
func (o *Operator) Repair() error {
	o.progress, o.seen = o.Now(), map[string]bool{}
	for len(o.Fixes) < maxFixes {
		v := o.look(false)
		if !o.seen[v.progress] {
			o.seen[v.progress], o.progress = true, o.Now()
			o.Logf("status: %s", v.progress)
		}
		waited := o.Now() - o.progress
		c, f, found := o.choose(v, waited)
		switch {
		case v.healthy && waited >= o.Safe:
			return nil
		case found:
			if err := o.apply(v, c, f); err != nil {
				return err
			}
		case waited >= o.GiveUp:
			return fmt.Errorf("dead end: no fix is left, and nothing has changed for %v:\n%s", waited.Round(time.Second), v)
		default:
			o.Sleep(min(max(o.Poll, waited/2), o.Lossy/2))
		}
	}
	return fmt.Errorf("the cluster is not healthy after %d fixes", maxFixes)
}

// look asks the nodes for the status of the cluster. Once a node with a quorum has answered, look skips the
// nodes that this answer lists as up. If all is set, it skips none.
func (o *Operator) look(all bool) (v view) {
	var reports []report
	var current *report
	for _, node := range o.Nodes() {
		if slices.Contains(v.answering, node) && !all {
			continue
		}
		var r report
		result := o.Run(node, "petal", "cluster", "status", "--json")
		if json.Unmarshal([]byte(result.Out), &r) != nil {
			continue
		}
		v.answering, reports = append(v.answering, node), append(reports, r)
		if current != nil || !r.Cluster.Quorum || !r.Cluster.Lease {
			continue
		}
		current, v.via, v.healthy = &r, node, result.Status == 0
		for _, n := range r.Nodes {
			if n.State == api.NodeUp && !n.Silent && !n.Self {
				v.answering = append(v.answering, n.Name)
			}
		}
	}
	for _, r := range reports {
		v.add(r, current != nil && !r.Cluster.Quorum)
	}
	if len(reports) == 0 { // no node answers, and in that case the error message of every petal command advises starting the service
		for _, node := range o.Nodes() {
			v.conditions = append(v.conditions, api.Condition{Code: "unreachable", Subject: api.Subject{Name: node},
				Fixes: []api.Fix{{Command: "systemctl start petal", Node: node}}})
		}
	}
	v.conditions = slices.DeleteFunc(v.conditions, func(c api.Condition) bool { // it reports a command, and ends after a day
		if c.Code == "protection-reduced" {
			o.Codes[c.Code] = true
		}
		return c.Code == "protection-reduced"
	})
	v.progress = strings.Join(v.keys(), ", ")
	if current != nil {
		o.lost = current.Lost
		work := workLeft(current, len(v.conditions) == 0)
		v.healthy = v.healthy && len(v.conditions) == 0 && work == ""
		v.progress += work
	}
	for _, c := range v.conditions {
		o.Codes[c.Code] = true
	}
	return v
}

// add adds the conditions of a report. outvoted is true if the reporting node lacks a quorum while other
// nodes have one. Such a node wrongly believes that the others are down, so add drops its fixes that lose
// data or replace a machine.
func (v *view) add(r report, outvoted bool) {
	all := r.Conditions
	for _, d := range r.Disks {
		all = append(all, d.Health.Conditions...)
	}
	for _, c := range all {
		if outvoted {
			c.Fixes = slices.DeleteFunc(c.Fixes, func(f api.Fix) bool { return f.LosesData || f.Needs == api.NeedsMachine })
		}
		v.conditions = append(v.conditions, c)
	}
}

// workLeft describes the background work of a cluster, or returns "" if there is none. While a failure blocks
// moves, the number of planned moves can go up and down, which would look like progress. The description
// therefore includes that number only if countMoves is set.
func workLeft(r *report, countMoves bool) string {
	links, bytes := 0, uint64(0)
	for _, m := range r.Moves.Moves {
		links += m.Links
	}
	if !countMoves {
		links = min(links, 1)
	}
	for _, c := range r.Moves.Copying {
		bytes += c.Left
	}
	if links == 0 && bytes == 0 && r.Scrub.Asked == 0 {
		return ""
	}
	return fmt.Sprintf("; %d moves, %d bytes to copy, %d links to scrub", links, bytes, r.Scrub.Asked)
}

var percentage = regexp.MustCompile(`^\d+%`)

// keys returns a sorted list of strings that identify the conditions. Each includes the percentage of the
// disk that is affected, if the condition's message has one.
func (v view) keys() []string {
	keys := map[string]bool{}
	for _, c := range v.conditions {
		keys[strings.Join(strings.Fields(c.Code+" "+c.Subject.Node+" "+c.Subject.Name+" "+percentage.FindString(c.Message)), " ")] = true
	}
	return slices.Sorted(maps.Keys(keys))
}

func (v view) String() string {
	lines := []string{v.progress}
	for _, c := range v.conditions {
		if line := "[" + c.Code + "] " + c.String(); !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}
	return strings.Join(lines, "\n")
}

// choose returns the fix to run, given how long the operator has waited without progress. It prefers fixes
// that lose no data. Among those, it prefers the fixes that their condition lists first.
func (o *Operator) choose(v view, waited time.Duration) (condition api.Condition, fix api.Fix, found bool) {
	best := 0
	stopped := slices.ContainsFunc(v.conditions, func(c api.Condition) bool { return c.Code == "no-quorum" }) // hosts cannot restore anything
	for _, c := range v.conditions {
		rank := 0
		for _, f := range c.Fixes {
			if f.Command == "" && f.Needs != api.NeedsBackup || stopped && cleansUp(f) {
				continue
			}
			rank++
			cost, after := 2*rank+min(1, len(f.Needs)), o.Safe
			if f.LosesData || f.Needs == api.NeedsBackup {
				cost, after = cost+maxFixes, o.Lossy
			}
			if cleansUp(f) {
				cost += maxFixes
			}
			alive := slices.Contains(v.answering, replaced(f)) // nobody reinstalls a machine on which petal runs
			if waited >= after && !alive && o.mayRun(v, c, f) && (!found || cost < best) {
				condition, fix, found, best = c, f, true, cost
			}
		}
	}
	return condition, fix, found
}

// cleansUp reports whether a fix deals with data that is already lost. Such a fix is chosen last.
func cleansUp(f api.Fix) bool {
	return f.Needs == api.NeedsBackup || strings.Contains(f.Command, "petal snapshot delete") || clearsLoss(f)
}

// clearsLoss reports whether a fix clears the loss of a disk, or is the step before that.
func clearsLoss(f api.Fix) bool {
	return strings.Contains(f.Command, "--clear-loss") || strings.Contains(f.Command, "--older-copies") || strings.Contains(f.Command, "--away-copies")
}

var replaceFlag = regexp.MustCompile(`--replace (\S+)`)

// replaced returns the name of the node that a fix replaces, or "".
func replaced(f api.Fix) string {
	if match := replaceFlag.FindStringSubmatch(f.Command); match != nil {
		return match[1]
	}
	return ""
}

func keyOf(c api.Condition, f api.Fix) string {
	return f.Node + ": " + cmp.Or(f.Command, f.Needs+" of "+c.Subject.Name)
}

// mayRun reports whether a fix may run. A fix may be repeated only if there has been progress since each of its earlier
// runs. Progress means that a condition which was present at that run has ended, or affects a different share of its
// disk.
func (o *Operator) mayRun(v view, c api.Condition, f api.Fix) bool {
	now := v.keys()
	return !slices.ContainsFunc(o.runs[keyOf(c, f)], func(then view) bool {
		return !slices.ContainsFunc(then.keys(), func(key string) bool { return !slices.Contains(now, key) })
	})
}

// apply supplies what a fix needs, and runs its command. A command may be refused, but it must be valid.
func (o *Operator) apply(v view, c api.Condition, f api.Fix) error {
	o.runs[keyOf(c, f)], o.Fixes = append(o.runs[keyOf(c, f)], v), append(o.Fixes, f)
	if err := o.Before(c, f); err != nil {
		return err
	}
	node, line := cmp.Or(f.Node, v.via), f.Command
	switch f.Needs {
	case api.NeedsMachine:
		var token api.Token
		if r := o.Run(v.via, "petal", "cluster", "token", "--json"); json.Unmarshal([]byte(r.Out), &token) != nil {
			o.Logf("[%s] no token for %s: %s", c.Code, line, r.Err)
			return nil
		}
		node, line = o.SupplyMachine(replaced(f)), line+" "+input+" "+token.Token
	case api.NeedsDrive:
		line = strings.Replace(line, "DRIVE", o.SupplyDrive(node), 1)
	case api.NeedsAddresses:
		var addresses []string
		for _, other := range o.Nodes() {
			if other != node {
				addresses = append(addresses, o.Address(other))
			}
		}
		line = strings.Replace(line, "ADDRESSES", strings.Join(addresses, ","), 1)
	}
	line = strings.Replace(line, "petal cluster accept-loss", "petal cluster accept-loss --yes", 1) // the operator has no terminal
	worked := line == ""
	for list := range strings.SplitSeq(line, "; ") {
		for command := range strings.SplitSeq(list, " && ") {
			if command == "" {
				break
			}
			r := o.Run(node, strings.Fields(command)...)
			o.Logf("[%s] %s$ %.200s: status %d %s", c.Code, node, command, r.Status, strings.TrimSpace(r.Err))
			if r.Status == Misuse {
				return fmt.Errorf("the fix `%s` of %s is not a valid command: %s", f.Command, c.Code, r.Err)
			} else if r.Status != 0 {
				break
			}
			worked = true
		}
	}
	if worked {
		o.progress = o.Now()
	}
	return nil
}
