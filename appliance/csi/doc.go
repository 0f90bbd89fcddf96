// Package csi is petal's driver for Kubernetes, by the Container Storage Interface. It is a module of
// its own, so that gRPC and the modules of Kubernetes never become dependencies of petal.
// docs/kubernetes.md is its manual.
//
// The controller talks to the cluster through package api and keeps nothing itself:
//
//	volume             a disk, with a target of its own; its name is the volume's ID (names.go)
//	published to       the initiators in that target's access list; a node's ID is its initiator name
//	snapshot           a snapshot with the label "csi"; its ID is DISK@NAME
//	group snapshot     the snapshots of one name and one moment; its ID is that name
//	deleted volume     whose snapshots are still there: the disk under the name ID.gone
//
// Each call is a sequence of requests that may be cut short anywhere and begun again, at any node.
// Kubernetes may send the calls about publishing, about snapshots and about volumes to three
// different controllers, so these never rely on a common lock.
//
// The node service has no token, and never talks to the API. It attaches disks through package host.
package csi
