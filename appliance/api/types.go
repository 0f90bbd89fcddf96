package api

import "time"

// Disk is a virtual disk.
type Disk struct {
	ID        string    `json:"id" doc:"UUID; the disk's NAA name and serial number come from it"`
	Name      string    `json:"name"`
	WWID      string    `json:"wwid" doc:"NAA name in hexadecimal: hosts have the disk as /dev/disk/by-id/wwn-0xWWID and scsi-3WWID, multipath as 3WWID"`
	Size      uint64    `json:"size" doc:"bytes"`
	Used      uint64    `json:"used" doc:"space in bytes that the data of the disk, its snapshots and its clones take"`
	Own       uint64    `json:"own" doc:"the part of used that the disk takes by itself: what was written since its last snapshot, and is still kept"`
	BlockSize int       `json:"block_size" doc:"logical block length in bytes, 512 or 4096"`
	WriteBack bool      `json:"write_back" doc:"writes are acknowledged before they are durable"`
	ReadOnly  bool      `json:"read_only"`
	Created   time.Time `json:"created"`
	Scheme    string    `json:"scheme" enum:"stripe,mirror,mirror3,parity:2+1,parity:2+2,parity:4+1,parity:4+2,parity:8+1,parity:8+2" doc:"stripe: one copy; mirror: two; mirror3: three; parity:K+M: M+1 copies until data is sealed into K data and M parity shards"`
	Parity    *Parity   `json:"parity,omitempty" doc:"absent if its scheme has none"`
	Limits    *Limits   `json:"limits,omitempty" doc:"absent if it has none"`
	Health    Health    `json:"health"`
	Exports   []Export  `json:"exports" doc:"where initiators find the disk"`
	URLs      []string  `json:"urls" doc:"iscsi://ADDRESS:PORT/TARGET/LUN of each export at each portal of the node that answers"`
	Sessions  int       `json:"sessions" doc:"sessions at the node that answers, logged in to a target that exports it"`

	From          string `json:"from,omitempty" doc:"the snapshot of which it is a clone, as DISK@NAME, unless that is deleted"`
	Snapshots     int    `json:"snapshots" doc:"number of its snapshots, without those that a copy makes for itself"`
	SnapshotsLeft int    `json:"snapshots_left" doc:"how many more snapshots the disk and its clones can have together"`

	Earlier []Health `json:"earlier,omitempty" doc:"the health of its snapshots from before a change of its scheme, which they keep: one for each such scheme"`

	Replica bool `json:"replica,omitempty" doc:"the disk is a replica of one in another cluster"`
	Part    bool `json:"part,omitempty" doc:"the disk holds what has come so far of a snapshot that is being received"`

	StoredAccess string `json:"stored_access,omitempty" doc:"of a disk that is in no target: the access rules that its clones get, and that a replica gets when it is taken over"`

	Copy     *Copy  `json:"copy,omitempty" doc:"it is still being copied from another disk; hosts find it when it is whole"`
	CopiedTo string `json:"copied_to,omitempty" doc:"the disk that is being copied from it; deleting that gives it up"`
	Clone    bool   `json:"clone,omitempty" doc:"it shares data with the disk that it was made of"`

	OffloadByMap bool `json:"offload_by_map,omitempty" doc:"copies that hosts offload become references to a snapshot"`
}

// Copy says how far a disk is that is being copied from another one.
type Copy struct {
	Of       string `json:"of" doc:"the other one"`
	Snapshot string `json:"snapshot,omitempty" doc:"of that; empty: as it was when copying began"`
	Percent  int    `json:"percent" doc:"how much of it is copied"`
	Replaces bool   `json:"replaces,omitempty" doc:"the other one goes on with the copied data, and this one is gone then"`
	Pass     int    `json:"pass" doc:"from 2 on, what has changed meanwhile is copied"`
	Waits    string `json:"waits,omitempty" doc:"why it does not go on; it is tried again"`
}

// Export is a place where a disk can be reached.
type Export struct {
	Target string `json:"target"`
	LUN    uint16 `json:"lun"`
}

// AnyParity asks for the scheme with parity that suits the number of nodes.
const AnyParity = "parity"

// NewDisk asks for a disk.
type NewDisk struct {
	Name      string  `json:"name"`
	Size      uint64  `json:"size,omitempty" doc:"bytes, a multiple of the block size; a clone has that of its snapshot, and a copy that of the disk"`
	From      string  `json:"from,omitempty" doc:"make it a clone of this snapshot, DISK@NAME; block_size and scheme are those of the snapshot"`
	Copy      bool    `json:"copy,omitempty" doc:"copy from (DISK or DISK@NAME) in the background instead: the disk has its own data, and may have another scheme"`
	BlockSize int     `json:"block_size,omitempty" doc:"512 (default) or 4096"`
	WriteBack bool    `json:"write_back,omitempty"`
	ReadOnly  bool    `json:"read_only,omitempty"`
	Scheme    string  `json:"scheme,omitempty" enum:"stripe,mirror,mirror3,parity,parity:2+1,parity:2+2,parity:4+1,parity:4+2,parity:8+1,parity:8+2" doc:"parity: what the number of nodes allows; default: mirror if there are two nodes with disks, else stripe; a copy: that of the first disk"`
	Target    string  `json:"target,omitempty" doc:"target that exports it, made if missing; default: the node's IQN base, a colon and the name"`
	LUN       *uint16 `json:"lun,omitempty" doc:"0 to 255; default: the lowest free one of that target; one that another disk has had only if no other is free"`
	NoExport  bool    `json:"no_export,omitempty" doc:"do not map it to any target"`

	Initiators []string `json:"initiators,omitempty" doc:"the initiators and groups that may log in to the target, which must be new, and is deleted with the disk; default: a clone or copy gets the access rules of its source, and otherwise all may"`
	Open       bool     `json:"open,omitempty" doc:"a clone or copy does not get the access rules of its source: every initiator that may log in to the target can use it"`
}

// DeleteDisk says what may go with a disk.
type DeleteDisk struct {
	Force     bool `query:"force" doc:"delete it even if initiators use it"`
	Snapshots bool `query:"snapshots" doc:"delete its snapshots, too"`
}

// DiskChange changes what is not nil.
type DiskChange struct {
	Name      *string `json:"name,omitempty" doc:"a new name; the disk's identity, LUNs and targets stay"`
	Size      *uint64 `json:"size,omitempty" doc:"bytes"`
	Shrink    bool    `json:"shrink,omitempty" doc:"allow a smaller size; the data beyond it is lost"`
	Force     bool    `json:"force,omitempty" doc:"shrink it even if initiators use it"`
	WriteBack *bool   `json:"write_back,omitempty"`
	ReadOnly  *bool   `json:"read_only,omitempty"`
	Scheme    *string `json:"scheme,omitempty" enum:"stripe,mirror,mirror3,parity,parity:2+1,parity:2+2,parity:4+1,parity:4+2,parity:8+1,parity:8+2" doc:"its data are copied to that in the background, while hosts use it; copied_to tells how far it is"`
	Flatten   bool    `json:"flatten,omitempty" doc:"a clone gets data of its own, in the same way"`
	ClearLoss bool    `json:"clear_loss,omitempty" doc:"the data that the disk has lost is restored, or not needed; it counts as healthy again"`

	Limits       *LimitsChange `json:"limits,omitempty"`
	OffloadByMap *bool         `json:"offload_by_map,omitempty" doc:"copies that hosts offload become references to a snapshot, which is kept for them; false: the data are copied"`
}

// LUN is a disk in a target.
type LUN struct {
	Number uint16 `json:"lun"`
	Disk   string `json:"disk" doc:"the disk's name"`

	Initiators []string `json:"initiators,omitempty" doc:"its mask: the initiators and groups that see it; absent: all that may log in"`
}

// Target is an iSCSI target.
type Target struct {
	Name       string   `json:"name"`
	LUNs       []LUN    `json:"luns"`
	Initiators []string `json:"initiators" doc:"initiators and groups that may log in; empty: all"`
	CHAP       CHAP     `json:"chap" doc:"the account of the initiators that have none in users"`
	Sessions   int      `json:"sessions" doc:"sessions at the node that answers"`

	Users        []CHAPUser `json:"users,omitempty" doc:"further accounts; with any, an initiator without an account can't log in"`
	Subnets      []string   `json:"subnets,omitempty" doc:"from which initiators may log in; absent: all"`
	Nodes        []string   `json:"nodes,omitempty" doc:"that offer the target; absent: all"`
	PortalGroups []uint16   `json:"portal_groups,omitempty" doc:"of these nodes, that offer the target; absent: all"`
}

// CHAP says which users authenticate themselves. It never contains secrets.
type CHAP struct {
	User       string `json:"user,omitempty" doc:"the initiator's user; empty: no authentication"`
	MutualUser string `json:"mutual_user,omitempty" doc:"the target's user; empty: the target does not authenticate itself"`
}

// CHAPAccount sets users and secrets. An empty user removes them.
type CHAPAccount struct {
	User         string `json:"user"`
	Secret       string `json:"secret,omitempty" doc:"12 to 255 bytes"`
	MutualUser   string `json:"mutual_user,omitempty"`
	MutualSecret string `json:"mutual_secret,omitempty" doc:"12 to 255 bytes, not the same as secret"`
}

// Session is one initiator logged in.
type Session struct {
	ID           string    `json:"id" doc:"the name of the session in other requests"`
	Target       string    `json:"target"`
	Initiator    string    `json:"initiator"`
	ISID         string    `json:"isid"`
	TSIH         uint16    `json:"tsih"`
	Remote       string    `json:"remote"`
	Portal       string    `json:"portal"`
	HeaderDigest bool      `json:"header_digest"`
	DataDigest   bool      `json:"data_digest"`
	Since        time.Time `json:"since"`
	Outstanding  int       `json:"outstanding" doc:"commands in flight"`
}

// Login describes an initiator that is logged in to a target.
type Login struct {
	Initiator string `json:"initiator"`
	Node      string `json:"node" doc:"the node where it is logged in"`
}

// Status is the state of a node, and what it knows about the cluster.
type Status struct {
	Node        string    `json:"node"`
	Version     string    `json:"version"`
	State       string    `json:"state" enum:"ok,degraded,suspended,draining" doc:"degraded: something is listed under problems; suspended: the node may not serve disks now"`
	ClusterID   string    `json:"cluster_id"`
	Incarnation uint64    `json:"incarnation" doc:"starts of this node so far"`
	PID         int       `json:"pid"`
	Started     time.Time `json:"started"`
	RecoveryMS  float64   `json:"recovery_ms" doc:"time from start to serving, in milliseconds"`
	Portals     []Portal  `json:"portals"`
	Bricks      []Brick   `json:"bricks"`
	Cache       Cache     `json:"cache"`
	Cluster     Cluster   `json:"cluster"`
	Disks       int       `json:"disks"`
	Snapshots   int       `json:"snapshots" doc:"number of the snapshots of all disks"`
	Unhealthy   []Unwell  `json:"unhealthy" doc:"the disks that are not healthy"`
	Resync      []Resync  `json:"resync" doc:"copies that this node is catching up on"`
	Scrub       *Scrub    `json:"scrub,omitempty" doc:"without the findings"`
	Targets     int       `json:"targets"`
	Sessions    int       `json:"sessions"`
	Config      string    `json:"config,omitempty" doc:"the file that the node reads; empty: it was started without one"`
	Problems    []string  `json:"problems" doc:"what an operator should look at; empty when all is well"`

	Conditions []Condition `json:"conditions" doc:"one for each of problems, in the same order; then the nodes and bricks that are out of service"`
}

// Portal is one listening address.
type Portal struct {
	Listen string `json:"listen"`
	Group  uint16 `json:"group"`
	State  string `json:"state" enum:"listening,closed" doc:"closed: the node may not serve disks now"`
	Error  string `json:"error,omitempty" doc:"why it does not listen though it may"`
}

// Brick is one disk of the node.
type Brick struct {
	Path            string `json:"path"`
	State           string `json:"state" enum:"ok,failed"`
	Error           string `json:"error,omitempty" doc:"why it has failed"`
	Opening         bool   `json:"opening,omitempty" doc:"it is not open yet, and counts as failed until then"`
	Direct          bool   `json:"direct" doc:"reads and writes bypass the page cache"`
	Used            uint64 `json:"used" doc:"bytes"`
	Available       uint64 `json:"available" doc:"bytes"`
	Total           uint64 `json:"total" doc:"bytes"`
	JournalUsed     uint64 `json:"journal_used" doc:"bytes"`
	JournalCapacity uint64 `json:"journal_capacity" doc:"bytes"`
	ChecksumErrors  uint64 `json:"checksum_errors" doc:"blocks read that failed their checksum, since the start"`
}

// Cache is the read cache.
type Cache struct {
	Used   uint64 `json:"used" doc:"bytes"`
	Budget uint64 `json:"budget" doc:"bytes"`
	Hits   uint64 `json:"hits" doc:"blocks"`
	Misses uint64 `json:"misses" doc:"blocks"`
}
