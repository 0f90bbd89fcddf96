package cluster

import (
	"context"
	"errors"
	"fmt"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume"
)

// blocks copies a run. If the copy gets an unreadable block, an event says so before blocks returns. So a copy
// never counts as complete without the event, even if another node takes it over.
func (c *copier) blocks(ctx context.Context, from *volume.Volume, gmap uint32, run blockRun) error {
	damaged := false
	for rest := run; rest.len > 0; {
		if err := c.patiently(ctx, func() error {
			done := make(chan error, 1)
			if !damaged {
				copyRun(from, c.to, &rest, func(err error) { done <- err })
				err := <-done
				if damaged = isUnreadable(err); !damaged {
					return err
				}
			}
			salvageRun(c.n, from, c.to, gmap, &rest, func(err error) { done <- err })
			return <-done
		}); err != nil {
			return err
		}
	}
	if !damaged || c.lossReported.Load() {
		return nil
	}
	return c.patiently(ctx, func() error { return c.reportLoss(ctx, run) })
}

// reportLoss reads a run of the copy, and writes an event if a block is unreadable. The source may have
// failed only for a moment.
func (c *copier) reportLoss(ctx context.Context, run blockRun) error {
	done := make(chan error, 1)
	c.to.Read(run.off, run.len, func(_ [][]byte, lent any, err error) {
		if err == nil {
			c.to.Release(lent)
		}
		done <- err
	})
	err := <-done
	if bad, ok := errors.AsType[*volume.MediumError](err); !ok || bad.Offline {
		return err
	}
	d, over := c.now()
	if over {
		return errCopyOver
	}
	of, err := c.source(d)
	if err != nil {
		return err
	}
	name, cause := d.Name, "its source "+of.Name+" has no good copy of them"
	if d.Copy.Replaces {
		name, cause = of.Name, "they had no good copy when its data was copied"
	}
	// The command line finds the event by the ID. The text has no offset, so that the log drops repetitions.
	id := c.disk
	text := fmt.Sprintf("disk %s has unreadable blocks, because %s (copy %x-%x-%x-%x-%x): "+
		"`petal scrub now --wait` lists them; overwrite them from a host", name, cause, id[:4], id[4:6], id[6:8], id[8:10], id[10:])
	if _, err := c.n.Propose(ctx, meta.Command(&metapb.Note{Kind: "loss", Text: text})); err != nil {
		return err
	}
	c.lossReported.Store(true)
	return nil
}
