// Package exports is the part of the cluster state that says which hosts reach which disks: targets, LUNs, access lists,
// groups of initiators and CHAP accounts. It refers to disks by ID. Its commands look disks up, but never change them.
//
//	state.go          Rules, and the table of commands
//	exports.go        targets and LUNs; targets.go changes them, and luns.go avoids numbers that hosts may remember
//	chapusers.go      CHAP accounts and their secrets
//	groups.go         groups of initiators; hosts.go gives disks to a group that is a host
//	hostsecrets.go    the secret of a host, and those that it has replaced
//	audience.go       who can use a target
//	guards.go         the rules that a disk keeps while it is in no target; former.go has the exports of a deleted one
//	recreate.go       creates the groups and targets of a cluster that is lost
package exports
