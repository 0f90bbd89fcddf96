package cluster

import (
	"errors"
	"testing"

	"petal/cluster/brick"
	"petal/journal/vfs"
)

// TestJournalWaitsForItsDrive checks that a journal moves only once CheckJournalPath allows it.
func TestJournalWaitsForItsDrive(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newMemClusterWith(t, 1, 1, func(int, *Options) {})
		s, ssd := c.nodes[0], vfs.NewMemory(1<<30)
		first := s.opt.brick
		for _, refusal := range []error{errors.New("it is not mounted"), nil} {
			c.kill(0)
			s.opt.Bricks[0].JournalPath, s.opt.Bricks[0].CheckJournalPath = "/ssd", func() error { return refusal }
			s.opt.brick = func(o *brick.Options) {
				first(o)
				o.OpenPath = func(string) (vfs.FS, error) { return ssd, nil }
			}
			c.start(0)
			if dir := brick.JournalDir(s.brickAt(0)); (dir == "") != (refusal != nil) {
				t.Errorf("the check returns %v, and the journal is in %q", refusal, dir)
			}
		}
	})
}
