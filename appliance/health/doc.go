// Package health derives what is wrong with a cluster from the cluster state and from the facts that
// one node has gathered. Its functions are pure: they do no I/O and keep nothing between calls.
package health
