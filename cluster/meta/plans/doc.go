// Package plans is the part of the cluster state that holds the standing orders for disks: schedules of snapshots,
// automatic locks, replications, backups, and the policies that make schedules and backup plans. It builds on package disks.
// The jobs that carry out the plans are in cluster/snapshot and appliance/transfer.
//
//	state.go          Plans, and the table of commands
//	schedules.go      schedules; lockschedules.go delays the changes that weaken one, and clock.go ends such delays
//	autolocks.go      locks that an alarm about overwritten data sets
//	replications.go   replications to other clusters
//	backups.go        backup plans; backupstores.go has their stores, and credentials.go the secrets
//	policies.go       policies; policypending.go delays the changes that weaken one
//	members.go        the disks of policies, and their groups; follow.go keeps them up to date
//	expiry.go         the backups of deleted members
//	pending.go        describes all changes that wait for their delay, in one form
//	former.go         the plans that disks have left for the trash; rejoin.go returns the disks to them
//	pins.go           why a snapshot must stay
//	charges.go        how locks count against quotas
package plans
