package meta

import (
	"bytes"
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"time"

	"petal/cluster/meta/metapb"
)

// Replication keeps replicas of some disks up to date in another cluster. The work that remains can be
// derived from this record and the existing snapshots, so any node can continue it.
type Replication struct {
	Disks  []ID // their snapshots are taken at the same moment; a disk is in at most one replication
	Names  []string
	To     []string // addresses of the other cluster's nodes
	Token  []byte   // encrypted
	Every  time.Duration
	Keep   int    // snapshots of each disk to keep in the other cluster
	Scheme string // scheme for new replicas; empty for the other cluster's default

	// Class and SealedClass name classes of the other cluster for new replicas. If they are empty, that cluster chooses.
	Class, SealedClass string

	// Unless NextKeep is 0, it replaces Keep when the deadline NextFrom has passed.
	NextKeep int
	NextFrom Deadline
	// Uncounted means that the other cluster has not yet said how many snapshots the replicas hold. Nothing may be sent
	// until it has, because Keep may be lower.
	Uncounted bool

	Replicated
}

// Replicated is the progress of a replication or a backup plan. Sent and Sending each identify a cut, whose
// snapshots must be kept. The snapshots of Sent are the base of the next increment. Those of Sending are needed
// until they have arrived completely.
type Replicated struct {
	Sent     ID // latest cut that has arrived; zero if none
	SentAt   time.Time
	Sending  ID        // cut that is being sent; zero if none
	Failed   string    // error of the last attempt; empty if it succeeded
	Advice   string    // what to do about the error
	Since    time.Time // time of the first of the consecutive failures
	Failures int       // number of consecutive failures
}

const (
	MaxReplications   = 256
	maxReplicateTo    = 16
	maxEncryptedToken = 1024
)

// ReplicationSchedule is the name of the schedule that creates the snapshots for a replication.
const ReplicationSchedule = "replicate"

// Replications returns all replications, sorted by the id of their first disk.
func (s *State) Replications() []*Replication { return s.replications.values() }

// Replication returns the replication that includes a disk, or nil.
func (s *State) Replication(disk ID) *Replication {
	for _, x := range s.replications.all() {
		if slices.Contains(x.Disks, disk) {
			return x
		}
	}
	return nil
}

// Schedule returns the schedule that a replication needs, or nil.
func (x *Replication) Schedule() *Schedule {
	if x.Every == 0 {
		return nil
	}
	return &Schedule{Name: ReplicationSchedule, Disks: x.Disks, Every: x.Every, Keep: Keep{Last: 1}}
}

// Replicates reports whether a replication still needs a snapshot.
func (s *State) Replicates(snap *Snapshot) bool {
	x := s.Replication(snap.Disk)
	return x != nil && x.holds(snap)
}

func (r Replicated) holds(snap *Snapshot) bool { return snap.Cut == r.Sent || snap.Cut == r.Sending }

// IsBeingSent reports whether a replication or a backup plan still needs a snapshot, so that it cannot be deleted.
func IsBeingSent(s *State, snap *Snapshot) bool {
	return s.Replicates(snap) || len(BackupPlansNeeding(s, snap)) > 0
}

var partName = regexp.MustCompile(`\.part-[0-9a-f]{16}$`)

// IsPart reports whether name is the name of a temporary disk that holds a partly received replication
// stream. Such disks cause no events, because they would flood the event log.
func IsPart(name string) bool { return partName.MatchString(name) }

func (n *State) isQuiet(name string) bool { return n.Supports(Replications) && IsPart(name) }

// setReplication creates a replication, and replaces any existing replications of its disks.
func (n *State) setReplication(c *metapb.Replication) error {
	x, err := replicationOf(c)
	if err != nil {
		return err
	}
	if err := x.check(); err != nil {
		return err
	}
	x.NextFrom = Deadline{}
	for _, id := range x.Disks {
		d := n.disks.get(id)
		if d == nil || d.Trash != nil {
			return noDiskWithID(id)
		}
		if d.Replica && x.Every > 0 {
			return refuse(ErrInvalid, diskThing(d.Name), "it is a replica, so petal cannot create snapshots of it",
				"omit --every; petal then forwards the snapshots that the replica receives")
		}
		old := n.Replication(id)
		if old == nil {
			continue
		}
		if other := slices.IndexFunc(old.Disks, func(id ID) bool { return !slices.Contains(x.Disks, id) }); other >= 0 {
			return refuse(ErrInUse, diskThing(d.Name), fmt.Sprintf("it is replicated together with disk %q", n.disks.get(old.Disks[other]).Name),
				"name both disks, or delete that replication first: `petal replicate delete`")
		}
		if slices.Equal(old.To, x.To) && slices.Equal(old.Names, x.Names) {
			x.Sent, x.SentAt, x.Sending = old.Sent, old.SentAt, old.Sending
		}
		if old.NextKeep == x.NextKeep && slices.Equal(old.Disks, x.Disks) { // repeating a request does not restart its delay
			x.NextFrom = old.NextFrom
		}
		n.replications.remove(old.Disks[0])
	}
	if n.replications.len() >= MaxReplications {
		return refuse(ErrInUse, "replications", fmt.Sprintf("the limit of %d is reached", n.replications.len()),
			"delete replications that you no longer need; `petal replicate list` shows them")
	}
	about := AboutDisk(n.disks.get(x.Disks[0]))
	n.event("snapshot.replication-set", about, "set up the replication of disk %s to %s", about.Name, x.To[0])
	if x.NextKeep != 0 && x.NextFrom.IsZero() {
		x.delayNextKeep(n)
	}
	n.replications.set(x.Disks[0], x)
	return nil
}

// delayNextKeep begins the delay after which NextKeep applies, and alerts.
func (x *Replication) delayNextKeep(n *State) {
	x.NextFrom = newDeadline(n, WeakeningDelay)
	about := AboutDisk(n.disks.get(x.Disks[0]))
	n.event(ReplicaRetentionShortened, about,
		"the replication of disk %s will keep %d snapshots instead of %d from %s; to cancel that, set it again with --keep %[3]d",
		about.Name, x.NextKeep, x.Keep, deadlineText(n, x.NextFrom))
}

// ReplicaRetentionShortened alerts when a replication is asked to keep fewer snapshots.
const ReplicaRetentionShortened EventCode = "snapshot.replica-retention-shortened"

// replicationWaits reports whether a replication has an open deadline.
func replicationWaits(s *State) bool {
	return slices.ContainsFunc(s.Replications(), func(x *Replication) bool { return x.NextKeep != 0 })
}

// shortenReplications makes the pending changes whose delay has passed.
func shortenReplications(n *State) {
	for id, old := range n.replications.all() {
		if old.NextKeep != 0 && old.NextFrom.Passed(n, unixMs(n.now)) {
			x, about := *old, AboutDisk(n.disks.get(id))
			x.Keep, x.NextKeep, x.NextFrom = x.NextKeep, 0, Deadline{}
			n.replications.set(id, &x)
			n.event("snapshot.replication-set", about, "the replication of disk %s keeps %d snapshots after the delay", about.Name, x.Keep)
		}
	}
}

func (x *Replication) check() error {
	thing := "replication"
	switch {
	case len(x.Disks) == 0 || len(x.Disks) > MaxCutDisks || len(x.Names) != len(x.Disks):
		return refuse(ErrInvalid, thing, fmt.Sprintf("it has %d disks and %d replica names", len(x.Disks), len(x.Names)),
			fmt.Sprintf("name 1 to %d different disks, and one replica for each", MaxCutDisks))
	case len(x.To) == 0 || len(x.To) > maxReplicateTo || slices.ContainsFunc(x.To, func(to string) bool { return to == "" || !printable(to, maxLabel) }):
		return refuse(ErrInvalid, thing, fmt.Sprintf("it names %d nodes of the other cluster", len(x.To)),
			fmt.Sprintf("name the addresses of 1 to %d nodes of the other cluster", maxReplicateTo))
	case len(x.Token) == 0 || len(x.Token) > maxEncryptedToken:
		return refuse(ErrInvalid, thing, "it needs an access token of the other cluster", "create one there with `petal access create`")
	case x.Every != 0 && (x.Every < MinEvery || x.Every > maxEvery):
		return refuse(ErrInvalid, thing, fmt.Sprintf("the interval %v is out of range", x.Every), "use a time from 1 minute to 366 days")
	case x.Keep < 1 || x.Keep > MaxKeep || x.NextKeep < 0 || x.NextKeep > MaxKeep:
		return refuse(ErrInvalid, thing, fmt.Sprintf("it would keep %d snapshots in the other cluster", x.Keep), fmt.Sprintf("keep 1 to %d", MaxKeep))
	}
	for i, name := range x.Names {
		if err := CheckDiskName(name); err != nil {
			return err
		}
		if slices.Contains(x.Names[:i], name) {
			return refuse(ErrInvalid, thing, fmt.Sprintf("two replicas would be named %q", name), "give each its own name")
		}
	}
	return nil
}

func (n *State) removeReplication(c *metapb.RemoveReplication) error {
	id, err := idOf(c.Disk, "disk id")
	if err != nil {
		return err
	}
	x := n.Replication(id)
	if x == nil {
		return refuse(ErrNotFound, "replication", "", "see `petal replicate list`")
	}
	n.replications.remove(x.Disks[0])
	about := AboutDisk(n.disks.get(x.Disks[0]))
	n.event(ReplicationRemoved, about, "disk %s is no longer replicated to %s", about.Name, x.To[0])
	return nil
}

func (n *State) noteReplicated(c *metapb.NoteReplicated) error {
	id, err := idOf(c.Disk, "disk id")
	if err != nil {
		return err
	}
	old := n.replications.get(id)
	if old == nil {
		return refuse(ErrNotFound, "replication", "", "")
	}
	if !bytes.Equal(c.EncryptedToken, old.Token) { // the note may be about a different destination
		return refuse(ErrStale, "replication", "its settings have changed", "")
	}
	x := *old
	if x.Replicated, err = replicatedOf(c.Now); err != nil {
		return err
	}
	if c.Held != nil && x.Uncounted {
		x.Uncounted = false
		if held := int(min(*c.Held, MaxKeep)); held > x.Keep {
			x.Keep, x.NextKeep = held, cmp.Or(x.NextKeep, x.Keep)
			x.delayNextKeep(n)
		}
	}
	n.replications.set(id, &x)
	if about := AboutDisk(n.disks.get(id)); x.Failed != "" && old.Failed == "" {
		n.event(ReplicationFailed, about, "the replication of disk %s to %s has failed: %s", about.Name, x.To[0], x.Failed)
	} else if x.Failed == "" && old.Failed != "" && x.Sent != old.Sent {
		n.event(ReplicationResumed, about, "the replication of disk %s to %s works again", about.Name, x.To[0])
	}
	return nil
}

// unreplicate removes a disk from its replication, and deletes the replication if no disk is left in it.
func (n *State) unreplicate(disk ID) {
	old := n.Replication(disk)
	if old == nil {
		return
	}
	x, at := *old, slices.Index(old.Disks, disk)
	x.Disks, x.Names = slices.Delete(slices.Clone(old.Disks), at, at+1), slices.Delete(slices.Clone(old.Names), at, at+1)
	n.replications.remove(old.Disks[0])
	if len(x.Disks) > 0 {
		n.replications.set(x.Disks[0], &x)
	}
}

// applyReplicaRule turns a disk into a replica, or a replica into an ordinary disk, if the cut requests that.
// It also refuses two kinds of cuts: one that applies a replicated increment to a disk that is not a replica,
// and one that changes a replica other than by replication.
func (n *State) applyReplicaRule(d *Disk, c *metapb.CutDisk) error {
	switch rule, x := c.Replica, n.replacement(d.ID); {
	case rule == metapb.ReplicaRule_YIELD && x != nil:
		return beingCopied(diskThing(d.Name), x)
	case d.Replica && (rule == metapb.ReplicaRule_YIELD || rule == metapb.ReplicaRule_NO_REPLICA && c.BackTo != ""):
		return RefuseReplica(d)
	case !d.Replica && (rule == metapb.ReplicaRule_NEXT || rule == metapb.ReplicaRule_TAKE_OVER):
		return RefuseTaken(d.Name)
	case rule == metapb.ReplicaRule_TAKE_OVER:
		d.Replica = false
	case rule == metapb.ReplicaRule_YIELD:
		d.Replica = true
		n.unexport(d, true)
		n.unschedule(d.ID)
		n.unreplicate(d.ID)
	}
	return nil
}

func RefuseReplica(d *Disk) error {
	return refuse(ErrInUse, diskThing(d.Name), "it is a replica, so only replication from the other cluster can change it",
		fmt.Sprintf("clone one of its snapshots, or take over the replica: `petal replicate takeover %s`", d.Name))
}

// RefuseTaken returns the error for an increment that is sent to a disk which is not a replica.
func RefuseTaken(name string) error {
	return refuse(ErrInUse, diskThing(name), "it is not a replica, or was taken over, so replication cannot change it",
		fmt.Sprintf("to make it a replica, run `petal replicate yield %s` in its cluster; its present data is kept as a snapshot", name))
}

func (x *Replication) encode() *metapb.Replication {
	return &metapb.Replication{Disks: encodeIDs(x.Disks), Names: x.Names, To: x.To, EncryptedToken: x.Token,
		EveryS: uint64(x.Every / time.Second), Keep: uint32(x.Keep), Scheme: x.Scheme, Class: x.Class, SealedClass: x.SealedClass,
		NextKeep: uint32(x.NextKeep), NextFrom: x.NextFrom.encode(), Uncounted: x.Uncounted, Now: x.Replicated.encode()}
}

// Command returns the command that creates or changes the replication. The command omits the progress,
// because setReplication keeps the progress that the state already has.
func (x *Replication) Command() *metapb.Replication {
	p := x.encode()
	p.Now = nil
	return p
}

// Note returns the command that records the progress of the replication. The command is refused if the
// replication has been reconfigured in the meantime, because its destination may have changed.
func (x *Replication) Note(now Replicated) *metapb.NoteReplicated {
	return &metapb.NoteReplicated{Disk: bytes.Clone(x.Disks[0][:]), Now: now.encode(), EncryptedToken: x.Token}
}

func (r Replicated) encode() *metapb.Replicated {
	if r == (Replicated{}) {
		return nil
	}
	p := &metapb.Replicated{SentMs: toMs(r.SentAt), Failed: r.Failed, Advice: r.Advice, FailedMs: toMs(r.Since), Failures: uint32(r.Failures)}
	if r.Sent != (ID{}) {
		p.Sent = r.Sent[:]
	}
	if r.Sending != (ID{}) {
		p.Sending = r.Sending[:]
	}
	return p
}

func replicatedOf(p *metapb.Replicated) (r Replicated, err error) {
	r = Replicated{SentAt: unixMs(p.GetSentMs()), Failed: truncate(p.GetFailed()), Advice: truncate(p.GetAdvice()),
		Since: unixMs(p.GetFailedMs()), Failures: int(p.GetFailures())}
	if b := p.GetSent(); len(b) > 0 {
		r.Sent, err = idOf(b, "cut id")
	}
	if b := p.GetSending(); err == nil && len(b) > 0 {
		r.Sending, err = idOf(b, "cut id")
	}
	return r, err
}

func replicationOf(p *metapb.Replication) (*Replication, error) {
	x := &Replication{Names: p.Names, To: p.To, Token: p.EncryptedToken, Keep: int(p.Keep), Scheme: p.Scheme, Class: p.Class, SealedClass: p.SealedClass,
		NextKeep: int(p.NextKeep), NextFrom: deadlineOf(p.NextFrom), Uncounted: p.Uncounted,
		Every: time.Duration(min(p.EveryS, uint64(2*maxEvery/time.Second))) * time.Second}
	var err error
	if x.Replicated, err = replicatedOf(p.Now); err != nil {
		return nil, err
	}
	if x.Disks, err = idsOf(p.Disks, "disk id"); err != nil {
		return nil, err
	}
	for i, id := range x.Disks {
		if slices.Contains(x.Disks[:i], id) {
			return nil, refuse(ErrInvalid, "replication", "a disk is named twice", "")
		}
	}
	return x, nil
}
