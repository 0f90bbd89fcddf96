package api

import "time"

// Cluster is the state of the cluster, as far as the node knows it.
type Cluster struct {
	ID      string   `json:"id"`
	Name    string   `json:"name,omitempty"`
	Nodes   int      `json:"nodes"`
	Up      int      `json:"up" doc:"nodes that have not been missed; without quorum, that the node that answers hears from"`
	Voters  []string `json:"voters" doc:"the nodes whose majority decides"`
	Leader  string   `json:"leader,omitempty" doc:"empty: none is known to this node"`
	Quorum  bool     `json:"quorum" doc:"this node has heard from a majority of the voters lately"`
	Lease   bool     `json:"lease" doc:"this node may serve disks"`
	CutOff  []string `json:"cut_off,omitempty" doc:"nodes in service that another node reaches and this one does not: its portals are closed"`
	Alone   bool     `json:"alone" doc:"no [cluster] listen: no other node can join"`
	Plain   bool     `json:"plain,omitempty" doc:"this node talks to the others without TLS (cluster.plain)"`
	Release uint32   `json:"release" doc:"the lowest release among the nodes: what came later is not in use yet"`
}

// Health says whether a disk can be used, and which failures would interrupt it or lose data.
type Health struct {
	State  string     `json:"state" enum:"healthy,degraded,unavailable,unknown" doc:"degraded: all is served, from fewer copies or shards than it should have, or after a loss of data; unavailable: a part is not served; unknown: the node that answers has no quorum, and the rest is what it knew last"`
	Served int        `json:"served_percent" doc:"share of the disk that is served, in percent"`
	Since  *time.Time `json:"since,omitempty"`
	Why    []string   `json:"why,omitempty"`
	Fix    []string   `json:"fix,omitempty" doc:"what to do about it"`
	Risks  []Risk     `json:"risks,omitempty" doc:"what the failure of one more node would do"`
	// What is lost for good, until somebody says that it is dealt with.
	LostLinks int        `json:"lost_links,omitempty" doc:"links of the disk that have lost data for good: hosts read zeros or older data there"`
	LostSince *time.Time `json:"lost_since,omitempty"`

	Conditions []Condition `json:"conditions,omitempty" doc:"state, why and fix are derived from these"`
}

// Risk says what the failure of one more node would do to a disk.
type Risk struct {
	Node     string `json:"node"`
	Percent  int    `json:"percent" doc:"share of the disk that would not be served"`
	Lost     bool   `json:"lost" doc:"it would be lost if the node never came back: there is no other whole copy"`
	Majority bool   `json:"majority,omitempty" doc:"no majority of the voters would be left, and without one nothing is served"`
}

// Unwell is a disk that is not healthy.
type Unwell struct {
	Disk   string `json:"disk"`
	Health Health `json:"health"`
}

// Node is a member of the cluster.
type Node struct {
	ID          uint32      `json:"id"`
	Name        string      `json:"name"`
	Kind        string      `json:"kind" enum:"data,witness"`
	Site        string      `json:"site,omitempty"`
	State       string      `json:"state" enum:"up,down,unheard,new,leaving" doc:"unheard: the node that answers has no quorum, and does not hear from this one; new: it has joined and was never started"`
	Since       *time.Time  `json:"since,omitempty" doc:"down since"`
	Silent      bool        `json:"silent,omitempty" doc:"it counts as up, but the node that answers has lost its connection to it or has not heard from it for a second"`
	Vote        string      `json:"vote" enum:"voter,learner,none"`
	Leader      bool        `json:"leader"`
	Self        bool        `json:"self" doc:"the node that answers"`
	Incarnation uint64      `json:"incarnation" doc:"starts so far"`
	Release     uint32      `json:"release"`
	Version     string      `json:"version,omitempty" doc:"of its program, as petal version prints it; absent: the node that answers has not heard it"`
	Addresses   []string    `json:"addresses" doc:"addresses at which the other nodes reach it"`
	Portals     []string    `json:"portals" doc:"addresses at which initiators reach it"`
	Joined      time.Time   `json:"joined"`
	Full        int         `json:"full_percent,omitempty" enum:"80,95" doc:"one of its bricks is more than so full"`
	Links       int         `json:"links" doc:"number of links of which it has a copy or shards; 0: nothing is lost with the node"`
	Shards      int         `json:"shards,omitempty" doc:"number of those links of which it has shards"`
	Draining    bool        `json:"draining,omitempty" doc:"its data moves to the other nodes, and it gets none"`
	Maintenance bool        `json:"maintenance,omitempty" doc:"it will be off for a while: its copies are not made anew elsewhere"`
	Needed      bool        `json:"needed,omitempty" doc:"without it there would be no majority of the voters"`
	Bricks      []NodeBrick `json:"bricks" doc:"its disks"`
}

// Maintenance says what happens to the disks while a node is off.
type Maintenance struct {
	Node   string   `json:"node"`
	On     bool     `json:"on"`
	Stops  []string `json:"stops" doc:"disks that are not served, or not whole, without the node"`
	Needed bool     `json:"needed,omitempty" doc:"without it there would be no majority of the voters: nothing would be served"`
}

// NodeBrick is a disk of a node, as all nodes know it.
type NodeBrick struct {
	Number uint32     `json:"number" doc:"number of the brick at its node; the first one is 0"`
	Path   string     `json:"path,omitempty" doc:"path of its directory; absent: the node has not told it yet"`
	State  string     `json:"state" enum:"ok,failed,missing" doc:"failed: the node serves nothing of it since then; missing: the node has not opened it, or not yet"`
	Since  *time.Time `json:"since,omitempty" doc:"failed since"`
	Total  uint64     `json:"total" doc:"bytes that it can hold; 0: not known"`
	Full   int        `json:"full_percent,omitempty" enum:"80,95" doc:"it is more than so full"`
	Links  int        `json:"links" doc:"number of links of which it has a copy or shards"`
	Shards int        `json:"shards,omitempty" doc:"number of those links of which it has shards"`

	Draining bool `json:"draining,omitempty" doc:"its data moves to others, and it gets none"`
}

// Moves lists the data that moves between nodes, or will move.
type Moves struct {
	Rebalance   bool      `json:"rebalance" doc:"data also moves for even shares, not only where a copy is missing or a node is drained"`
	Rebalancing bool      `json:"rebalancing,omitempty" doc:"somebody has asked for even shares, and data moves until they are there"`
	Moves       []Move    `json:"moves"`
	Copying     []Copying `json:"copying" doc:"nodes that copy what they miss, for moves and after they were down; who does not answer is missing"`
}

// Move says how many links get a copy at one node that replaces the copy at another.
type Move struct {
	From   string `json:"from,omitempty" doc:"empty: that copy is missing"`
	To     string `json:"to"`
	Links  int    `json:"links"`
	Shards int    `json:"shards,omitempty" doc:"how many of these are shard places, and not copies"`
	Bytes  uint64 `json:"bytes,omitempty" doc:"about so many in all; 0: not known"`

	FromBrick string `json:"from_brick,omitempty" doc:"the disk, where it moves within a node"`
	ToBrick   string `json:"to_brick,omitempty"`
}

// Copying describes a node that copies the data it lacks.
type Copying struct {
	Node          string  `json:"node"`
	Links         int     `json:"links" doc:"number of links of which it lacks data"`
	Left          uint64  `json:"left" doc:"bytes to copy"`
	Copied        uint64  `json:"copied" doc:"bytes since it began"`
	Rate          float64 `json:"rate" doc:"bytes per second"`
	Seconds       float64 `json:"seconds_left" doc:"0: not known"`
	Unrecoverable uint64  `json:"unrecoverable,omitempty" doc:"bytes of those left that no node has any more"`
	Full          bool    `json:"full,omitempty" doc:"it waits for space on its brick"`
}

// NewToken asks for a join token.
type NewToken struct {
	Seconds int64 `json:"seconds,omitempty" doc:"seconds until the token expires; default: 3600"`
	Uses    int   `json:"uses,omitempty" doc:"how many nodes may join with it; default 1"`
}

// Token lets nodes join. It is a secret.
type Token struct {
	Token   string    `json:"token"`
	Expires time.Time `json:"expires"`
	Uses    int       `json:"uses"`
}

// Link is a group of nodes that hold the same part of some disks.
type Link struct {
	ID      string     `json:"id"`
	Nodes   []string   `json:"nodes" doc:"nodes that hold the link; the first one orders the writes when all is well"`
	InSync  []string   `json:"in_sync" doc:"nodes that have every acknowledged write"`
	Filling []string   `json:"filling,omitempty" doc:"nodes that are in sync, but still copy blocks that they missed"`
	Head    string     `json:"head" doc:"the node that orders the writes now"`
	Version uint64     `json:"version"`
	State   string     `json:"state" enum:"healthy,degraded,unavailable"`
	Since   *time.Time `json:"since,omitempty"`
	Disks   []string   `json:"disks"`
	Percent int        `json:"percent" doc:"share of each of these disks that lies on the link"`

	Shards []ShardPlace `json:"shards,omitempty" doc:"where its sealed data lies, if it has parity: first the data shards, then the parity"`
}

// ShardPlace is where one shard of each stripe of a link lies.
type ShardPlace struct {
	Node  string `json:"node,omitempty" doc:"absent: it is lost for good"`
	To    string `json:"to,omitempty" doc:"the node that is getting the shards"`
	Lacks bool   `json:"lacks,omitempty" doc:"the node lacks some of them"`
	Away  bool   `json:"away,omitempty" doc:"the node is down, or its brick has failed"`
}

// ForceLink declares that the copy of one node is valid, although it may lack acknowledged
// writes.
type ForceLink struct {
	Node       string `json:"node" doc:"the node whose copy is declared valid"`
	AcceptLoss bool   `json:"accept_loss" doc:"must be true: writes that only other nodes had are lost"`
}

// Resync describes a copy that is catching up.
type Resync struct {
	Link    string  `json:"link"`
	Left    uint64  `json:"left" doc:"bytes to copy"`
	Copied  uint64  `json:"copied" doc:"bytes since it began"`
	Rate    float64 `json:"rate" doc:"bytes per second"`
	Seconds float64 `json:"seconds_left" doc:"0: not known"`

	Unrecoverable uint64 `json:"unrecoverable,omitempty" doc:"bytes of those left that no node has any more: reading them is an error, writing them mends it"`
	Full          bool   `json:"full,omitempty" doc:"it waits for space on the brick"`
}

// Event is something that happened to the cluster.
type Event struct {
	Number uint64    `json:"number"`
	Time   time.Time `json:"time"`
	Kind   string    `json:"kind"`
	Node   string    `json:"node,omitempty"`
	Text   string    `json:"text"`
	By     string    `json:"by,omitempty" doc:"who requested what caused it, and from where; absent if the cluster did it by itself"`

	Attention bool   `json:"attention,omitempty" doc:"it needs somebody"`
	Resolved  bool   `json:"resolved,omitempty" doc:"it ends what earlier events with its subject have told of"`
	Subject   string `json:"subject,omitempty" doc:"the same for events that need somebody and for the one that resolves them; absent: no event will"`

	Code      string  `json:"code,omitempty" doc:"stable identifier of what happened, such as disk.created; may be absent if petal 0.2 wrote the event"`
	About     Subject `json:"about,omitzero" doc:"absent if the event is about the whole cluster"`
	Condition string  `json:"condition,omitempty" doc:"code of the condition that the event raises or resolves"`
	Severity  string  `json:"severity,omitempty" enum:"critical,warning,info" doc:"of that condition"`
}

// Access is a token with which somebody administers the cluster over the network.
type Access struct {
	Name    string     `json:"name"`
	Role    Role       `json:"role"`
	Created time.Time  `json:"created"`
	Expires *time.Time `json:"expires,omitempty" doc:"absent: never"`
	State   string     `json:"state" enum:"good,expired,outdated" doc:"outdated: a node has been removed since, and clients do not trust the cluster's new authority by it"`
	Token   string     `json:"token,omitempty" doc:"the secret; present only in the answer to the request that made the token"`
}

// NewAccess asks for such a token.
type NewAccess struct {
	Name    string `json:"name"`
	Role    Role   `json:"role" enum:"viewer,operator,admin"`
	Seconds int64  `json:"seconds,omitempty" minimum:"0" doc:"seconds until the token expires; default: it never does"`
}
