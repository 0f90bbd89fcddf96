// Package layout is the part of the cluster state that says where data is: the nodes and their bricks, the placements,
// and the members and shard places of each link. It knows nothing of disks. If a change loses data, the layout returns
// the affected links, and package meta records the loss in the disks.
//
// A link is a replication group (see package link). A placement is a gmap together with its links. A placement is called
// uniform if it has many small links, which can move between nodes. The placements that petal 0.1 created are not
// uniform: they have one link for each node.
//
//	state.go          Layout, and the table of commands
//	nodes.go          nodes; applynodes.go lets them join and leave, and replace.go gives their places to new machines
//	bricks.go         bricks; applybricks.go, replacebrick.go, classes.go and encryption.go change them
//	health.go         which nodes and bricks are in service, full, or gone for too long
//	applystart.go     the start of a node, and its return after a lost lease (R5, R14)
//	links.go          links; applylinks.go excludes and readmits members (R6, R9), and applymembers.go moves them
//	shards.go         the shard places of links with parity; applyshards.go moves them
//	applyplace.go     chooses the placement of a new disk; homes.go does so for a disk with a home
//	giveup.go         gives up the data on bricks; kept.go records the copies that bricks keep afterwards
//	trust.go          the keys of nodes, and the certificate authority
//
// Labels such as R6 refer to the rules in docs/internals/protocol.md.
package layout
