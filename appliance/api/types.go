package api

import (
	"strings"
	"time"
)

// Disk is a virtual disk.
type Disk struct {
	ID        string    `json:"id" doc:"UUID from which the disk's NAA name and serial number are derived"`
	Name      string    `json:"name" scope:"disk"`
	WWID      string    `json:"wwid" doc:"NAA name in hexadecimal, as in /dev/disk/by-id/wwn-0xWWID and scsi-3WWID"`
	Size      uint64    `json:"size" doc:"bytes"`
	Used      uint64    `json:"used" doc:"bytes used by the disk, its snapshots and its clones"`
	Own       uint64    `json:"own" doc:"the part of the used space that was written since the disk's last snapshot"`
	BlockSize int       `json:"block_size" doc:"logical block length in bytes, 512 or 4096"`
	WriteBack bool      `json:"write_back" doc:"writes are acknowledged before they are durable"`
	ReadOnly  bool      `json:"read_only"`
	Created   time.Time `json:"created"`
	Scheme    string    `json:"scheme" enum:"stripe,mirror,mirror3,parity:2+1,parity:2+2,parity:4+1,parity:4+2,parity:8+1,parity:8+2" doc:"one, two or three copies, or K data and M parity shards"`
	Parity    *Parity   `json:"parity,omitempty" doc:"absent unless the scheme has parity"`
	Limits    *Limits   `json:"limits,omitempty" doc:"absent if the disk has no limits"`
	Health    Health    `json:"health"`
	Exports   []Export  `json:"exports" doc:"where initiators find the disk"`
	URLs      []string  `json:"urls" scope:"other-target" doc:"iscsi://ADDRESS:PORT/TARGET/LUN of each export at each portal of the responding node"`
	Sessions  int       `json:"sessions" doc:"sessions at the responding node that are logged in to a target of the disk"`

	Footprint   uint64 `json:"footprint" doc:"bytes of the disk and its snapshots; data that clones share counts once, for the oldest disk; absent before petal 0.4"`
	InSnapshots uint64 `json:"in_snapshots,omitempty" doc:"the part of the footprint that the disk's snapshots hold"`

	Hosts []string `json:"hosts,omitempty" scope:"other-host" doc:"the first 64 of the hosts, groups and initiators to which its targets restrict it"`
	Open  bool     `json:"open,omitempty" doc:"every initiator can use it, from any address and without a secret"`
	CHAP  bool     `json:"chap,omitempty" doc:"it is exported, and all its targets need CHAP"`

	From          string `json:"from,omitempty" scope:"other-disk" doc:"the snapshot that it was cloned from, as DISK@NAME, unless that is deleted"`
	Snapshots     int    `json:"snapshots" doc:"number of snapshots, excluding the internal ones of a copy"`
	SnapshotsLeft int    `json:"snapshots_left" doc:"how many more snapshots the disk can have"`

	Home       string `json:"home,omitempty" doc:"the node that coordinates all writes of the disk; absent if the disk is spread over all nodes"`
	ActingHome string `json:"acting_home,omitempty" doc:"the node that does so at present, and that hosts prefer: the home, or the node that has taken over"`

	Class       string `json:"class,omitempty" doc:"class of the bricks that hold its data; absent for the class default, unless it has a sealed class"`
	SealedClass string `json:"sealed_class,omitempty" doc:"class of the bricks that hold its sealed data; absent if that is the same class"`

	Earlier []Health `json:"earlier,omitempty" doc:"health of the snapshots that kept an old scheme of the disk, one entry for each scheme"`

	Replica bool `json:"replica,omitempty" doc:"the disk is a replica of one in another cluster"`
	Part    bool `json:"part,omitempty" doc:"the disk holds the received part of an incomplete stream"`
	Stale   bool `json:"stale,omitempty" doc:"the temporary disk has lost data or was changed, so its transfer will start over"`

	Sender string `json:"sender,omitempty" doc:"name of the token with the role replica that may update the replica"`

	StoredAccess string `json:"stored_access,omitempty" doc:"for a disk in no target: the access rules that its clones inherit, or that a takeover applies"`

	Copy     *Copy  `json:"copy,omitempty" doc:"present while the disk is being copied from another; hosts see it when it is complete"`
	CopiedTo string `json:"copied_to,omitempty" scope:"other-disk" doc:"the disk that is being copied from this one; deleting that disk cancels the copy"`
	Clone    bool   `json:"clone,omitempty" doc:"the disk shares data with the disk that it was cloned from"`

	OffloadByMap bool `json:"offload_by_map,omitempty" doc:"copies that hosts offload become references to a snapshot"`

	Labels map[string]string `json:"labels,omitempty"`

	Policies        []string   `json:"policies,omitempty" scope:"-" doc:"the policies that protect the disk"`
	PolicySnapshots int        `json:"policy_snapshots,omitempty" doc:"how many of its snapshots policies have taken; these do not keep the disk from being deleted"`
	BackedUpTo      []string   `json:"backed_up_to,omitempty" scope:"-" doc:"the stores for which the disk has a backup plan"`
	LastBackup      *time.Time `json:"last_backup,omitempty" doc:"creation time of the snapshot in the newest backup of these plans; absent if there is none"`

	Pending []PendingLock `json:"pending,omitempty" scope:"cluster" doc:"the changes of its protection that have not taken effect yet"`

	Waits *Waits `json:"waits,omitempty" scope:"cluster" doc:"only when one disk is requested, and only if it has completed commands in the last few seconds"`
}

// HostsText says in a few words who can use the disk.
func (d Disk) HostsText() string {
	who := strings.Join(d.Hosts, " ")
	if len(d.Hosts) > 3 {
		who = strings.Join(d.Hosts[:3], " ") + " and others"
	}
	switch {
	case d.Open:
		return "OPEN TO ALL"
	case len(d.Exports) == 0:
		return "-"
	case who == "" && d.CHAP:
		return "any with CHAP"
	case who == "": // it is restricted by subnets, or the node runs petal 0.3
		return "(see its target)"
	case !d.CHAP:
		return who + " (no CHAP)"
	}
	return who
}

// Copy is the progress of a disk that is being copied from another one.
type Copy struct {
	Of       string `json:"of" scope:"other-disk" doc:"the source disk"`
	Snapshot string `json:"snapshot,omitempty" doc:"the snapshot that is being copied; empty: the disk itself"`
	Percent  int    `json:"percent" doc:"progress of the current pass"`
	Replaces bool   `json:"replaces,omitempty" doc:"the copied data will replace that of the source, and this disk will disappear"`
	Pass     int    `json:"pass" doc:"number of the pass; each later pass copies the changes made during the previous one"`
	Waits    string `json:"waits,omitempty" doc:"why the copy is waiting; it is retried"`

	Verifying bool `json:"verifying,omitempty" doc:"the copied data is being read back, so that it can replace that of the source"`
	Verified  int  `json:"verified,omitempty" doc:"progress of that, in percent"`
}

// Export is a target and a LUN at which hosts can reach a disk.
type Export struct {
	Target string `json:"target" scope:"other-target"`
	LUN    uint16 `json:"lun"`
}

// AnyParity selects the parity scheme that suits the number of nodes.
const AnyParity = "parity"

// NewDisk is a request for a disk.
type NewDisk struct {
	Name      string  `json:"name" scope:"disk"`
	Size      uint64  `json:"size,omitempty" doc:"bytes, a multiple of the block size; clones and copies have the size of their source"`
	From      string  `json:"from,omitempty" scope:"disk" doc:"clone this snapshot, DISK@NAME, with its block size and scheme"`
	Copy      bool    `json:"copy,omitempty" doc:"copy the source (DISK or DISK@NAME) in the background instead of cloning it; the scheme may differ"`
	BlockSize int     `json:"block_size,omitempty" doc:"512 (default) or 4096"`
	WriteBack bool    `json:"write_back,omitempty"`
	ReadOnly  bool    `json:"read_only,omitempty"`
	Scheme    string  `json:"scheme,omitempty" enum:"stripe,mirror,mirror3,parity,parity:2+1,parity:2+2,parity:4+1,parity:4+2,parity:8+1,parity:8+2" doc:"default: the source's, or by the drives"`
	Home      string  `json:"home,omitempty" scope:"-" doc:"the name of a node, auto, follow, or none (default); a clone has the home of its source"`
	Target    string  `json:"target,omitempty" scope:"target" doc:"target for the disk, created if necessary; default: IQN_BASE:NAME, with a number if that exists"`
	LUN       *uint16 `json:"lun,omitempty" doc:"0 to 255; default: the lowest free number, preferring one that no other disk has had"`
	NoExport  bool    `json:"no_export,omitempty" doc:"do not map it to any target"`

	Class       string `json:"class,omitempty" scope:"-" doc:"class of the bricks for its data, such as ssd or hdd; default: the source's, or the class for new disks"`
	SealedClass string `json:"sealed_class,omitempty" scope:"-" doc:"for a disk with parity, the class to which sealing moves the data; default: the same class"`

	Host       string   `json:"host,omitempty" scope:"group" doc:"host that gets the disk, with CHAP; excludes initiators, open, no_export, target and lun"`
	Initiators []string `json:"initiators,omitempty" scope:"host" doc:"initiators and groups for the target, which must be new and is deleted with the disk; default: the source's, else nobody"`
	Open       bool     `json:"open,omitempty" doc:"export it to every initiator that may log in to the target, and ignore the access rules of its source"`

	Labels map[string]string `json:"labels,omitempty" scope:"-" doc:"at most 16; a clone or copy does not inherit the labels of its source"`
}

// These values can be given in place of a node's name as the home of a disk.
const (
	AutoHome = "auto" // the node that is the home of the fewest disks
	NoHome   = "none" // the disk is spread over all nodes

	FollowHome = "follow" // the node on whose machine the disk's host runs; until there is one, the disk keeps its layout
)

// HomeLabel is the key of a label. Its value is FollowHome on a disk whose home follows its host, and MovingHome on the temporary copy
// that moves such a home. Petal cancels that copy if the disk is deleted, rolled back or converted.
const HomeLabel, MovingHome = "petal-home", "moving"

// Follows reports whether the home of the disk follows its host.
func (d Disk) Follows() bool { return d.Labels[HomeLabel] == FollowHome }

// DeleteDisk holds the options for deleting a disk.
type DeleteDisk struct {
	Force     bool `query:"force" doc:"delete it even if initiators use it"`
	Snapshots bool `query:"snapshots" doc:"delete its snapshots, too"`

	Permanently bool `query:"permanently" doc:"bypass the trash; only on the admin socket"`
}

// DiskChange changes the settings whose fields are not nil.
type DiskChange struct {
	Name      *string `json:"name,omitempty" scope:"disk" doc:"a new name; the disk keeps its identity, LUNs and targets"`
	Size      *uint64 `json:"size,omitempty" doc:"bytes"`
	Shrink    bool    `json:"shrink,omitempty" doc:"allow a smaller size; the earlier contents go into the trash"`
	Force     bool    `json:"force,omitempty" doc:"shrink it or make it write-back even if hosts use it; with clear_loss, let hosts read zeros or older data in the lost blocks"`
	WriteBack *bool   `json:"write_back,omitempty"`
	ReadOnly  *bool   `json:"read_only,omitempty"`
	Scheme    *string `json:"scheme,omitempty" enum:"stripe,mirror,mirror3,parity,parity:2+1,parity:2+2,parity:4+1,parity:4+2,parity:8+1,parity:8+2" doc:"converted in the background; see copied_to"`
	Home      *string `json:"home,omitempty" scope:"-" doc:"the name of a node, auto, follow or none; converted in the background; see copied_to"`
	Flatten   bool    `json:"flatten,omitempty" doc:"make a clone independent of its origin, in the background"`
	ClearLoss bool    `json:"clear_loss,omitempty" doc:"fill lost blocks from a drive that has returned, and stop reporting the loss; blocks that a recovery has not found then read as zeros"`

	Class       *string `json:"class,omitempty" scope:"-" doc:"class of the bricks for its data; converted in the background; see copied_to"`
	SealedClass *string `json:"sealed_class,omitempty" scope:"-" doc:"for a disk with parity, the class to which sealing moves the data; converted in the background"`

	Limits       *LimitsChange `json:"limits,omitempty"`
	OffloadByMap *bool         `json:"offload_by_map,omitempty" doc:"offloaded copies become references to a snapshot instead of copying data"`

	Sender *string `json:"sender,omitempty" scope:"cluster" doc:"name of the token with the role replica that may update the replica; empty: none"`

	Labels *LabelsChange `json:"labels,omitempty"`

	Permanently bool `json:"permanently,omitempty" doc:"with shrink, bypass the trash; only on the admin socket"`
}

// LUN is a disk in a target.
type LUN struct {
	Number uint16 `json:"lun"`
	Disk   string `json:"disk" doc:"the disk's name"`

	Initiators []string `json:"initiators,omitempty" doc:"the mask: initiators and groups that see the LUN; absent: all that may log in"`
}

// Target is an iSCSI target.
type Target struct {
	Name       string   `json:"name" scope:"target"`
	LUNs       []LUN    `json:"luns"`
	Initiators []string `json:"initiators" doc:"initiators and groups that may log in; empty: all"`
	CHAP       CHAP     `json:"chap" doc:"the account for initiators that have no entry in the field users"`
	Sessions   int      `json:"sessions" doc:"sessions at the responding node"`

	Users        []CHAPUser `json:"users,omitempty" doc:"further accounts; if there are any, an initiator needs an account to log in"`
	Subnets      []string   `json:"subnets,omitempty" doc:"subnets that may log in; absent: all"`
	Nodes        []string   `json:"nodes,omitempty" doc:"nodes that offer the target; absent: all"`
	PortalGroups []uint16   `json:"portal_groups,omitempty" doc:"portal groups that offer the target; absent: all"`
	Portals      []string   `json:"portals,omitempty" doc:"ADDRESS:PORT of the portals in those portal groups that offer the target"`

	Version string `json:"version,omitempty" doc:"changes with the access list, the LUNs and the masks; send it in the header If-Match to make a change depend on it"`
}

// CHAP holds the user names of an account. It never contains secrets.
type CHAP struct {
	User       string `json:"user,omitempty" doc:"the initiator's user; empty: no authentication"`
	MutualUser string `json:"mutual_user,omitempty" doc:"the target's user; empty: the target does not authenticate itself"`
}

// CHAPAccount sets users and secrets. An empty user removes them.
type CHAPAccount struct {
	User         string `json:"user" scope:"-"`
	Secret       string `json:"secret,omitempty" scope:"-" doc:"12 to 255 bytes"`
	MutualUser   string `json:"mutual_user,omitempty" scope:"-"`
	MutualSecret string `json:"mutual_secret,omitempty" scope:"-" doc:"12 to 255 bytes, not the same as secret; if it is omitted, an unchanged mutual_user keeps its secret"`
}

// Session is the session of one initiator.
type Session struct {
	ID           string    `json:"id" doc:"the name of the session in other requests"`
	Target       string    `json:"target" scope:"target"`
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
	Node        string     `json:"node"`
	Version     string     `json:"version"`
	State       string     `json:"state" enum:"ok,degraded,suspended,draining" doc:"degraded: there are problems; suspended: the node cannot serve disks now"`
	ClusterID   string     `json:"cluster_id"`
	Incarnation uint64     `json:"incarnation" doc:"number of starts of this node"`
	PID         int        `json:"pid"`
	Started     time.Time  `json:"started"`
	RecoveryMS  float64    `json:"recovery_ms" doc:"time from start to serving, in milliseconds"`
	Portals     []Portal   `json:"portals"`
	Bricks      []Brick    `json:"bricks"`
	Cache       Cache      `json:"cache"`
	Cluster     Cluster    `json:"cluster"`
	Disks       int        `json:"disks"`
	Snapshots   int        `json:"snapshots" doc:"number of the snapshots of all disks"`
	Unhealthy   []Unwell   `json:"unhealthy" doc:"the disks that are not healthy"`
	Lost        []LostData `json:"lost,omitempty" doc:"the disks and snapshots that have unreadable blocks"`
	Resync      []Resync   `json:"resync" doc:"copies that this node is catching up on"`
	Scrub       *Scrub     `json:"scrub,omitempty" doc:"scrub status without the findings"`
	Jobs        []Job      `json:"jobs,omitempty" doc:"the jobs of this node that have a rate or an expected end"`
	Targets     int        `json:"targets"`
	Sessions    int        `json:"sessions"`
	Config      string     `json:"config,omitempty" doc:"the node's configuration file; empty if it was started without one"`
	Problems    []string   `json:"problems" doc:"problems that need an administrator; empty if there are none"`

	UnusedBricks []string `json:"unused_bricks,omitempty" doc:"paths in petal.toml that the node does not use, because they may be drives that were removed"`

	IQNBase string `json:"iqn_base,omitempty" doc:"the node's iscsi.iqn_base, with which the names of new targets begin; absent before petal 0.4"`

	Access *Access `json:"access,omitempty" doc:"the caller's own token; absent on the admin socket, and before petal 0.3"`

	Conditions []Condition `json:"conditions" doc:"one for each entry of problems, in the same order, followed by the nodes and bricks that are out of service"`
}

// Portal is one listening address.
type Portal struct {
	Listen string `json:"listen"`
	Group  uint16 `json:"group"`
	State  string `json:"state" enum:"listening,closed" doc:"closed: the node cannot serve disks now"`
	Error  string `json:"error,omitempty" doc:"why it failed to listen"`
}

// Brick is a directory on a drive in which the node stores data.
type Brick struct {
	Path            string  `json:"path"`
	State           string  `json:"state" enum:"ok,failed"`
	Error           string  `json:"error,omitempty" doc:"why it has failed"`
	Opening         bool    `json:"opening,omitempty" doc:"it is still being opened, and its state is failed until then"`
	Encrypted       bool    `json:"encrypted,omitempty" doc:"it is open, and all its drives are encrypted with dm-crypt"`
	Locked          bool    `json:"locked,omitempty" doc:"its drive has not been unlocked, and its state is failed until then"`
	Direct          bool    `json:"direct" doc:"reads and writes bypass the page cache"`
	Used            uint64  `json:"used" doc:"bytes"`
	Available       uint64  `json:"available" doc:"bytes"`
	Total           uint64  `json:"total" doc:"bytes"`
	JournalUsed     uint64  `json:"journal_used" doc:"bytes"`
	JournalCapacity uint64  `json:"journal_capacity" doc:"bytes"`
	JournalDir      string  `json:"journal_dir,omitempty" doc:"the directory of its journal, if that is on another device"`
	JournalFailed   bool    `json:"journal_failed,omitempty" doc:"it has failed because the journal in journal_dir is missing, or that device has failed"`
	Drives          []Drive `json:"drives,omitempty" doc:"the physical drives under it, if they are known"`
	ChecksumErrors  uint64  `json:"checksum_errors" doc:"blocks that were unreadable or failed their checksum, since the node started"`
}

// Cache is the read cache.
type Cache struct {
	Used   uint64 `json:"used" doc:"bytes"`
	Budget uint64 `json:"budget" doc:"bytes"`
	Hits   uint64 `json:"hits" doc:"blocks"`
	Misses uint64 `json:"misses" doc:"blocks"`
}

// Limits restrict the I/O of a disk, summed over all hosts and nodes.
type Limits struct {
	IOPS      uint64 `json:"iops" doc:"reads and writes per second; 0: no limit"`
	Bandwidth uint64 `json:"bandwidth" doc:"bytes per second; 0: no limit"`
	Burst     uint64 `json:"burst" doc:"seconds for which unused allowance can accumulate"`
}

// LimitsChange changes the limits whose fields are not nil.
type LimitsChange struct {
	IOPS      *uint64 `json:"iops,omitempty" doc:"reads and writes per second, at least 10; 0: no limit"`
	Bandwidth *uint64 `json:"bandwidth,omitempty" doc:"bytes per second, at least a million; 0: no limit"`
	Burst     *uint64 `json:"burst,omitempty" doc:"seconds, at most one day"`
}
