// Package appliance assembles a node from its parts and runs it. It owns the listeners, reloads the
// configuration, and reports to systemd. All other work is done by the packages that it connects:
//
//	admin socket, admin.listen --> admin --> cluster.Node --cluster state--> export --> portals
//	                                 |                                         |
//	                      health, transfer, notify       admin.metrics <-- telemetry
//
// The life of a node:
//
//	bind portals, admin socket    nothing is written if an address is taken
//	open bricks and state         recovery; a lock keeps other processes out
//	export, serve, READY=1
//	SIGTERM, STOPPING=1           refuse logins; complete commands in flight; flush; close
//
// A second signal kills the process immediately. That is safe, because acknowledged writes are always
// durable. The orderly stop serves only to spare initiators a lost connection.
package appliance
