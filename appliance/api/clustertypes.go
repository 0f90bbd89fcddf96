package api

import (
	"strings"
	"time"
)

// Cluster is the state of the cluster, as far as the node knows it.
type Cluster struct {
	ID      string   `json:"id"`
	Name    string   `json:"name,omitempty"`
	Nodes   int      `json:"nodes"`
	Up      int      `json:"up" doc:"number of nodes that are not marked down; without a quorum, the number that this node hears from"`
	Voters  []string `json:"voters" doc:"nodes whose majority forms a quorum"`
	Leader  string   `json:"leader,omitempty" doc:"empty if this node knows of no leader"`
	Quorum  bool     `json:"quorum" doc:"this node has recently heard from a majority of the voters"`
	Lease   bool     `json:"lease" doc:"this node may serve disks"`
	CutOff  []string `json:"cut_off,omitempty" doc:"nodes that other nodes can reach but this node cannot; this node then closes its portals"`
	Alone   bool     `json:"alone" doc:"cluster.listen is not set, so no other node can join"`
	Plain   bool     `json:"plain,omitempty" doc:"this node talks to the others without TLS (cluster.plain)"`
	Release uint32   `json:"release" doc:"lowest protocol release among the nodes: 2 is petal 0.1, 3 is 0.2, 4 is 0.3, 5 is 0.4, 6 is 0.5"`

	TimeScale *TimeScale `json:"time_scale,omitempty" doc:"absent before petal 0.3"`
	Encrypted bool       `json:"encrypted,omitempty" doc:"the cluster requires encrypted bricks"`
}

// Health describes whether a disk can be used, and which failures would interrupt it or lose data.
type Health struct {
	State  string     `json:"state" enum:"healthy,degraded,unavailable,unknown" doc:"degraded: less redundancy, or data_lost; unavailable: not all data is served; unknown: this node has no quorum"`
	Served int        `json:"served_percent" doc:"share of the disk that is served, in percent"`
	Since  *time.Time `json:"since,omitempty"`
	Why    []string   `json:"why,omitempty"`
	Fix    []string   `json:"fix,omitempty" doc:"what to do about it"`
	Risks  []Risk     `json:"risks,omitempty" doc:"effects that the failure of one more node would have"`
	// A permanent loss is reported until an administrator clears it, or overwrites the lost blocks. State says only whether the disk is served.
	DataLost   bool       `json:"data_lost,omitempty" doc:"the disk has permanently lost data, of any kind and in any state; the conditions say what"`
	LostLinks  int        `json:"lost_links,omitempty" doc:"links that have permanently lost data; hosts read zeros or older data there"`
	LostSince  *time.Time `json:"lost_since,omitempty"`
	LastWrites bool       `json:"last_writes,omitempty" doc:"the loss is that of a journal or of most nodes: at most the last writes are missing, and perhaps none"`

	Conditions []Condition `json:"conditions,omitempty" doc:"state, why and fix are derived from these"`
}

// Risk describes the effect on a disk if one more node failed.
type Risk struct {
	Node     string `json:"node"`
	Percent  int    `json:"percent" doc:"share of the disk that would not be served"`
	Lost     bool   `json:"lost" doc:"that part of the disk has no other complete copy, so it is lost if the node never returns"`
	Majority bool   `json:"majority,omitempty" doc:"the cluster would lose its quorum, and no disk would be served"`
}

// Unwell is a disk that is not healthy.
type Unwell struct {
	Disk   string `json:"disk" scope:"disk"`
	Health Health `json:"health"`
}

// Node is a member of the cluster.
type Node struct {
	ID          uint32      `json:"id"`
	Name        string      `json:"name"`
	Kind        string      `json:"kind" enum:"data,witness"`
	Site        string      `json:"site,omitempty"`
	State       string      `json:"state" enum:"up,down,unheard,new,leaving" doc:"unheard: the responding node has no quorum and cannot reach it; new: joined but never started"`
	Since       *time.Time  `json:"since,omitempty" doc:"time when it went down"`
	Silent      bool        `json:"silent,omitempty" doc:"it is up, but the responding node has had no contact with it for a second"`
	Vote        string      `json:"vote" enum:"voter,learner,none"`
	Leader      bool        `json:"leader"`
	Self        bool        `json:"self" doc:"this is the responding node"`
	Incarnation uint64      `json:"incarnation" doc:"number of starts"`
	Release     uint32      `json:"release"`
	Version     string      `json:"version,omitempty" doc:"as printed by petal version; absent if the responding node does not know it"`
	Addresses   []string    `json:"addresses" doc:"addresses at which the other nodes reach it"`
	Portals     []string    `json:"portals" doc:"addresses at which initiators reach it"`
	Joined      time.Time   `json:"joined"`
	Full        int         `json:"full_percent,omitempty" enum:"80,95" doc:"one of its bricks is fuller than this percentage"`
	Links       int         `json:"links" doc:"number of links for which it stores a copy or shards; 0 if it holds no data"`
	Shards      int         `json:"shards,omitempty" doc:"number of those links for which it stores shards"`
	OlderCopies bool        `json:"older_copies,omitempty" doc:"it keeps an older copy of lost data, which links does not count"`
	Draining    bool        `json:"draining,omitempty" doc:"its data is moving to other nodes, and it receives no new data"`
	SetAside    bool        `json:"set_aside,omitempty" doc:"it works so badly that the cluster treats it as down"`
	Maintenance bool        `json:"maintenance,omitempty" doc:"it may be off for a while, and its copies are not recreated elsewhere"`
	Needed      bool        `json:"needed,omitempty" doc:"the cluster would lose its quorum without it"`
	Bricks      []NodeBrick `json:"bricks" doc:"its bricks"`
}

// Maintenance describes what happens to the disks while a node is off.
type Maintenance struct {
	Node   string   `json:"node"`
	On     bool     `json:"on"`
	Stops  []string `json:"stops" doc:"disks that are partly or wholly unavailable without the node"`
	Needed bool     `json:"needed,omitempty" doc:"the cluster would lose its quorum without the node, and no disk would be served"`
	Others []string `json:"others,omitempty" doc:"the other nodes in maintenance; stops and needed assume that they are off too"`
}

// WhoIsOff returns the case that Stops and Needed describe, such as "it is off".
func (m Maintenance) WhoIsOff() string {
	if len(m.Others) == 0 {
		return "it is off"
	}
	return "it is off together with " + strings.Join(m.Others, " and ") + " (also in maintenance)"
}

// NodeBrick is a brick as the cluster state records it.
type NodeBrick struct {
	Number uint32     `json:"number" doc:"number of the brick at its node; the first one is 0"`
	ID     string     `json:"id,omitempty" doc:"the hexadecimal ID in its superblock, which is also in the name of a journal on another device"`
	Path   string     `json:"path,omitempty" doc:"its directory; absent if the node has not reported it yet"`
	State  string     `json:"state" enum:"ok,failed,missing" doc:"failed: the node no longer uses it; missing: the node has not opened it"`
	Since  *time.Time `json:"since,omitempty" doc:"time of the failure"`
	Total  uint64     `json:"total" doc:"capacity in bytes; 0 if unknown"`
	Full   int        `json:"full_percent,omitempty" enum:"80,95" doc:"it is fuller than this percentage"`
	Links  int        `json:"links" doc:"number of links for which it stores a copy or shards"`
	Shards int        `json:"shards,omitempty" doc:"number of those links for which it stores shards"`

	Draining  bool `json:"draining,omitempty" doc:"its data is moving to other bricks, and it receives no new data"`
	Encrypted bool `json:"encrypted" doc:"all its drives are encrypted with dm-crypt; false until all nodes run petal 0.3"`
	Locked    bool `json:"locked,omitempty" doc:"it is missing because its drive has not been unlocked"`

	Class     string `json:"class,omitempty" doc:"absent for the class default"`
	Misplaced int    `json:"misplaced,omitempty" doc:"number of its links whose data belongs in another class, and has yet to move there"`
}

// Moves lists the data that is moving between nodes, or will move.
type Moves struct {
	Rebalance   bool      `json:"rebalance" doc:"automatic rebalancing is on"`
	Rebalancing bool      `json:"rebalancing,omitempty" doc:"a rebalance that an administrator requested is in progress"`
	Moves       []Move    `json:"moves"`
	Copying     []Copying `json:"copying" doc:"responding nodes that are copying data, for moves or after an outage"`
}

// Move describes the links whose copy on one node is being replaced by a copy on another.
type Move struct {
	From   string `json:"from,omitempty" doc:"empty if a missing copy is being replaced"`
	To     string `json:"to"`
	Links  int    `json:"links"`
	Shards int    `json:"shards,omitempty" doc:"how many of these links move shards instead of copies"`
	Bytes  uint64 `json:"bytes,omitempty" doc:"estimated total size; 0 if unknown"`

	FromBrick string `json:"from_brick,omitempty" doc:"the source brick, for a move within a node"`
	ToBrick   string `json:"to_brick,omitempty"`
}

// Copying describes a node that copies the data it lacks.
type Copying struct {
	Node          string  `json:"node"`
	Links         int     `json:"links" doc:"number of links for which it still has to copy data"`
	Left          uint64  `json:"left" doc:"bytes to copy"`
	Copied        uint64  `json:"copied" doc:"bytes copied so far"`
	Rate          float64 `json:"rate" doc:"bytes per second"`
	Seconds       float64 `json:"seconds_left" doc:"0 if unknown"`
	Unrecoverable uint64  `json:"unrecoverable,omitempty" doc:"remaining bytes that no node can supply"`
	Full          bool    `json:"full,omitempty" doc:"it is waiting for space on its brick"`
}

// NewToken is a request for a join token.
type NewToken struct {
	Seconds int64 `json:"seconds,omitempty" doc:"seconds until the token expires; default: 3600"`
	Uses    int   `json:"uses,omitempty" doc:"how many nodes may join with it; default 1"`
}

// Token is a join token. It is a secret.
type Token struct {
	Token   string    `json:"token"`
	Expires time.Time `json:"expires"`
	Uses    int       `json:"uses"`
}

// Link is a group of nodes that hold the same part of some disks.
type Link struct {
	ID      string     `json:"id"`
	Nodes   []string   `json:"nodes" doc:"nodes that hold the link; normally the first one orders the writes"`
	InSync  []string   `json:"in_sync" doc:"nodes that have every acknowledged write"`
	Filling []string   `json:"filling,omitempty" doc:"nodes that receive all new writes, but are still copying blocks that they missed"`
	Head    string     `json:"head" doc:"the node that orders the writes now"`
	Version uint64     `json:"version"`
	State   string     `json:"state" enum:"healthy,degraded,unavailable"`
	Since   *time.Time `json:"since,omitempty"`
	Disks   []string   `json:"disks"`
	Percent int        `json:"percent" doc:"share of each of these disks that the link holds"`

	Shards []ShardPlace `json:"shards,omitempty" doc:"locations of its sealed data: first the data shards, then the parity shards"`
}

// ShardPlace describes one of the K+M places in which a link stores its sealed data. Each place holds one shard
// of every stripe.
type ShardPlace struct {
	Node  string `json:"node,omitempty" doc:"absent if the shards are permanently lost"`
	To    string `json:"to,omitempty" doc:"the node that is receiving the shards"`
	Lacks bool   `json:"lacks,omitempty" doc:"the node lacks some of its shards"`
	Away  bool   `json:"away,omitempty" doc:"the node is down, or its brick has failed"`
}

// ForceLink declares that the copy of one node is valid, although it may lack acknowledged
// writes.
type ForceLink struct {
	Node       string `json:"node" doc:"the node whose copy is declared valid"`
	AcceptLoss bool   `json:"accept_loss" doc:"must be true: any writes that this copy has missed are lost"`
}

// Resync describes a copy that is catching up.
type Resync struct {
	Link    string  `json:"link"`
	Left    uint64  `json:"left" doc:"bytes to copy"`
	Copied  uint64  `json:"copied" doc:"bytes copied so far"`
	Rate    float64 `json:"rate" doc:"bytes per second"`
	Seconds float64 `json:"seconds_left" doc:"0 if unknown"`

	Unrecoverable uint64 `json:"unrecoverable,omitempty" doc:"remaining bytes that no node can supply; reads fail until they are rewritten"`
	Full          bool   `json:"full,omitempty" doc:"it is waiting for space on the brick"`
}

// Event is something that happened to the cluster.
type Event struct {
	Number uint64    `json:"number"`
	Time   time.Time `json:"time"`
	Kind   string    `json:"kind"`
	Node   string    `json:"node,omitempty"`
	Text   string    `json:"text"`
	By     string    `json:"by,omitempty" doc:"the caller whose request caused it; absent if the cluster acted by itself"`

	Attention bool   `json:"attention,omitempty" doc:"an administrator should act"`
	Resolved  bool   `json:"resolved,omitempty" doc:"it resolves the earlier events with the same subject"`
	Subject   string `json:"subject,omitempty" doc:"key shared by an alert and the event that resolves it; absent if no event will resolve it"`

	Code      string  `json:"code,omitempty" doc:"stable identifier of what happened, such as disk.created; may be absent if petal 0.2 wrote the event"`
	About     Subject `json:"about,omitzero" doc:"absent if the event is about the whole cluster"`
	Condition string  `json:"condition,omitempty" doc:"code of the condition that the event raises or resolves"`
	Severity  string  `json:"severity,omitempty" enum:"critical,warning,info" doc:"of that condition"`
}

// Access is an access token, which allows administration over the network.
type Access struct {
	Name    string     `json:"name"`
	Role    Role       `json:"role"`
	Created time.Time  `json:"created"`
	Expires *time.Time `json:"expires,omitempty" doc:"absent if it never expires"`
	State   string     `json:"state" enum:"good,expired,outdated" doc:"outdated: invalidated by the removal of a node while some node ran petal 0.2"`
	Token   string     `json:"token,omitempty" doc:"the secret; present only in the response that creates the token"`
	Maker   string     `json:"maker,omitempty" doc:"token NAME, user NAME or oidc NAME; absent for the admin socket, a login link, and tokens from before petal 0.5"`

	AccessLimits
	Used uint64 `json:"used,omitempty" doc:"sum of the sizes of the disks and locked snapshots that count against the quota, in bytes; absent unless the token has a prefix or the role replica"`
}

// AccessLimits restrict a token to a part of the cluster. They need petal 0.3 on all nodes, and Host needs 0.5.
type AccessLimits struct {
	Host        string `json:"host,omitempty" doc:"the token may use only this host's disks and secret, and is removed with the host; for the roles viewer and creator"`
	Prefix      string `json:"prefix,omitempty" doc:"the token may use only disks, targets, schedules and groups whose names begin with this text"`
	Quota       uint64 `json:"quota,omitempty" doc:"limit for the sum of the sizes of the disks with the prefix, or of the token's replicas, in bytes; default: none"`
	KeepFor     uint64 `json:"keep_for_seconds,omitempty" doc:"role replica: how long a snapshot stays after the sender no longer wants it; default: 7 days"`
	FollowRules bool   `json:"follow_rules,omitempty" doc:"role replica: the sender may change the access rules of existing replicas"`
}

// AccessChange changes those limits of a token whose fields are not nil.
type AccessChange struct {
	Quota       *uint64 `json:"quota,omitempty" doc:"bytes; 0: no quota"`
	KeepFor     *uint64 `json:"keep_for_seconds,omitempty" doc:"applies to the snapshots that the sender releases afterwards"`
	FollowRules *bool   `json:"follow_rules,omitempty"`
}

// NewAccess is a request for an access token.
type NewAccess struct {
	Name    string `json:"name"`
	Role    Role   `json:"role" enum:"viewer,creator,operator,admin,replica"`
	Seconds int64  `json:"seconds,omitempty" minimum:"0" doc:"seconds until the token expires; default: never; a token that expires cannot create one that outlives it"`

	AccessLimits
}
