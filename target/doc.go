// Package target is an iSCSI target server. It listens on portals, logs initiators in, tracks their sessions,
// and decides which initiator may see which target. Its subpackages implement the protocol: iscsi (PDUs),
// login, session (full-feature phase) and lun (SCSI). The package does not know where data is stored: the
// caller provides a target's logical units as a *lun.Device.
//
//	accept --> half-open --login--> session --logout, error, Drain--> gone
//	              |  |                 |
//	   time limit-'  '-evicted         '-reinstated by a new login of the nexus
//
// A connection is half-open until it has logged in, and uses only a few KiB. When there are too many
// half-open connections, the server closes the oldest one from the IP address with the most of them.
package target
