// Package health works out what is wrong with a cluster, and reports each problem as a condition. Its inputs
// are the cluster state and the Facts that one node has gathered. It does no I/O.
//
//	state + Facts --> conditions --> status, disk health, dashboard, metrics, webhook and mail
//	                      |
//	                  Recorder --> troubles --> events --> func Events marks the events that notify administrators
//
// Conditions describe the present and are never stored. Notifications need a history that all nodes share,
// which the event log provides. Some conditions already have an event: for example, the cluster logs one when
// a node goes down. For the other conditions, a Recorder adds a meta.Trouble to the cluster state. A trouble
// causes one event when it begins and one when it ends.
package health
