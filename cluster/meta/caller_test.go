package meta

import (
	"strings"
	"testing"
)

func TestLongEventIsMarked(t *testing.T) {
	s := clusterOf(t, 2).clone()
	s.event("disk.test", About{}, "%s", strings.Repeat("é", maxEventText))
	if text := lastEventOf(s).Text; len(text) > maxEventText || !strings.HasSuffix(text, "é [cut]") {
		t.Error(text)
	}
}

func lastEventOf(s *State) *Event { return s.Events()[len(s.Events())-1] }
