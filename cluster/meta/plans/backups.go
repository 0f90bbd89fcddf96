package plans

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
)

// BackupPlan backs up some disks to a store at regular times. The work that remains can be derived from this record,
// the existing snapshots and the contents of the store, so any node can continue it. A disk has at most one plan for
// each store.
type BackupPlan struct {
	// Schedule names the disks, and creates the snapshots that are backed up. It does not run if the plan Follows.
	*Schedule
	ID      uuid.ID // stays the same when the plan is changed
	Policy  string  // the policy that maintains the plan; empty for a manual plan
	Store   string
	KeepFor time.Duration // minimum time for which each backup stays in the store
	Lock    bool          // the store refuses to delete a backup during that time
	Created time.Time
	Replicated
	Last BackupResult // of the cut Sent

	// ExpiryPaused is the time before which the plan deletes no backups. After a change that lets backups expire
	// earlier, it gives the administrators WeakeningDelay to undo the change.
	ExpiryPaused disks.Deadline

	muted bool // it is failing, and no event has reported that; see maxAlerting
}

// BackupResult describes the backups of one cut.
type BackupResult struct {
	Bytes uint64 // stored for all disks
	Full  bool   // at least one disk began a new chain
	Loss  string // describes the lost data in the backups; empty if they are whole
}

// Limits and names of backup plans.
const (
	MaxBackupPlans = 1024 // not counting those of policies
	maxBackupKeep  = 10 * maxEvery

	// maxAlerting limits how many plans of policies have an alert about their failure. A store that is down would otherwise flood the
	// event log. The other plans alert at a later attempt, if there is room then.
	maxAlerting = 16

	backupSchedulePrefix = "backup:"

	// FullBackupLabel marks a snapshot of a plan with which a new chain must begin. The plan keeps the snapshot
	// until it, or a later one, has been backed up.
	FullBackupLabel = "backup=full"
)

// BackupChainBroken is the event for backups that are found to lack files.
const BackupChainBroken change.EventCode = "backup.chain-broken"

// BackupPlans returns all plans, sorted by ID.
func (s *Plans) BackupPlans() []*BackupPlan { return s.backupPlans.Values() }

// BackupPlanByID returns the plan with that ID, or nil.
func (s *Plans) BackupPlanByID(id uuid.ID) *BackupPlan { return s.backupPlans.Get(id) }

// BackupPlansOf returns the plans that include a disk.
func (s *Plans) BackupPlansOf(disk uuid.ID) []*BackupPlan { return s.backupPlans.of(disk) }

// alerts reports whether an event has reported that the plan is failing, and none has resolved that.
func (x *BackupPlan) alerts() bool { return x.Failed != "" && !x.muted }

// releaseCommand returns the command that takes the named disk out of the plan.
func (x *BackupPlan) releaseCommand(disk string) string {
	if x.Policy != "" {
		return fmt.Sprintf("petal policy release %s %s", x.Policy, disk)
	}
	return fmt.Sprintf("petal backup plan delete %s --store %s", disk, x.Store)
}

// CheckManual refuses a change of a plan that belongs to a policy, because that would bypass the delay for weakening the policy.
func (s *Plans) CheckManual(x *BackupPlan) error {
	if x.Policy == "" {
		return nil
	}
	return change.Refuse(change.ErrInUse, "backup plan", fmt.Sprintf("policy %s backs up %s", x.Policy, s.planText(x)),
		fmt.Sprintf("change it with `petal policy set %s`, add a stronger policy for some disks, or run `%s`", x.Policy, x.releaseCommand("DISK")))
}

// isBackupSchedule reports whether name is the name of the schedules of some store's plans.
func (s *Plans) isBackupSchedule(name string) bool {
	store, ok := strings.CutPrefix(name, backupSchedulePrefix)
	return ok && s.backupStores.Get(store) != nil
}

// PlanFollows reports whether the plan includes a replica. petal cannot create snapshots of a replica, so such a plan backs
// up the snapshots that arrive from the other cluster. A takeover or a yield therefore needs no change of the plan.
func (s *Plans) PlanFollows(x *BackupPlan) bool {
	return slices.ContainsFunc(x.Disks, func(id uuid.ID) bool { return s.DiskByID(id).Replica })
}

// Owns reports whether a snapshot was created for the plan.
func (x *BackupPlan) Owns(snap *disks.Snapshot) bool {
	return slices.Contains(snap.Labels, disks.ScheduleLabel+x.Name)
}

// AwaitsFull reports whether a snapshot requests a full backup that the plan has not made yet.
func (s *Plans) AwaitsFull(x *BackupPlan, snap *disks.Snapshot) bool {
	return slices.Contains(snap.Labels, FullBackupLabel) && x.Owns(snap) &&
		!slices.ContainsFunc(s.Snapshots(snap.Disk), func(sent *disks.Snapshot) bool { return sent.Cut == x.Sent && disks.ByCreation(snap, sent) <= 0 })
}

// AboutPlan returns the plan as the subject of an event or a condition.
func (s *Plans) AboutPlan(x *BackupPlan) change.About {
	return change.About{Type: "backup", ID: uuid.Text(x.ID), Name: s.DiskByID(x.Disks[0]).Name + " to " + x.Store}
}

// planText describes the plan for events, as in "disks data and log to store offsite".
func (s *Plans) planText(x *BackupPlan) string {
	noun := "disk "
	if len(x.Disks) > 1 {
		noun = "disks "
	}
	return noun + change.SomeOf(conv.Map(x.Disks, func(id uuid.ID) string { return s.DiskByID(id).Name })) + " to store " + x.Store
}

// setBackupPlan creates a plan, and replaces the plans that its disks have for the same store. It keeps the identity
// and the progress of the first of those.
func (n Edit) setBackupPlan(c *metapb.BackupPlan) error {
	x, err := backupPlanOf(c)
	if err != nil {
		return err
	}
	if err := n.checkPlan(x); err != nil {
		return err
	}
	x.Created, x.Replicated, x.Last, x.ExpiryPaused = n.Now(), Replicated{}, BackupResult{}, disks.Deadline{}
	x.Policy, x.muted = "", false
	replaced := slices.DeleteFunc(n.BackupPlans(), func(old *BackupPlan) bool {
		return old.Store != x.Store || !slices.ContainsFunc(old.Disks, func(id uuid.ID) bool { return slices.Contains(x.Disks, id) })
	})
	if x.Lock && !slices.ContainsFunc(replaced, func(old *BackupPlan) bool { return old.Lock && old.KeepFor >= x.KeepFor }) {
		if err := n.CheckLockLength("backup plan", x.KeepFor); err != nil {
			return err
		}
	}
	for i, old := range replaced {
		if err := n.CheckManual(old); err != nil {
			return err
		}
		if other := slices.IndexFunc(old.Disks, func(id uuid.ID) bool { return !slices.Contains(x.Disks, id) }); other >= 0 {
			name := n.DiskByID(old.Disks[other]).Name
			return change.Refuse(change.ErrInUse, "backup plan", "there is already a plan that backs up "+n.planText(old),
				fmt.Sprintf("name disk %s too, or delete that plan first: `petal backup plan delete %s --store %s`", name, name, x.Store))
		}
		if old.Lock && (!x.Lock || x.KeepFor < old.KeepFor || x.Every > old.Every) {
			n.Log(change.BackupWeakened, n.AboutPlan(old),
				"the locked backups of %s are changed: new backups are rarer, kept for a shorter time, or not locked", n.planText(old))
		}
		if i == 0 {
			x.ID, x.Created, x.Replicated, x.Last = old.ID, old.Created, old.Replicated, old.Last
		} else {
			n.Log(change.BackupPlanRemoved, n.AboutPlan(old), "the plan that backed up %s is now part of another plan", n.planText(old))
		}
		x.ExpiryPaused = x.ExpiryPaused.Latest(old.ExpiryPaused)
		n.backupPlans.Remove(old.ID)
	}
	shorter := slices.ContainsFunc(replaced, func(old *BackupPlan) bool { return x.KeepFor < old.KeepFor })
	switch {
	case c.Expiry == metapb.ExpiryRule_RESUME_EXPIRY:
		x.ExpiryPaused = disks.Deadline{}
	case c.Expiry == metapb.ExpiryRule_PAUSE_EXPIRY, c.Expiry == metapb.ExpiryRule_PAUSE_IF_SHORTER && shorter:
		x.ExpiryPaused = n.disks().NewDelay()
	}
	if n.backupPlans.manual >= MaxBackupPlans {
		return change.Refuse(change.ErrInUse, "backup plans", fmt.Sprintf("the limit of %d is reached", MaxBackupPlans),
			"name several disks in one plan, or use `petal policy set`")
	}
	if n.backupPlans.Get(x.ID) != nil {
		return change.Refuse(change.ErrExists, "backup plan "+uuid.Text(x.ID), "", "try again")
	}
	n.backupPlans.Set(x.ID, x)
	n.Log("backup.plan-set", n.AboutPlan(x), "set up backups of %s", n.planText(x))
	return nil
}

func (s *Plans) checkPlan(x *BackupPlan) error {
	const thing = "backup plan"
	if err := s.checkPlanSettings(thing, x); err != nil {
		return err
	}
	if len(x.Disks) == 0 || len(x.Disks) > disks.MaxCutDisks {
		return change.Refuse(change.ErrInvalid, thing, fmt.Sprintf("it has %d disks", len(x.Disks)), fmt.Sprintf("name 1 to %d disks", disks.MaxCutDisks))
	}
	for _, id := range x.Disks {
		d := s.DiskByID(id)
		if d == nil || d.Trash != nil {
			return disks.NoDiskWithID(id)
		}
		if err := d.CheckWhole(); err != nil {
			return err
		}
		if first := s.DiskByID(x.Disks[0]); d.Replica != first.Replica {
			return change.Refuse(change.ErrInvalid, thing,
				fmt.Sprintf("only one of the disks %q and %q is a replica, so they have no snapshots from the same moment",
					first.Name, d.Name), "give them separate plans")
		}
	}
	return nil
}

// checkPlanSettings checks all of a plan but its disks.
func (s *Plans) checkPlanSettings(thing string, x *BackupPlan) error {
	switch store, err := s.backupStores.Get(x.Store), x.checkTimes(thing); {
	case store == nil:
		return NoBackupStore(x.Store)
	case err != nil:
		return err
	case x.KeepFor < MinEvery || x.KeepFor > maxBackupKeep:
		return change.Refuse(change.ErrInvalid, thing, "the time to keep backups is out of range", "use a time from 1 minute to 3660 days")
	case x.Lock && !store.Locks:
		return change.Refuse(change.ErrInvalid, storeThing(x.Store), "it cannot lock backups",
			fmt.Sprintf("use a bucket with S3 Object Lock; if you have enabled that since, run `petal backup store set %s` to check again", x.Store))
	}
	return nil
}

func (s *Plans) backupPlanWithID(id []byte) (*BackupPlan, error) {
	key, err := uuid.Decode(id, "plan id")
	if err != nil {
		return nil, err
	}
	if x := s.backupPlans.Get(key); x != nil {
		return x, nil
	}
	return nil, change.Refuse(change.ErrNotFound, "backup plan", "", "see `petal backup plan list`")
}

func (n Edit) removeBackupPlan(c *metapb.RemoveBackupPlan) error {
	x, err := n.backupPlanWithID(c.Id)
	if err != nil {
		return err
	}
	if err := n.CheckManual(x); err != nil {
		return err
	}
	if x.Lock {
		n.Log(change.BackupWeakened, n.AboutPlan(x), "the locked backups of %s are stopped", n.planText(x))
	}
	n.forgetPlan(formerPlan{backups: x})
	n.dropBackupPlan(x)
	return nil
}

func (n Edit) dropBackupPlan(x *BackupPlan) {
	n.backupPlans.Remove(x.ID)
	n.Log(change.BackupPlanRemoved, n.AboutPlan(x), "stopped the backups of %s; the existing backups remain", n.planText(x))
}

// unplanBackups removes a disk from its plans, and deletes each plan in which no disk is left. The disk must still be
// in the state.
func (n Edit) unplanBackups(disk uuid.ID) {
	for _, old := range n.BackupPlansOf(disk) {
		if old.Lock {
			n.Log(change.BackupWeakened, n.AboutPlan(old), "the locked backups of disk %s to store %s are stopped, because the disk is deleted",
				n.DiskByID(disk).Name, old.Store)
		}
		if old.Policy != "" {
			continue
		}
		if len(old.Disks) == 1 {
			n.dropBackupPlan(old)
			continue
		}
		x := *old
		x.Schedule = new(*old.Schedule)
		x.Disks = slices.DeleteFunc(slices.Clone(old.Disks), func(id uuid.ID) bool { return id == disk })
		n.backupPlans.Set(x.ID, &x)
	}
}

func (n Edit) noteBackup(c *metapb.NoteBackup) error {
	old, err := n.backupPlanWithID(c.Id)
	if err != nil {
		return err
	}
	x := new(*old)
	if x.Replicated, err = replicatedOf(c.Now); err != nil {
		return err
	}
	if x.Sent != old.Sent {
		x.Last = backupResultOf(c.Result)
		if err := n.noteMembersBackedUp(x, c.Disks); err != nil {
			return err
		}
	}
	x.muted = x.Failed != "" && x.Policy != "" && !old.alerts() && n.backupPlans.alerting >= maxAlerting
	n.backupPlans.Set(x.ID, x)
	switch {
	case x.alerts() && !old.alerts():
		n.Log(change.BackupFailed, n.AboutPlan(x), "the backup of %s has failed: %s", n.planText(x), x.Failed)
	case !x.alerts() && old.alerts():
		n.Log(change.BackupResumed, n.AboutPlan(x), "the backup of %s works again", n.planText(x))
	}
	if x.Sent != old.Sent && x.Last.Full && x.Policy == "" { // increments and policies cause no events, because they would flood the log
		n.Log("backup.full", n.AboutPlan(x), "completed a full backup of %s", n.planText(x))
	}
	return nil
}

// noteMembersBackedUp records x.Sent as the newest backup of the listed disks. The plan of a policy may have gained or lost disks meanwhile.
func (n Edit) noteMembersBackedUp(x *BackupPlan, list [][]byte) error {
	ids, err := uuid.DecodeAll(list, "disk id")
	for _, id := range ids {
		if old := n.Member(id, x.Policy); old != nil && slices.Contains(x.Disks, id) && n.SnapshotOfCut(id, x.Sent) != nil {
			m := *old
			m.Backups.Last = x.Sent
			n.members.put(&m)
		}
	}
	return err
}

// Command returns the command that creates or changes the plan.
func (x *BackupPlan) Command() *metapb.BackupPlan {
	return &metapb.BackupPlan{Id: bytes.Clone(x.ID[:]), Disks: uuid.EncodeAll(x.Disks), Store: x.Store, EveryS: uint64(x.Every / time.Second),
		AtS: uint32(x.At / time.Second), Zone: x.Zone, KeepS: uint64(x.KeepFor / time.Second), Lock: x.Lock}
}

// Note returns the command that records the progress of the plan. The result is recorded only if now.Sent is new.
func (x *BackupPlan) Note(now Replicated, result BackupResult) *metapb.NoteBackup {
	c := &metapb.NoteBackup{Id: bytes.Clone(x.ID[:]), Now: now.encode(), Result: result.encode()}
	if x.Policy != "" {
		c.Disks = uuid.EncodeAll(x.Disks)
	}
	return c
}

func (r BackupResult) encode() *metapb.BackupResult {
	return &metapb.BackupResult{Bytes: r.Bytes, Full: r.Full, Loss: r.Loss}
}

func backupResultOf(p *metapb.BackupResult) BackupResult {
	return BackupResult{p.GetBytes(), p.GetFull(), change.Truncate(p.GetLoss())}
}

func backupPlanOf(p *metapb.BackupPlan) (x *BackupPlan, err error) {
	x = &BackupPlan{Policy: p.Policy, muted: p.Muted, Store: p.Store, Lock: p.Lock, Created: conv.Time(p.CreatedMs), Last: backupResultOf(p.Last),
		KeepFor: conv.Duration(p.KeepS, time.Second, 2*maxBackupKeep), ExpiryPaused: disks.DecodeDeadline(p.ExpiryPaused)}
	if x.ID, err = uuid.Decode(p.Id, "plan id"); err != nil {
		return nil, err
	}
	if x.Replicated, err = replicatedOf(p.Now); err != nil {
		return nil, err
	}
	x.Schedule, err = scheduleOf(&metapb.Schedule{Name: backupSchedulePrefix + p.Store, Disks: p.Disks, EveryS: p.EveryS, AtS: p.AtS, Zone: p.Zone, Last: 1})
	return x, err
}

func (s *Plans) encodeBackups(p *metapb.State) {
	p.BackupStores = conv.Map(s.BackupStores(), (*BackupStore).encode)
	p.BackupPlans = conv.Map(s.BackupPlans(), (*BackupPlan).encode)
}

func (x *BackupPlan) encode() *metapb.BackupPlan {
	m := x.Command()
	m.CreatedMs, m.Now, m.Last, m.ExpiryPaused = conv.Millis(x.Created), x.Replicated.encode(), x.Last.encode(), x.ExpiryPaused.Encode()
	m.Policy, m.Muted = x.Policy, x.muted
	return m
}

func (n Edit) decodeBackups(p *metapb.State) error {
	for _, m := range p.BackupStores {
		n.backupStores.Set(m.GetName(), backupStoreOf(m))
	}
	for _, m := range p.BackupPlans {
		x, err := backupPlanOf(m)
		if err != nil {
			return err
		}
		if n.backupStores.Get(x.Store) == nil || len(x.Disks) == 0 || slices.ContainsFunc(x.Disks, func(id uuid.ID) bool { return n.DiskByID(id) == nil }) {
			return fmt.Errorf("meta: backup plan %s lacks its store or a disk", uuid.Text(x.ID))
		}
		n.backupPlans.Set(x.ID, x)
	}
	return nil
}
