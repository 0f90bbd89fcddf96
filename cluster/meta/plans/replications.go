package plans

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
)

// Replication keeps replicas of some disks up to date in another cluster. The work that remains can be
// derived from this record and the existing snapshots, so any node can continue it.
type Replication struct {
	Disks  []uuid.ID // their snapshots are taken at the same moment; a disk is in at most one replication
	Names  []string
	To     []string // addresses of the other cluster's nodes
	Token  []byte   // encrypted
	Every  time.Duration
	Keep   int    // snapshots of each disk to keep in the other cluster
	Scheme string // scheme for new replicas; empty for the other cluster's default
	Limit  uint64 // bytes per second; 0 means no limit

	// Class and SealedClass name classes of the other cluster for new replicas. If they are empty, that cluster chooses.
	Class, SealedClass string

	NextKeep disks.Pending[int] // a lower Keep; a command sets only To, and 0 means none
	// Uncounted means that the other cluster has not yet said how many snapshots the replicas hold. Nothing may be sent
	// until it has, because Keep may be lower.
	Uncounted bool

	// Bases lists earlier cuts whose snapshots must stay until all disks have been sent again. A disk that has returned from the
	// trash may have no other snapshot in common with its replica.
	Bases []uuid.ID

	Replicated
}

// Replicated is the progress of a replication or a backup plan. Sent and Sending each identify a cut, whose
// snapshots must be kept. The snapshots of Sent are the base of the next increment. Those of Sending are needed
// until they have arrived completely.
type Replicated struct {
	Sent     uuid.ID // latest cut that has arrived; zero if none
	SentAt   time.Time
	Sending  uuid.ID   // cut that is being sent; zero if none
	Failed   string    // error of the last attempt; empty if it succeeded
	Advice   string    // what to do about the error
	Since    time.Time // time of the first of the consecutive failures
	Failures int       // number of consecutive failures
}

// Limits of replications. MaxReplications is their greatest number.
const (
	MaxReplications   = 256
	maxReplicateTo    = 16
	maxAddressTo      = 128
	maxEncryptedToken = 1024
	minReplicateLimit = 64 << 10 // bytes per second, as for a backup store
)

// ReplicationSchedule is the name of the schedule that creates the snapshots for a replication.
const ReplicationSchedule = "replicate"

// Replications returns all replications, sorted by the id of their first disk.
func (s *Plans) Replications() []*Replication { return s.replications.Values() }

// Replication returns the replication that includes a disk, or nil.
func (s *Plans) Replication(disk uuid.ID) *Replication {
	for _, x := range s.replications.All() {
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

func (r Replicated) holds(snap *disks.Snapshot) bool {
	return snap.Cut == r.Sent || snap.Cut == r.Sending
}

// setReplication creates a replication, and replaces any existing replications of its disks.
func (n Edit) setReplication(c *metapb.Replication) error {
	x, err := replicationOf(c)
	if err != nil {
		return err
	}
	if err := x.check(); err != nil {
		return err
	}
	x.NextKeep.Due, x.Bases = disks.Deadline{}, nil
	for _, id := range x.Disks {
		d := n.DiskByID(id)
		if d == nil || d.Trash != nil {
			return disks.NoDiskWithID(id)
		}
		if d.Replica && x.Every > 0 {
			return change.Refuse(change.ErrInvalid, disks.DiskThing(d.Name), "it is a replica, so petal cannot create snapshots of it",
				"give --every 0; petal then forwards the snapshots that the replica receives")
		}
		old := n.Replication(id)
		if old == nil {
			continue
		}
		if other := slices.IndexFunc(old.Disks, func(id uuid.ID) bool { return !slices.Contains(x.Disks, id) }); other >= 0 {
			return change.Refuse(change.ErrInUse, disks.DiskThing(d.Name), fmt.Sprintf("it is replicated together with disk %q",
				n.DiskByID(old.Disks[other]).Name),
				"name both disks, or delete that replication first: `petal replicate delete`")
		}
		if slices.Equal(old.To, x.To) && slices.Equal(old.Names, x.Names) {
			x.Sent, x.SentAt, x.Sending = old.Sent, old.SentAt, old.Sending
		}
		if old.NextKeep.To == x.NextKeep.To && slices.Equal(old.Disks, x.Disks) { // the request is repeated
			x.NextKeep = old.NextKeep
		}
		x.Bases = append(x.Bases, old.Bases...)
		n.replications.Remove(old.Disks[0])
	}
	if n.replications.Len() >= MaxReplications {
		return change.Refuse(change.ErrInUse, "replications", fmt.Sprintf("the limit of %d is reached", n.replications.Len()),
			"delete replications that you no longer need; `petal replicate list` shows them")
	}
	about := disks.AboutDisk(n.DiskByID(x.Disks[0]))
	n.Log("snapshot.replication-set", about, "set up the replication of disk %s to %s", about.Name, x.To[0])
	if x.NextKeep.To != 0 {
		n.delayKeep(x, x.NextKeep.To, true)
	}
	n.replications.Set(x.Disks[0], x)
	return nil
}

// delayKeep makes a lower Keep pending, and alerts. For same, see disks.Pending.Request.
func (n Edit) delayKeep(x *Replication, keep int, same bool) {
	if !x.NextKeep.Request(n.disks(), keep, same) {
		return
	}
	about := disks.AboutDisk(n.DiskByID(x.Disks[0]))
	n.Log(ReplicaRetentionShortened, about,
		"the replication of disk %s will keep %d snapshots instead of %d from %s; to cancel that, set it again with --keep-last %[3]d",
		about.Name, keep, x.Keep, n.disks().DeadlineText(x.NextKeep.Due))
}

// ReplicaRetentionShortened alerts when a replication is asked to keep fewer snapshots.
const ReplicaRetentionShortened change.EventCode = "snapshot.replica-retention-shortened"

// replicationWaits reports whether a replication has an open deadline.
func (s *Plans) replicationWaits() bool {
	return slices.ContainsFunc(s.Replications(), func(x *Replication) bool { return x.NextKeep.Waits() })
}

// shortenReplications makes the pending changes whose delay has passed.
func (n Edit) shortenReplications() {
	for id, old := range n.replications.All() {
		if old.NextKeep.IsDue(&n.Catalog, n.Now()) {
			x, about := *old, disks.AboutDisk(n.DiskByID(id))
			x.Keep = x.NextKeep.Take()
			n.replications.Set(id, &x)
			n.Log("snapshot.replication-set", about, "the replication of disk %s keeps %d snapshots after the delay", about.Name, x.Keep)
		}
	}
}

func (x *Replication) check() error {
	thing := "replication"
	switch {
	case len(x.Disks) == 0 || len(x.Disks) > disks.MaxCutDisks || len(x.Names) != len(x.Disks):
		return change.Refuse(change.ErrInvalid, thing, fmt.Sprintf("it has %d disks and %d replica names", len(x.Disks), len(x.Names)),
			fmt.Sprintf("name 1 to %d different disks, and one replica for each", disks.MaxCutDisks))
	case len(x.To) == 0 || len(x.To) > maxReplicateTo || slices.ContainsFunc(x.To, func(to string) bool {
		return to == "" || !change.Printable(to, maxAddressTo)
	}):
		return change.Refuse(change.ErrInvalid, thing, fmt.Sprintf("it names %d nodes of the other cluster", len(x.To)),
			fmt.Sprintf("name the addresses of 1 to %d nodes of the other cluster", maxReplicateTo))
	case len(x.Token) == 0 || len(x.Token) > maxEncryptedToken:
		return change.Refuse(change.ErrInvalid, thing, "it needs an access token of the other cluster", "create one there with `petal auth token create`")
	case x.Every != 0 && (x.Every < MinEvery || x.Every > maxEvery):
		return change.Refuse(change.ErrInvalid, thing, fmt.Sprintf("the interval %v is out of range", x.Every), "use a time from 1 minute to 366 days")
	case x.Limit != 0 && x.Limit < minReplicateLimit:
		return change.Refuse(change.ErrInvalid, thing, fmt.Sprintf("the bandwidth limit of %d bytes per second is too low", x.Limit),
			"give at least 64KiB, such as --limit 50MiB")
	case x.Keep < 1 || x.Keep > disks.MaxKeep || x.NextKeep.To < 0 || x.NextKeep.To > disks.MaxKeep:
		return change.Refuse(change.ErrInvalid, thing, fmt.Sprintf("it would keep %d snapshots in the other cluster", x.Keep),
			fmt.Sprintf("keep 1 to %d", disks.MaxKeep))
	}
	for i, name := range x.Names {
		if err := disks.CheckDiskName(name); err != nil {
			return err
		}
		if slices.Contains(x.Names[:i], name) {
			return change.Refuse(change.ErrInvalid, thing, fmt.Sprintf("two replicas would be named %q", name), "give each its own name")
		}
	}
	return nil
}

func (n Edit) removeReplication(c *metapb.RemoveReplication) error {
	id, err := uuid.Decode(c.Disk, "disk id")
	if err != nil {
		return err
	}
	x := n.Replication(id)
	if x == nil {
		return change.Refuse(change.ErrNotFound, "replication", "", "see `petal replicate list`")
	}
	n.forgetPlan(formerPlan{replication: x})
	n.replications.Remove(x.Disks[0])
	about := disks.AboutDisk(n.DiskByID(x.Disks[0]))
	n.Log(change.ReplicationRemoved, about, "disk %s is no longer replicated to %s", about.Name, x.To[0])
	return nil
}

func (n Edit) noteReplicated(c *metapb.NoteReplicated) error {
	id, err := uuid.Decode(c.Disk, "disk id")
	if err != nil {
		return err
	}
	old := n.replications.Get(id)
	if old == nil {
		return change.Refuse(change.ErrNotFound, "replication", "", "")
	}
	if !bytes.Equal(c.EncryptedToken, old.Token) { // the note may be about a different destination
		return change.Refuse(change.ErrStale, "replication", "its settings have changed", "")
	}
	x := *old
	if x.Replicated, err = replicatedOf(c.Now); err != nil {
		return err
	}
	lacksSent := func(disk uuid.ID) bool { return n.SnapshotOfCut(disk, x.Sent) == nil }
	if len(x.Bases) > 0 && x.Sent != old.Sent && !slices.ContainsFunc(x.Disks, lacksSent) {
		x.Bases = nil
	}
	if c.Held != nil && x.Uncounted {
		x.Uncounted = false
		if held := int(min(*c.Held, disks.MaxKeep)); held > x.Keep {
			requested := cmp.Or(x.NextKeep.To, x.Keep)
			x.Keep = held
			n.delayKeep(&x, requested, false)
		}
	}
	n.replications.Set(id, &x)
	if about := disks.AboutDisk(n.DiskByID(id)); x.Failed != "" && old.Failed == "" {
		n.Log(change.ReplicationFailed, about, "the replication of disk %s to %s has failed: %s", about.Name, x.To[0], x.Failed)
	} else if x.Failed == "" && old.Failed != "" && x.Sent != old.Sent {
		n.Log(change.ReplicationResumed, about, "the replication of disk %s to %s works again", about.Name, x.To[0])
	}
	return nil
}

// unreplicate removes a disk from its replication, and deletes the replication if no disk is left in it.
func (n Edit) unreplicate(disk uuid.ID) {
	old := n.Replication(disk)
	if old == nil {
		return
	}
	x, at := *old, slices.Index(old.Disks, disk)
	x.Disks, x.Names = slices.Delete(slices.Clone(old.Disks), at, at+1), slices.Delete(slices.Clone(old.Names), at, at+1)
	n.replications.Remove(old.Disks[0])
	if len(x.Disks) > 0 {
		n.replications.Set(x.Disks[0], &x)
	}
}

func (x *Replication) encode() *metapb.Replication {
	return &metapb.Replication{Disks: uuid.EncodeAll(x.Disks), Names: x.Names, To: x.To, EncryptedToken: x.Token,
		EveryS: uint64(x.Every / time.Second), Keep: uint32(x.Keep), Scheme: x.Scheme, Class: x.Class, SealedClass: x.SealedClass,
		NextKeep: uint32(x.NextKeep.To), NextFrom: x.NextKeep.Due.Encode(), Uncounted: x.Uncounted, Limit: x.Limit, Now: x.Replicated.encode(),
		Bases: uuid.EncodeAll(x.Bases)}
}

// Command returns the command that creates or changes the replication. The command omits the progress,
// because setReplication keeps the progress that the state already has.
func (x *Replication) Command() *metapb.Replication {
	p := x.encode()
	p.Now, p.Bases = nil, nil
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
	p := &metapb.Replicated{SentMs: conv.Millis(r.SentAt), Failed: r.Failed, Advice: r.Advice, FailedMs: conv.Millis(r.Since), Failures: uint32(r.Failures)}
	if r.Sent != (uuid.ID{}) {
		p.Sent = r.Sent[:]
	}
	if r.Sending != (uuid.ID{}) {
		p.Sending = r.Sending[:]
	}
	return p
}

func replicatedOf(p *metapb.Replicated) (r Replicated, err error) {
	r = Replicated{SentAt: conv.Time(p.GetSentMs()), Failed: change.Truncate(p.GetFailed()), Advice: change.Truncate(p.GetAdvice()),
		Since: conv.Time(p.GetFailedMs()), Failures: int(p.GetFailures())}
	if b := p.GetSent(); len(b) > 0 {
		r.Sent, err = uuid.Decode(b, "cut id")
	}
	if b := p.GetSending(); err == nil && len(b) > 0 {
		r.Sending, err = uuid.Decode(b, "cut id")
	}
	return r, err
}

func replicationOf(p *metapb.Replication) (*Replication, error) {
	x := &Replication{Names: p.Names, To: p.To, Token: p.EncryptedToken, Keep: int(p.Keep), Scheme: p.Scheme, Class: p.Class, SealedClass: p.SealedClass,
		NextKeep: disks.Pending[int]{To: int(p.NextKeep), Due: disks.DecodeDeadline(p.NextFrom)}, Uncounted: p.Uncounted, Limit: p.Limit,
		Every: time.Duration(min(p.EveryS, uint64(2*maxEvery/time.Second))) * time.Second}
	var err error
	if x.Replicated, err = replicatedOf(p.Now); err != nil {
		return nil, err
	}
	if x.Disks, err = uuid.DecodeAll(p.Disks, "disk id"); err != nil {
		return nil, err
	}
	if x.Bases, err = uuid.DecodeAll(p.Bases, "cut id"); err != nil {
		return nil, err
	}
	for i, id := range x.Disks {
		if slices.Contains(x.Disks[:i], id) {
			return nil, change.Refuse(change.ErrInvalid, "replication", "a disk is named twice", "")
		}
	}
	return x, nil
}
