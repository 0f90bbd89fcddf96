package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/journal/vfs"
)

func hasEvent(s *meta.State, words ...string) bool {
	return slices.ContainsFunc(s.Events(), func(e *change.Event) bool {
		return e.Kind == "refused" && !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(e.Text, w) })
	})
}

// TestRefusedStartIsReported checks that a node that refuses to start leaves the reason in the event log, and
// that events about unknown nodes are limited.
func TestRefusedStartIsReported(t *testing.T) { virtual(t, refusedStartIsReported) }

func refusedStartIsReported(t *testing.T) {
	c := newMemCluster(t, 3, 1)
	s := c.nodes[2]
	c.kill(2)
	disk, maps := s.disk, s.maps
	s.disk, s.maps = vfs.NewMemory(1<<30), pebblefs.NewCrashableMem()
	s.disk.Stop(change.ErrNotFound)
	s.opt.AcceptLoss = true // the node then needs the new brick
	c.open(2)
	<-s.Ready()
	if err := s.Failed(); !errors.Is(err, change.ErrNotFound) {
		t.Errorf("without its brick the node starts, or fails with %v", err)
	}
	eventually(t, c.nodes[0].Node, func(s *meta.State) bool {
		return hasEvent(s, "could not start", "brick /brick")
	})
	s.Close(t.Context())
	s.disk, s.maps, s.opt.AcceptLoss = disk, maps, false
	c.start(2)
	for i := range 3 * refusedMax {
		c.nodes[1].logRefusal(fmt.Sprintf("stranger %d was not let in", i%(2*refusedMax)))
	}
	eventually(t, c.nodes[0].Node, func(s *meta.State) bool { return hasEvent(s, fmt.Sprintf("stranger %d ", refusedMax-1)) })
	if c.nodes[1].logRefusal("stranger 0 was not let in"); hasEvent(c.nodes[0].State(), fmt.Sprintf("stranger %d ", refusedMax)) {
		t.Error("unknown nodes can flood the event log")
	}
}

// TestRefusalTextIsValid checks that any text from an unknown node yields a valid event, wherever it is truncated.
func TestRefusalTextIsValid(t *testing.T) { virtual(t, refusalTextIsValid) }

func refusalTextIsValid(t *testing.T) {
	c := newMemCluster(t, 1, 1)
	n := c.nodes[0].Node
	for _, text := range []string{"a" + strings.Repeat("é", refusedTextMax), "b\xff\xfe"} {
		n.logRefusal(text)
		eventually(t, n, func(s *meta.State) bool { return hasEvent(s, text[:1]) })
	}
	got := make(chan error, 1)
	n.logEvent(change.LoginRefused, "c\xff", func() { got <- nil })
	<-got
	if hasEvent(n.State(), "c") {
		t.Error("invalid UTF-8 was committed")
	}
	if n.Failed() != nil {
		t.Error(n.Failed())
	}
}
