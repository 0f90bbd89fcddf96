// Package plans is the part of the cluster state that holds the standing orders for disks: schedules of snapshots,
// automatic locks, replications and backups. It builds on package disks. The jobs that carry out the plans are in
// cluster/snapshot and appliance/transfer.
//
//	state.go          Plans, and the table of commands
//	schedules.go      schedules; lockschedules.go delays the changes that weaken one, and clock.go ends such delays
//	autolocks.go      locks that an alarm about overwritten data sets
//	replications.go   replications to other clusters
//	backups.go        backup plans; backupstores.go has their stores, and credentials.go the secrets
//	pins.go           why a snapshot must stay
//	charges.go        how locks count against quotas
package plans
