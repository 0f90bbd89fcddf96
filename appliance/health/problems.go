package health

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/phrase"
	"petal/placement"
)

// Facts holds what the reporting node knows beyond the cluster state.
type Facts struct {
	Self    placement.NodeID
	Name    string // from the node's configuration; used while the cluster state does not list the node
	Now     time.Time
	Started time.Time     // when the node's process started
	Replace time.Duration // how long a voter may be down before another node gets its vote
	Waiting bool          // the process has never served, because the cluster has not recorded its start

	Cluster  api.Cluster
	Resync   []api.Resync
	Scrub    api.Scrub
	Lost     []api.LostData // the result of Lost for the same state
	Notified []api.Notified
	Bricks   []Brick
	Behind   []JobBehind

	Stored func(placement.Family, placement.Epoch) uint64 // returns the size of an epoch; called only if a brick is filling up

	Silent     []placement.NodeID // nodes that this node does not hear from
	Superseded []string           // nodes that know a newer process with this node's identity
	Removed    []string           // nodes that report that this node is not a member
	NotServed  []string           // a sentence for each disk or target that could not be exported
	Unoffered  []string           // targets whose chosen nodes or portal groups no longer exist

	KeysExposed   bool   // the node's drive holds its keys in clear
	Certificate   error  // why admin.certificate is not valid
	ReloadRefused string // why the last reload was refused
	ConfigIgnored string // why a part of petal.toml has no effect

	Surroundings Surroundings
	SharedNames  []SharedName

	Sessions SessionRoom
	Memory   MemoryRoom
}

// Brick is a brick of the reporting node. Sizes are in bytes.
type Brick struct {
	Number           uint32
	Path             string
	Failed           error // nil while the brick works or is being opened
	Available, Total uint64
	Kept             uint64 // the part of Total that is reserved for writes in flight
	ChecksumErrors   uint64 // damaged blocks that were read and are not known to be repaired
	ReadErrors       uint64 // those of them for which the drive returned an error
	StateCopyStale   bool
	Slow             bool  // its drive takes seconds for a write
	WaitsForSpace    bool  // data stays in its journal until space is freed in its file system
	NoSpace          bool  // Failed means only that its file system is too full to open it
	JournalUnmoved   error // why its journal is not where the configuration wants it
	Drives           []Drive
}

// Problems returns the conditions that make the reporting node's status degraded. The other conditions come from
// the function Members and the type Disks.
func Problems(s *meta.State, f Facts) []api.Condition {
	c := newChecker(s, f)
	checkSurroundings(c)
	c.checkMembership()
	c.checkUnreliable()
	c.checkExports()
	c.checkLoss()
	c.checkGaps()
	c.checkAwaited()
	c.checkKept()
	c.checkSpace()
	c.checkBricks()
	c.checkEncryption()
	c.checkKeys()
	c.checkSnapshots()
	checkTrash(c)
	checkLocks(c)
	c.checkDrains()
	c.checkVotes()
	c.checkResync()
	c.checkJobs()
	c.checkJobsBehind()
	c.checkReplications()
	checkBackups(c)
	checkPolicies(c)
	checkRestores(c)
	checkSenders(c)
	c.checkScrub()
	c.checkConfig()
	c.checkInitiators()
	c.checkSessions()
	c.checkMemory()
	return c.found
}

// Own returns the subset of Problems that only the reporting node can know. Their messages name the node, so that
// another node can show them.
func Own(s *meta.State, f Facts) []api.Condition {
	c := newChecker(s, f)
	checkSurroundings(c)
	c.checkMembership()
	c.checkExports()
	c.checkBricks()
	c.checkKeys()
	c.checkResync()
	c.checkJobsBehind()
	c.checkConfig()
	c.checkInitiators()
	c.checkSessions()
	c.checkMemory()
	own := slices.DeleteFunc(c.found, func(x api.Condition) bool { return x.Subject != c.self && x.Subject.Node != c.self.Name })
	for i := range own {
		own[i].Message = "node " + c.self.Name + ": " + own[i].Message
	}
	return own
}

// BesideQuorum adapts the result of Own at another node for a reader whose own node has a quorum. The cluster works then,
// and a recovery on that node would create a second one.
func BesideQuorum(own []api.Condition) {
	for i, x := range own {
		if x.Code == string(NoQuorum) {
			own[i].Message = "node " + x.Subject.Name + " is not in contact with a majority of the voters; the cluster continues without it"
			own[i].Fixes = slices.DeleteFunc(x.Fixes, func(f api.Fix) bool { return f.LosesData })
		}
	}
}

type checker struct {
	Facts
	s     *meta.State
	self  api.Subject
	found []api.Condition
}

func newChecker(s *meta.State, f Facts) *checker {
	c := &checker{s: s, Facts: f, self: subjectOf(s, change.AboutNode(f.Self))}
	if s.Node(f.Self) == nil && f.Name != "" {
		c.self.Name = f.Name
	}
	return c
}

func (c *checker) add(code Code, subject api.Subject, message string, fixes ...api.Fix) {
	c.found = append(c.found, code.of(subject, message, fixes...))
}

func (c *checker) checkMembership() {
	leave := fixOn(c.self.Name, "stop this node; to let it join again, first empty its directory and its bricks", "systemctl stop petal")
	cause, remedy := c.Surroundings.cause(c.self.Name)
	explained := cause != "" && len(c.Removed) == 0
	if explained && !c.Cluster.Quorum && len(c.s.Nodes()) > 1 && c.Surroundings.Unsaved == nil {
		c.add(NoQuorum, c.self, "this node takes no part in the cluster, because "+cause, remedy)
	} else if !explained && !c.Cluster.Quorum {
		message, fixes := "no quorum: this node cannot reach a majority of the voters, which are "+voterAddresses(c.s), c.quorumFixes()
		if poweringOff(c.s) && len(c.Silent) > 0 {
			message, fixes = awaitPowerOn(c.s, c.Silent)
		} else if t := c.s.Unreliability(c.Self); t != nil { // the other nodes are probably well
			fixes = advice(t.Advice)
		}
		if len(c.Removed) > 0 { // the cluster continues without this node, so a recovery here would create a second cluster
			fixes = []api.Fix{fixOn(c.self.Name, "this node is not a member, so "+leave.Description, leave.Command)}
		}
		c.add(NoQuorum, c.self, message, fixes...)
	}
	if cutOff := phrase.And(c.Cluster.CutOff); cutOff != "" {
		c.add(nodeCutOff, c.self, fmt.Sprintf("this node cannot reach %s, although another node can: "+
			"this node has closed its portals, so that hosts use other nodes", cutOff),
			fix("repair the network between this node and "+cutOff, ""))
	}
	if c.Cluster.Lease {
		return
	}
	if explained {
		c.add(NoLease, c.self, "this node serves no disks, because "+cause, remedy)
	} else if len(c.s.Nodes()) == 1 {
		c.add(NoLease, c.self, "this node serves no disks, because its drive responds too slowly",
			look("check what else uses the drive, and read the kernel's log", "journalctl --dmesg"))
	} else if c.s.SetAside(c.Self) {
		c.add(NoLease, c.self, "this node serves no disks while it is set aside", advice(c.s.Unreliability(c.Self).Advice)...)
	} else {
		next := fix("restore the quorum", "")
		if t := c.s.Unreliability(c.Self); t != nil {
			next = FixOfHint(t.Advice)
		} else if c.Cluster.Quorum {
			next = restartNode(c.self.Name, "if this lasts")
		}
		c.add(NoLease, c.self, "this node serves no disks until a majority of the voters confirms that it is in service", next)
	}
	if len(c.Superseded) > 0 {
		c.add(NodeDuplicate, c.self, "another process runs with this node's identity, according to "+phrase.And(c.Superseded)+
			", or this machine was reverted to a snapshot",
			fixOn(c.self.Name, "stop this process, and start it again only if no other machine runs with this node's directory", "systemctl stop petal"))
	}
	if len(c.Removed) > 0 {
		c.add(nodeRemoved, c.self, "this node was removed from the cluster, according to "+phrase.And(c.Removed), leave)
	}
}

// checkUnreliable reports the nodes that delay hosts, which they do at every node.
func (c *checker) checkUnreliable() {
	for _, node := range c.s.Nodes() {
		if c.s.Unreliable(node.ID) && !c.s.SetAside(node.ID) {
			c.found = append(c.found, troubleCondition(c.s, c.s.Unreliability(node.ID)))
		}
	}
}

func (c *checker) checkExports() {
	for _, message := range c.NotServed {
		c.add(notServed, c.self, message, look("the node tries again by itself; if that does not help, read its log", "journalctl --unit petal"),
			restartNode(c.self.Name, "after you have restored a file of the node"))
	}
	for _, name := range c.Unoffered {
		c.add(targetNotOffered, subjectOf(c.s, change.AboutName("target", name)), fmt.Sprintf("no portal offers target %q, so no host can reach it", name),
			look("see which nodes and portal groups are selected for the target, and select others", "petal target offer "+name),
			fix("or offer it at all portals", "petal target offer "+name+" --at-nodes all --portal-groups all"))
	}
}

func (c *checker) checkLoss() {
	var lost, doubtful []string
	for _, d := range c.s.Disks() {
		if d.LastWrites {
			doubtful = append(doubtful, d.Name)
		} else if !d.LostSince.IsZero() {
			lost = append(lost, d.Name)
		}
	}
	var parts []string
	next := "see how to check that"
	if len(doubtful) > 0 {
		parts = append(parts, "the last writes to "+phrase.Named("disk", doubtful)+" before the loss of a journal or of most nodes may be missing")
	}
	if len(lost) > 0 {
		parts = slices.Insert(parts, 0, "data of "+phrase.Named("disk", lost)+" is permanently lost: hosts read zeros or older data in its place")
		next = "see how much is lost, and restore it from a backup"
	}
	if len(parts) > 0 {
		c.add(dataLost, wholeCluster, strings.Join(parts, "; "), look(next, "petal disk show "+append(lost, doubtful...)[0]))
	}
}

func (c *checker) checkSpace() {
	toSpread := sync.OnceValue(func() []*disks.Disk { return c.s.DisksToSpread(c.Now) })
	for _, node := range c.s.Nodes() {
		for _, b := range node.AllBricks() {
			if b.Full > 0 {
				name := brickName(node, b.Number) + classNote(c.s, node.ID, b.Number)
				c.add(brickFilling, brickSubject(c.s, node, b.Number), fmt.Sprintf("%s is more than %d%% full: when it is full, writes that need "+
					"new space will fail on all disks with data there (%s)", name, b.Full, c.s.DisksOn(c.s.PartsOn(node.ID, b.Number))),
					append(spreadDisks(c.s, toSpread(), b), freeSpace(c.s, node.ID, b.Number), largerDrive(node.Name, b.Path))...)
			}
		}
	}
}

// checkBricks checks the bricks of the reporting node.
func (c *checker) checkBricks() {
	for _, b := range c.Bricks {
		if node := c.s.Node(c.Self); node != nil { // look up the number by path, because a brick that could not be opened does not know its number
			if known, ok := node.BrickAt(b.Path); ok {
				b.Number = known.Number
			}
		}
		subject := subjectOf(c.s, change.AboutBrick(c.Self, b.Number, b.Path))
		if errors.Is(b.Failed, layout.ErrDriveLocked) {
			c.found = append(c.found, lockedBrick(subject))
		} else if b.NoSpace {
			c.add(BrickFailed, subject, fmt.Sprintf("brick %s cannot be opened, because its file system is full: %v", b.named(), b.Failed),
				makeRoomToOpen(c.self.Name, b.Path))
		} else if b.Failed != nil {
			fixes := brickFixes(c.s, subject)
			hint := phrase.HintOf(b.Failed)
			if errors.Is(b.Failed, change.ErrNotFound) { // the refusal's own hint has a command that omits --accept-loss; brickFixes has the right one
				hint = "mount the drive that holds the data, or correct the path in the configuration"
			}
			if hint != "" && !onlyJournalFailed(c.s, placement.Brick{Server: c.Self, Number: b.Number}) { // for a journal, brickFixes says it all
				fixes = slices.Insert(fixes, 0, fix(hint, ""))
			}
			c.add(BrickFailed, subject, fmt.Sprintf("brick %s has failed and serves nothing: %v", b.named(), b.Failed), fixes...)
		} else if b.Slow {
			c.add(brickSlow, subject,
				fmt.Sprintf("writes to the drive of brick %s take seconds, which delays I/O to data that the brick still serves", b.named()),
				fix("check the drive in the kernel's log; if several drives are slow, reduce the load", ""), fasterDrive(c.self.Name, b.Path))
		}
		if b.Failed == nil {
			checkDrives(c, &b, subject)
		}
		if b.Failed == nil && b.JournalUnmoved != nil {
			c.add(configIgnored, subject, b.JournalUnmoved.Error(),
				restartNode(c.self.Name, "after you have mounted that drive, made room on it without deleting a journal, or corrected journal_path"))
		}
		if b.ChecksumErrors > 0 {
			c.add(brickChecksums, subject, fmt.Sprintf("brick %s has returned %s since the node started", b.named(), b.badReads()),
				fix("run a scrub, which repairs the damage and finds what is lost; if the errors return, replace the drive", "petal cluster scrub now"))
		}
		if b.WaitsForSpace {
			c.add(brickFull, subject, fmt.Sprintf("the file system of brick %s is full: data stays in the journal, and writes stop when that fills", b.Path),
				fix("delete files of other programs from that file system", ""), largerDrive(c.self.Name, b.Path))
		} else if b.Total > 0 && b.Available < b.Kept+(b.Total-b.Kept)/50 {
			c.add(brickFull, subject, fmt.Sprintf("brick %s%s is full: writes that need new space fail, including overwrites of data in snapshots",
				b.Path, classNote(c.s, c.Self, b.Number)), freeSpace(c.s, c.Self, b.Number), largerDrive(c.self.Name, b.Path))
		}
		if b.StateCopyStale {
			c.add(brickStateCopy, subject, fmt.Sprintf("brick %s has no room for its copy of the cluster state, which a recovery would need", b.Path),
				fix("free some space on its file system", ""), largerDrive(c.self.Name, b.Path))
		}
	}
}

// checkResync reports what keeps this node from catching up.
func (c *checker) checkResync() {
	var lost uint64
	for _, r := range c.Resync {
		lost += r.Unrecoverable
	}
	if lost > 0 {
		c.add(blocksLost, c.self, fmt.Sprintf("this node lacks %s of data, and no other node has a copy: "+
			"hosts get an I/O error when they read that data", phrase.Size(lost)),
			lossFixes(c.s, c.Lost, "")...)
	}
	if i := slices.IndexFunc(c.Resync, func(r api.Resync) bool { return r.Full }); i >= 0 {
		brick := brickOfLink(c.s, c.Self, c.Resync[i].Link)
		c.add(resyncLacksSpace, c.self, "this node cannot catch up, because its brick"+classNote(c.s, c.Self, brick)+" is full", freeSpace(c.s, c.Self, brick))
	}
}

// brickOfLink returns the number of the brick on which a node has its copy of the named link, or 0 if it has no copy.
func brickOfLink(s *meta.State, node placement.NodeID, link string) uint32 {
	for _, id := range s.LinksOf(node) {
		if id.String() != link {
			continue
		}
		for _, at := range s.LinkBricks(id) {
			if at.Server == node {
				return at.Number
			}
		}
	}
	return 0
}

func (c *checker) checkScrub() {
	damage := func(code Code, kind string, bytes uint64, format string, fixes ...api.Fix) {
		if bytes == 0 {
			return
		}
		where := phrase.Size(bytes)
		if i := slices.IndexFunc(c.Scrub.Findings, func(f api.Finding) bool { return f.Kind == kind }); i >= 0 {
			where += fmt.Sprintf(", first in %s at LBA %d", c.Scrub.Findings[i].Disk, c.Scrub.Findings[i].LBA)
			if disk, _, _ := strings.Cut(c.Scrub.Findings[i].Disk, "@"); disks.IsEntryName(disk) && removable(c.s, disk) {
				fixes = append(fixes, lossyFix(disk+" is in the trash, where no host reads it; if nobody needs it, delete it", "petal disk trash empty "+disk))
			}
		}
		c.add(code, wholeCluster, fmt.Sprintf(format, where), append([]api.Fix{look("list the blocks", "petal cluster scrub status")}, fixes...)...)
	}
	const again, scrub = ", then scrub again", "petal cluster scrub now"
	damage(scrubDataLost, "lost", c.Scrub.Lost-min(c.Scrub.Lost, c.Scrub.Awaited),
		"a scrub has found data without a good copy (%s): hosts get an I/O error when they read it", lossFixes(c.s, c.Lost, scrub)...)
	damage(scrubCopiesDiffer, "differing", c.Scrub.Differing, "a scrub has found copies that differ (%s): hosts may read either version",
		fix("write the correct data from a host"+again, scrub))
	damage(scrubRepairFailed, "unmended", c.Scrub.Unmended, "a scrub could not repair a damaged copy or a missing shard (%s): hosts can still read that data",
		fix("let rebuilds finish and make room on full bricks"+again, scrub),
		fix("if the damage remains and a brick reports checksum errors, replace the drive of that brick", ""))
	if c.Scrub.Overdue > 0 {
		share := max(1, 100*c.Scrub.Overdue/c.Scrub.Links)
		c.add(scrubOverdue, wholeCluster, fmt.Sprintf("the scrub is overdue for about %d%% of the data: damage may go unnoticed", share),
			speedUps["scrub"], fix("or start a scrub now", "petal cluster scrub now"))
	}
}

func (c *checker) checkConfig() {
	const reload = "systemctl reload petal"
	if err := c.Certificate; err != nil {
		c.add(certificateInvalid, c.self, fmt.Sprintf("the dashboard's certificate (admin.certificate) is not valid: %v", err),
			fixOn(c.self.Name, phrase.HintOf(err)+", then reload", reload))
	}
	if c.ReloadRefused != "" {
		c.add(reloadRefused, c.self, "the last reload was refused, and the node still uses its earlier configuration: "+c.ReloadRefused,
			fixOn(c.self.Name, "correct the mistake, then reload", reload))
	}
	if c.ConfigIgnored != "" {
		c.add(configIgnored, c.self, c.ConfigIgnored, fixOn(c.self.Name, "correct petal.toml, then reload", reload))
	}
	for _, n := range c.Notified {
		if n.Error != "" {
			c.add(notifyFailing, subjectOf(c.s, change.AboutName("receiver", n.Receiver)), "notifications by "+n.Receiver+" are not delivered: "+n.Error,
				fix("the nodes retry by themselves; you can also send a test message now", "petal cluster notify test"))
		}
	}
}
