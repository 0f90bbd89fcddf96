// Package csi is petal's Container Storage Interface driver for Kubernetes. It is a separate module, so that
// gRPC and the Kubernetes modules never become dependencies of petal. docs/kubernetes.md is its manual.
//
// The controller keeps no state. It maps CSI objects to objects of petal's API:
//
//	volume             a disk with its own target; the disk's name is the volume ID (names.go)
//	published nodes    the initiators in the target's access list; each is made from a node ID (machines.go)
//	snapshot           a snapshot with the label "csi"; its ID is DISK@NAME
//	group snapshot     snapshots taken together under one name; its ID is that name
//	deleted volume     a disk renamed to ID.gone, kept as long as it has snapshots
//
// Each CSI call is a sequence of API requests that can be interrupted at any point and restarted on any petal
// node. Kubernetes may send the calls for publishing, for snapshots and for volumes to three different
// controller processes. Calls of different kinds therefore cannot rely on a lock to exclude each other.
//
// The node service has no token and never uses the API. It attaches disks through package host.
package csi
