// Package health derives what is wrong with a cluster, as conditions, from the cluster state and from the Facts that
// one node has gathered. It does no I/O.
//
//	state + Facts --> conditions --> status, disk health, dashboard, metrics, webhook and mail
//	                      |
//	                  Recorder --> troubles --> events --> Events marks those that alert
//
// Conditions describe the present and are never stored. Notifications need a history that all nodes share, which the
// event log provides. Some conditions begin with an event anyway, such as that of a node that goes down. For the
// others, a Recorder writes a meta.Trouble, which causes one event when it begins and one when it ends.
package health
