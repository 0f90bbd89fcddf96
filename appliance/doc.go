// Package appliance assembles a node from its parts and runs it. It owns the listeners, reloads the
// configuration, and reports to systemd. All other work is done by the packages that it connects:
//
//	admin socket, admin.listen --> admin --> cluster.Node --cluster state--> export --> portals
//	                                 |                                         |
//	                      health, transfer, notify       admin.metrics <-- telemetry
//
// A node goes through these steps:
//
//  1. It binds the portals and the admin socket. If an address is taken, it fails before it writes any data.
//  2. It opens and recovers the bricks and the cluster state. A lock keeps other processes out.
//  3. It exports the disks, begins to serve, and sends READY=1 to systemd.
//  4. On SIGTERM it sends STOPPING=1, refuses new logins, and completes the commands in flight. It then
//     flushes and closes the bricks.
//
// A second signal kills the process immediately. That is safe, because acknowledged writes are always
// durable. The orderly stop serves only to spare initiators a lost connection.
package appliance
