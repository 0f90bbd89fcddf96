package layout

import (
	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/command"
	"petal/cluster/meta/internal/table"
	"petal/cluster/meta/internal/uuid"
	"petal/placement"
)

// Layout holds the nodes, bricks, placements and links, and the settings that apply to them.
// Its methods only read, and are safe for concurrent use. Callers must not modify the values that they return.
type Layout struct {
	clusterID uuid.ID
	name      string
	times     uint32 // time scale in thousandths; 0 if not recorded
	scale     scaleChange

	nextNode placement.NodeID
	nodes    map[placement.NodeID]*Node
	former   map[placement.NodeID]string // names of lost nodes that are still members of links
	conf     Conf
	tokens   map[string]Token // by hash
	caCert   []byte
	caKey    []byte // encrypted
	trust    trust

	nextGMap uint32
	gmaps    map[uint32]*placement.GMap
	links    table.Table[placement.LinkID, *Link, ByLink]   // only links that differ from their initial state
	shards   table.Table[placement.LinkID, *Shards, ByLink] // of all links with parity
	kept     table.Table[placement.LinkID, []KeptCopy, ByLink]
	scrubs   table.Table[placement.LinkID, *LinkScrub, ByLink]

	scrub       Scrub // zero means defaultScrub
	noRebalance bool
	rebalancing bool // a requested rebalancing is in progress
	encrypted   bool // bricks must be encrypted

	hardDiskClasses []string // see HardDisks; sorted; replaced, not modified
	defaultClass    string   // see DefaultClass; a class's name, or "" if none is settled
}

// Edit changes the Layout of a state that is still being built. Only package meta and its parts may make one. After
// an error the state may be half changed, and must be discarded.
type Edit struct {
	*Layout
	*change.Change
}

// CloneLayout returns a copy that an Edit may change. Unlike the other parts, the layout has Go maps, so an assignment
// is not enough.
func (s *Layout) CloneLayout() Layout {
	n := *s
	n.nodes = table.CloneMap(s.nodes)
	n.gmaps = table.CloneMap(s.gmaps)
	n.tokens = table.CloneMap(s.tokens)
	n.former = table.CloneMap(s.former)
	return n
}

// Commands returns the commands that this part applies by itself. Package meta applies those that need more parts.
func Commands() []command.Row[Edit] {
	return []command.Row[Edit]{
		command.Since(2, Edit.confirm),
		command.Since(2, Edit.updateNode),
		command.Since(2, Edit.brickFailed),
		command.Since(2, Edit.createToken),
		command.Since(2, Edit.deleteToken),
		command.Since(2, command.Batched(Edit.reopen)),
		command.Since(2, Edit.fence),
		command.Since(2, command.Batched(Edit.fenceConfirm)),
		command.Since(2, command.Batched(Edit.rejoined)),

		command.Since(3, Edit.brickSpace),
		command.Since(3, Edit.drainBrick),
		command.Since(3, Edit.drain),
		command.Since(3, Edit.rebalance),
		command.Since(3, Edit.maintain),
		command.Since(3, command.Batched(Edit.addMember)),
		command.Since(3, command.Batched(Edit.moveShards)),
		command.Since(3, Edit.setScrub),
		command.Since(3, Edit.scrubbed),

		command.Since(4, Edit.setTimeScale),
		command.Since(4, Edit.advanceTimeScale),
		command.Since(4, Edit.brickResponds),
		command.Since(4, Edit.requireEncryption),
		command.Since(4, Edit.setBrickClass),
		command.Since(4, Edit.renameClass),

		command.Since(5, Edit.setDefaultClass),
		command.Since(5, Edit.brickSequences),
	}
}
