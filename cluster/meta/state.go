package meta

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// ID is a UUID.
type ID [16]byte

// State is the cluster state. It is immutable; see the package comment. The zero State precedes the first
// command.
type State struct {
	index uint64 // of the last log entry that was applied
	term  uint64

	clusterID   ID
	name        string
	times       uint32 // time scale in thousandths; 0 if not recorded
	scale       scaleChange
	nextFamily  placement.Family
	nextNode    placement.NodeID
	nextGMap    uint32
	nextEvent   uint64
	nodes       map[placement.NodeID]*Node
	gmaps       map[uint32]*placement.GMap
	links       table[placement.LinkID, *Link, byLink]   // only links that differ from their initial state
	shards      table[placement.LinkID, *Shards, byLink] // of all links with parity
	scrubs      table[placement.LinkID, *LinkScrub, byLink]
	lostBlocks  table[placement.LinkID, *metapb.LostBlocks, byLink]
	kept        table[placement.LinkID, []KeptCopy, byLink]
	scrub       Scrub // zero means defaultScrub
	conf        Conf
	sessions    map[placement.NodeID]Session
	tokens      map[string]Token // by hash
	access      table[string, Access, byText]
	events      []*Event // oldest first, at most MaxEvents
	deliveries  table[string, Delivery, byText]
	caCert      []byte
	caKey       []byte                      // encrypted
	recovered   []Recovered                 // oldest first; replaced, not modified
	former      map[placement.NodeID]string // names of lost nodes that are still members of links
	trust       trust
	noRebalance bool
	rebalancing bool // a requested rebalancing is in progress
	encrypted   bool // bricks must be encrypted

	hardDiskClasses []string // see HardDisks; sorted; replaced, not modified

	people    People
	receivers []Destination // oldest first; replaced, not modified

	clock            Clock
	lockLimit        *time.Duration // nil means DefaultLockLimit
	pendingSchedules table[string, *PendingSchedule, byText]
	autoLocks        table[ID, *AutoLock, byID]

	now          int64  // while a command is applied, the time of its proposal in Unix milliseconds
	caller       string // while a command is applied, its requester
	keeps        bool   // while a command is applied, whether it keeps the copies that it takes out of their links
	families     table[placement.Family, *Family, byNumber]
	dropped      table[placement.Family, *Family, byNumber] // families that are dropped or have a dropped epoch; derived by setFamily
	disks        diskTable
	diskNames    table[string, ID, byText] // without the disks in the trash
	trash        trash
	targets      table[string, *Target, byText]
	exports      table[ID, []Export, byID] // derived by setTarget
	discovery    CHAP
	groups       table[string, *InitiatorGroup, byText]
	reservations table[ID, Reservation, byID]
	retired      table[retiredKey, ID, byTargetLUN]
	remembered   []remembered // oldest first, at most MaxRemembered; replaced, not modified
	snapshots    snapshotTable
	schedules    table[string, *Schedule, byText]
	replications table[ID, *Replication, byID] // the key is the ID of the replication's first disk
	backupStores table[string, *BackupStore, byText]
	backupPlans  table[ID, *BackupPlan, byID]
	guards       table[ID, *Guard, byID]         // of disks that are in no target
	troubles     table[string, *Trouble, byText] // by kind and subject
	holds        []Hold                          // oldest first; replaced, not modified
	diskCopies   table[ID, ID, byID]             // maps a disk to its unfinished copy; derived from disks
}

// The sort orders of the tables.
type (
	byNumber    struct{}
	byID        struct{}
	byText      struct{}
	byTargetLUN struct{}
	byLink      struct{}
)

func (byNumber) compare(a, b placement.Family) int { return cmp.Compare(a, b) }
func (byID) compare(a, b ID) int                   { return bytes.Compare(a[:], b[:]) }
func (byText) compare(a, b string) int             { return strings.Compare(a, b) }
func (byLink) compare(a, b placement.LinkID) int   { return compareLinks(a, b) }
func (byTargetLUN) compare(a, b retiredKey) int {
	return cmp.Or(strings.Compare(a.target, b.target), cmp.Compare(a.lun, b.lun))
}

// Disk is a virtual disk.
type Disk struct {
	ID         ID // never changed or reused; the NAA identifier and serial number derive from it
	Name       string
	Size       uint64 // bytes, a multiple of BlockSize
	BlockSize  int    // 512 or 4096
	WriteBack  bool
	ReadOnly   bool
	Family     placement.Family
	Epoch      placement.Epoch // where new writes go
	FirstEpoch placement.Epoch // operations identify the disk by Family and FirstEpoch
	Held       bool            // new writes wait for a cut; see Hold
	ReadsHeld  bool            // reads wait too
	VVer       uint64          // the disk's version; incremented by every change that operations in flight must notice
	Revoked    uint64          // the value of VVer after a reservation or a reset last revoked access; operations with a lower VVer are not resent
	Resets     uint64          // number of resets of the logical unit
	Created    time.Time
	Replica    bool          // follows a disk in another cluster; only replication changes it, and it is in no target
	Slowed     time.Duration // delay of each write while the disk is written faster than it is copied
	Copy       *DiskCopy     // set while the disk is an unfinished copy; replaced, not modified
	Trash      *TrashEntry   // set while the disk is in the trash
	Limits     Limits
	ByMap      bool // an offloaded copy from or to this disk may be stored as a Reference instead of copying the data
	Loss

	HardResets uint64 // how many of the Resets were resets of a whole target

	Sender     string // name of the token with ReplicaRole that may update the disk; see SentBy
	OtherRules bool   // the sender's latest stream had different access rules, which were not stored

	Labels []string // "key=value", sorted, with distinct keys; replaced, not modified
}

// LUN maps a number of a target to a disk.
type LUN struct {
	Number uint16
	Disk   ID
	Mask   []string // initiators and groups that see it; empty means all that may log in
}

// same reports whether two LUNs have the same number and disk.
func (l LUN) same(o LUN) bool { return l.Number == o.Number && l.Disk == o.Disk }

// CHAP is an account for one-way or, with MutualUser, mutual authentication. The secrets are encrypted with
// Cipher. The zero value requires no authentication.
type CHAP struct {
	User         string
	Secret       []byte
	MutualUser   string
	MutualSecret []byte
}

func (c CHAP) Enabled() bool { return c.User != "" }

// Target is an iSCSI target.
type Target struct {
	Name string
	LUNs []LUN    // by number
	ACL  []string // initiators and groups that may log in; empty means all
	CHAP CHAP     // shared by the initiators that have no account in Users

	Users        []CHAPUser         // sorted by Who
	Subnets      []netip.Prefix     // subnets from which initiators may log in; empty means all
	Nodes        []placement.NodeID // nodes that offer it; empty means all; a removed node stays in the list
	PortalGroups []uint16           // portal groups of these nodes that offer it; empty means all

	// WithDisk is set if the command that exported a disk also created this target and its access rules. Such a
	// target is deleted together with its last disk.
	WithDisk bool
}

// Reservation is the versioned, encoded reservation state of a disk.
type Reservation struct {
	Version uint64
	Value   []byte
}

type retiredKey struct {
	target string
	lun    uint16
}

// Index returns the index of the last log entry that was applied. It grows with every change.
func (s *State) Index() uint64 { return s.index }

// Term returns the raft term of that entry.
func (s *State) Term() uint64 { return s.term }

// ClusterID returns the cluster's identity, or zero before the first command.
func (s *State) ClusterID() ID { return s.clusterID }

// Disks returns the disks that are not in the trash, sorted by name. See also AllDisks.
func (s *State) Disks() []*Disk {
	out := make([]*Disk, 0, s.disks.len())
	for _, id := range s.diskNames.all() {
		out = append(out, s.disks.get(id))
	}
	return out
}

// Disk returns the disk of that name, or nil.
func (s *State) Disk(name string) *Disk {
	id, ok := s.diskNames.find(name)
	if !ok {
		return nil
	}
	return s.disks.get(id)
}

// DiskByID returns the disk with that id, or nil. The disk may be in the trash.
func (s *State) DiskByID(id ID) *Disk { return s.disks.get(id) }

// Family returns a family, or nil.
func (s *State) Family(id placement.Family) *Family { return s.families.get(id) }

// FamilyGone reports whether a family is dropped or deleted. A family that is newer than this state is not
// gone.
func (s *State) FamilyGone(id placement.Family) bool {
	if f := s.families.get(id); f != nil {
		return f.Dropped
	}
	return id != 0 && id < s.nextFamily
}

// Families returns all families, including dropped ones, sorted by id.
func (s *State) Families() []*Family { return s.families.values() }

// Targets returns all targets, sorted by name.
func (s *State) Targets() []*Target { return s.targets.values() }

// Target returns the target of that name, or nil.
func (s *State) Target(name string) *Target { return s.targets.get(name) }

// Exports returns where a disk is mapped, by target and LUN. The caller must not
// change the slice.
func (s *State) Exports(disk ID) []Export { return s.exports.get(disk) }

func (s *State) setTarget(t *Target) {
	var had []LUN
	if old := s.targets.get(t.Name); old != nil {
		had = old.LUNs
	}
	s.targets.set(t.Name, t)
	s.updateExports(t.Name, had, t.LUNs)
}

func (s *State) dropTarget(t *Target) {
	s.targets.remove(t.Name)
	s.updateExports(t.Name, t.LUNs, nil)
}

// updateExports updates the index of exports after a change of a target's LUNs.
func (s *State) updateExports(target string, then, now []LUN) {
	for _, l := range then {
		if slices.ContainsFunc(now, l.same) {
			continue
		}
		rest := slices.DeleteFunc(slices.Clone(s.exports.get(l.Disk)), func(x Export) bool { return x == Export{target, l.Number} })
		if len(rest) > 0 {
			s.exports.set(l.Disk, rest)
		} else {
			s.exports.remove(l.Disk)
		}
	}
	for _, l := range now {
		if !slices.ContainsFunc(then, l.same) {
			x, list := Export{target, l.Number}, s.exports.get(l.Disk)
			at, _ := slices.BinarySearchFunc(list, x, compareExports)
			s.exports.set(l.Disk, slices.Insert(slices.Clone(list), at, x))
		}
	}
}

func compareExports(a, b Export) int {
	return cmp.Or(strings.Compare(a.Target, b.Target), cmp.Compare(a.LUN, b.LUN))
}

// DisksSince calls f for each disk that differs between old and s, in no particular order. f receives the old
// and the new version of the disk. The old version is nil for a new disk, and the new version is nil for a
// deleted one.
func (s *State) DisksSince(old *State, f func(then, now *Disk)) {
	changes(&old.disks.table, &s.disks.table, f)
}

// TargetsSince is like DisksSince, but reports changed targets.
func (s *State) TargetsSince(old *State, f func(then, now *Target)) {
	changes(&old.targets, &s.targets, f)
}

func (n *State) setFamily(f *Family) {
	n.families.set(f.ID, f)
	if f.Dropped || f.dropped.len() > 0 {
		n.dropped.set(f.ID, f)
	} else {
		n.dropped.remove(f.ID)
	}
}

// DroppedSince calls f for each family that differs between old and s and has space to free, because the
// family or one of its epochs is dropped. The calls are in the order of the families' numbers. The cost does
// not depend on the number of other families.
func (s *State) DroppedSince(old *State, f func(*Family)) {
	s.dropped.since(&old.dropped, func(_ placement.Family, then, now *Family) {
		if then != now && now != nil {
			f(now)
		}
	})
}

// FamiliesSince is like DisksSince, but reports changed families.
func (s *State) FamiliesSince(old *State, f func(then, now *Family)) {
	changes(&old.families, &s.families, f)
}

// ReservationsSince calls f for each disk whose reservations have changed since another
// state, in the order of their ids.
func (s *State) ReservationsSince(old *State, f func(disk ID)) {
	s.reservations.since(&old.reservations, func(id ID, then, now Reservation) {
		if then.Version != now.Version {
			f(id)
		}
	})
}

// Export is a LUN of a target, through which hosts reach a disk.
type Export struct {
	Target string
	LUN    uint16
}

func (s *State) Discovery() CHAP { return s.discovery }

// Reservation returns the reservation state of a disk. Its version is 0 if it was never set.
func (s *State) Reservation(disk ID) Reservation { return s.reservations.get(disk) }

// clone returns a copy whose maps and tables may be changed. Their values are shared, and must be replaced,
// not modified.
func (s *State) clone() *State {
	n := *s
	n.nodes = cloneMap(s.nodes)
	n.gmaps = cloneMap(s.gmaps)
	n.sessions = cloneMap(s.sessions)
	n.tokens = cloneMap(s.tokens)
	n.former = cloneMap(s.former)
	return &n
}

func cloneMap[K comparable, V any](m map[K]V) map[K]V {
	if m == nil {
		return map[K]V{}
	}
	return maps.Clone(m)
}

// UUID formats an ID in the standard form, as the API shows it.
func UUID(id ID) string {
	b := make([]byte, 0, 36)
	for _, part := range [...][]byte{id[0:4], id[4:6], id[6:8], id[8:10]} {
		b = append(hex.AppendEncode(b, part), '-')
	}
	return string(hex.AppendEncode(b, id[10:]))
}
