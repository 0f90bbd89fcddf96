// Package offline works on a node that is not running. It checks a configuration against the machine,
// prepares and checks bricks, creates or joins a cluster, and recovers a cluster from one node. A node that
// starts also calls this package for its first steps: ActAsOwner, CheckConfig and NodeOptions.
//
// The functions that open a node's directory fail if the node is running. When root calls them, the process
// permanently switches to the user that owns the directory.
package offline
