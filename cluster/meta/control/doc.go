// Package control decides how the layout of the cluster must change. It only reads the cluster state, and returns
// commands, which the raft leader proposes. Unlike the effect of a command, its decisions may differ between releases.
//
//	controller.go   excludes members from links (R6 in docs/internals/protocol.md), and chooses heads
//	moves.go        plans where copies should be, and takes the next step; moveshards.go does so for shards
//	reserve.go      completes a plan for which the encrypted bricks are too few
package control
