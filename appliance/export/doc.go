// Package export makes a node's iSCSI server serve the disks and targets of the cluster state. It is
// where package target and package cluster meet: neither imports the other.
//
//	cluster state ---changes---> Exporter
//	                                | ChangeTarget, SetUnit
//	                                v
//	              target.Server --> lun.Device --> lun.Unit --> volume.Volume
//	              sessions          per target     per disk
//
// The Exporter also closes the portals while the node has no lease, and describes the portals of all
// nodes to initiators as target port groups. It never changes the configuration of disks or targets.
package export
