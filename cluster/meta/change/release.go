package change

import "fmt"

// Release is the number of this release. The nodes of a cluster are at most one release apart, and the
// commands that a release introduces are accepted once every member runs it:
//
//	1  one node: disks, targets, reservations
//	2  petal 0.1: several nodes: members, links, leases, barriers
//	3  petal 0.2: cluster-wide SCSI state, recovery from a lost majority, data moves, parity, scrubs
//	4  petal 0.3: inherited access rules, failures of background work, the callers of events
//	5  petal 0.4
//	6  petal 0.5
//
// The result of applying a command never changes, because logs that older releases wrote are replayed. New
// behaviour needs a new field in the command, which proposers set only if State.Supports reports that all
// nodes know it.
const Release = 6

// Version returns the version of petal that people know a release by, such as "0.2".
func Version(release uint32) string {
	versions := [Release + 1]string{"pre-0.1", "pre-0.1", "0.1", "0.2", "0.3", "0.4", "0.5"}
	if release > Release {
		return fmt.Sprintf("post-%s (release %d)", versions[Release], release)
	}
	return versions[release]
}

// A Feature is behaviour that older nodes lack. Its value is the release that introduced it.
type Feature uint32

// The features of petal 0.2.
const (
	Questions          Feature = 3 // nodes answer wire.Ask
	NodeKeys           Feature = 3 // nodes are known by their public keys
	NodeRenames        Feature = 3 // a node can change its name
	SeveralBricks      Feature = 3 // a node has several bricks and reports their space
	DataMoves          Feature = 3 // a placement has many links, which move between nodes
	LinkBatches        Feature = 3 // one command changes many links
	EarlyMarks         Feature = 3 // a head tells a new member in advance which chunks it lacks
	LossRecords        Feature = 3 // the state records which disks have lost data
	Scrubs             Feature = 3 // links are scrubbed
	LUNReuse           Feature = 3 // a LUN can be used again if no host remembers it
	FreeformACLs       Feature = 3 // an access list can hold names that are not iqn., eui. or naa.
	SharedReservations Feature = 3 // all formats of a reservation, and hard barriers
	Replications       Feature = 3 // disks are replicated to other clusters
	Deliveries         Feature = 3 // the state records which notifications were sent
)

// The features of petal 0.3.
const (
	Callers            Feature = 4 // events name the caller of their command
	PlainEvents        Feature = 4 // events need not keep the wording of 0.2, nor its rules for dropping repetitions
	Guards             Feature = 4 // a disk keeps the access rules of its last target
	LastingTokens      Feature = 4 // access tokens survive the removal of a node
	AddressSwaps       Feature = 4 // a starting node takes an address that is recorded for another node
	ClusterTimeScale   Feature = 4 // a node adopts the cluster's time scale, which can change
	Troubles           Feature = 4 // the state records failures of background work
	SnapshotRenames    Feature = 4 // a snapshot can be renamed
	Locks              Feature = 4 // snapshots can be locked, and the cluster keeps a clock for deadlines
	TemporarySnapshots Feature = 4 // a temporary snapshot stays for as long as its node uses it
	MovingMerges       Feature = 4 // a merge moves map entries, or erases each block that it has copied; blocks can be marked as lost
	ExactLoss          Feature = 4 // bricks can be given up, disks have gaps, and heads list the lost blocks
	ShardLabels        Feature = 4 // the holders of shards keep labels, from which lost seals are restored
	LongRuns           Feature = 4 // one call reads or stores up to 16 MiB of shards
	LazyEpochs         Feature = 4 // deleted epochs are removed even while a node is down
	DiskHistories      Feature = 4 // MaxSnapshots applies to each disk, not to a family, and deleted snapshots do not count
	Conversions        Feature = 4 // a change of scheme or a flatten includes the disk's snapshots
	ClockChecks        Feature = 4 // a time in the future is taken to come from a wrong clock
	NoDowngrade        Feature = 4 // a node cannot join or start with an older release than the cluster has
	Replacements       Feature = 4 // another machine can take the place of a dead node
	Trashes            Feature = 4 // deleted disks, and the contents before a rollback or shrink, can go into a trash
	Backups            Feature = 4 // disks are backed up to stores
	Users              Feature = 4 // people log in with passwords, links or OpenID Connect
	ClusterReceivers   Feature = 4 // the state holds notification settings
	Checkups           Feature = 4 // a node examines its machine on request, and accepts probes of the network
	EqualBricks        Feature = 4 // a node starts without its first brick, and any brick can be removed or replaced
	EncryptedBricks    Feature = 4 // the state records which bricks are encrypted or locked, and can require encryption
	DriveClasses       Feature = 4 // bricks and placements have classes
	SlowDrives         Feature = 4 // a node sets a slow drive aside, and answers whether its drives lag
	DiskLabels         Feature = 4 // disks have labels
	Hosts              Feature = 4 // a group can be a host, and a node answers which initiators have tried to log in
	DiskHomes          Feature = 4 // one node can head all links of a disk
	JobLists           Feature = 4 // a node answers which background jobs it runs
	Records            Feature = 4 // a node answers with its history, its audit records and the growth of its bricks
)

// The features of petal 0.4.
const (
	TravellingLoss   Feature = 5 // received snapshots and backup plans record the losses of their sources
	SavedSettings    Feature = 5 // the settings are saved in backup stores, and targets can be recreated from them
	ExpiryPauses     Feature = 5 // a backup plan can pause the deletion of expired backups
	KeptCopies       Feature = 5 // a copy that is replaced in its brick's absence is kept until it is certainly not needed
	LastWrites       Feature = 5 // the record of a loss tells whether at most the last writes are missing
	Checkpoints      Feature = 5 // a node answers which records a brick would keep without its journal
	FencedChanges    Feature = 5 // a node answers when its hosts' older commands can no longer take effect
	PassedFlushes    Feature = 5 // a node passes a flush to the node that caches the disk's writes
	ChargedLocks     Feature = 5 // the locks that a token sets count against its quota
	DelayedRetention Feature = 5 // a shorter retention of a schedule or a replication waits for WeakeningDelay
	ListVersions     Feature = 5 // a change of an access list or a mask can depend on the version of its target
	HardDiskClasses  Feature = 5 // a class of hard disks stays one when it is renamed
	SettledClass     Feature = 5 // the class for new disks is recorded, so that new drives do not change it
	BoundNames       Feature = 5 // a command can state which disks and snapshots its names mean
	MissedMoves      Feature = 5 // survivors keep marks for the moves that were in flight when a member failed, and list them
	PacedMarks       Feature = 5 // a member that returns gets early marks too, and all tell the head when they can take more
	Pools            Feature = 5 // the disks of a large cluster are divided among several placements
	ExactCapacities  Feature = 5 // the state records which capacities of bricks are exact
	JobMessages      Feature = 5 // a message states that it is for a background job
	SharedMerges     Feature = 5 // the nodes divide the merges among themselves
	TimedCommands    Feature = 5 // a reply can tell where a command has waited, and a node answers with the waits of its disks
	GroupedCommands  Feature = 5 // the events of a scrub name the command by its place in the group cluster
	GreyFailures     Feature = 5 // nodes probe their paths, and the leader sets an unreliable node aside
	SharedBackups    Feature = 5 // the nodes divide the backup plans among themselves, and answer which ones they decline
	HeldReplies      Feature = 5 // a coordinator delays the reply to a write while a member's journal is nearly full
	StoreOptions     Feature = 5 // a backup store has options and can move, and the state records the checks of its backups
	Policies         Feature = 5 // policies protect the disks that they select
	RestoreJobs      Feature = 5 // the state records restores from backups, and nodes pass a lent key on to each other
	InferredGaps     Feature = 5 // a disk whose placement a recovery has inferred has a gap
	RequiredCHAP     Feature = 5 // a command can give a disk to a host only with CHAP
	BrickSequences   Feature = 5 // the state records the sequence number of each brick's superblock
	DivergedCopies   Feature = 5 // a member reports that its copy may differ from the others
	VerifiedCopies   Feature = 5 // the copy of a disk is read back before it replaces the disk
)

// The features of petal 0.5.
const (
	ProtectionAlerts Feature = 6 // a command that reduces the protection of a disk logs an event
	TokenMakers      Feature = 6 // access tokens record their makers and can be bound to a host, and there is the role creator
	FullBricks       Feature = 6 // the state records that a brick has failed only for lack of space
	LastingRepairs   Feature = 6 // whatever a kept copy can repair stays repairable through merges, conversions and further losses
	ProvenTransfers  Feature = 6 // only a transfer can label a disk as its own; such a disk bypasses the trash, and its rename can demand its contents
	BoundLUNs        Feature = 6 // a command that unmaps a LUN can state which disk it means
	UsableDisks      Feature = 6 // a new disk gets no link that is out of service
	OwnedDisks       Feature = 6 // a host has its secret, stored rules forget a host that has lost the disk, and the trash keeps exports
	DefaultTrash     Feature = 6 // the nodes turn the trash on, unless it has ever been set
	TrashRules       Feature = 6 // a command can bypass the trash, or keep its promise; a disk returns from it to its plans
)

// In reports whether a release has the feature.
func (f Feature) In(release uint32) bool { return release >= uint32(f) }
