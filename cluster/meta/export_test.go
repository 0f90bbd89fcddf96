package meta

import (
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// The tests are in an external package, because package metatest imports this one. These names are only for them.

func (s *State) EmptyBrick(b placement.Brick) {
	n := s.edit(&metapb.Command{})
	n.emptyBrick(b)
	*s = *n.State
}

func (s *State) RecordRefusal(cmd *metapb.Command, why error) {
	n := s.edit(cmd)
	n.recordRefusal(cmd, why)
	*s = *n.State
}

func (s *State) TakeSessions(from *State) { s.sessions = from.sessions }

func (s *State) NeedsRelease3() bool { return s.needsRelease3() }
