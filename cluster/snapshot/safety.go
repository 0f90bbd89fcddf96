package snapshot

import (
	"errors"
	"slices"

	"petal/cluster/job"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

var (
	errNotRedundant = job.Explain(nil,
		"the new data lacks copies or shards, so the disk keeps its present data until a node has caught up or a rebuild has ended",
		"if a node or drive is out of service, bring it back or replace it; the conversion then continues by itself")
	errUnverified = errors.New("the new data has not been read back")
)

// checkSafety returns nil if the copy has the full redundancy of its scheme, and has been read back. The source must not be
// switched sooner, because the switch frees its data, which may be the only good copy of some blocks.
func (c *copier) checkSafety() error {
	s := c.m.c.State()
	d := s.DiskByID(c.id)
	switch {
	case d == nil || d.Copy == nil:
		return job.ErrInterrupted
	case slices.ContainsFunc(s.LinksIn(s.Family(d.Family).GMap), func(id placement.LinkID) bool { return !s.FullyRedundant(id) }):
		return errNotRedundant
	case len(s.Unverified(d)) > 0:
		return errUnverified
	}
	return nil
}

// awaitSafety waits while the heads of the links read the copy back, and then returns the result of checkSafety.
func (c *copier) awaitSafety(t *job.Task) error {
	for {
		d, source, err := c.disks()
		if err == nil {
			err = c.checkSafety()
		}
		if err != errUnverified {
			return err
		}
		if d.Copy.Waits != "" || source.Slowed != 0 { // the step clears both
			if err := c.step(t, &metapb.StepCopy{Pass: d.Copy.Pass, At: d.Copy.At}); err != nil {
				return err
			}
		}
		s := c.m.c.State()
		if d = s.DiskByID(c.id); d != nil {
			t.Progress(s.VerifiedLinks(d))
		}
		t.Recovered()
		if err := t.Sleep(c.m.c.Times.Current().Renewal); err != nil {
			return err
		}
	}
}
