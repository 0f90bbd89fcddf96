// Package cluster is one server of petal. It opens the server's copy of the agreed state and its
// bricks, connects them with each other and with the other servers, and offers a volume for each
// disk to the layers above.
//
//	volume.Coordinator   the disks in use here, and where their commands go
//	   |        |
//	   |     Transport ---- other servers
//	   |        |
//	replica.Server       this server's part of the links
//	   |
//	brick.Brick          consensus.Group     which servers, links, disks, targets and rights
//	cache.Cache                         there are; the lease under which all this counts
//
// A Node joins the parts. What the group agrees on goes to the reservations, the volumes and the
// replica, in this order (applyState). What peers send goes to the part that it is for
// (Receive). Members of links check every message against rules R1 to R14, so what a coordinator
// believes is never more than a hint.
//
// The package knows nothing of SCSI or iSCSI. The target side declares the interfaces that it
// needs (lun.Disk, lun.Reservations), and package appliance connects the two. A Node touches the
// machine only through an Env, so that a simulator can run it. Only Open, Init, Join and
// OpenRecovery use the real machine.
//
// The rules R1 to R14 are in docs/protocol.md.
package cluster
