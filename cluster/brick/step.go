package brick

import "time"

// A Manual brick has no goroutines. Its owner calls these methods, from one goroutine and in any order, to do
// pending work one piece at a time. The boolean results report whether there was any work.

// Step does one piece of any waiting work, except destage and map flush.
func (b *Brick) Step() bool { return b.StepWrite() || b.StepRead() || b.StepJournal() }

// StepJournal writes one group of the journal, and calls Done for the records that this write completes.
func (b *Brick) StepJournal() bool { return b.journal.Commit() }

// StepWrite writes the extents that are queued, and calls Done for the records that these writes complete.
func (b *Brick) StepWrite() bool {
	ok := b.writer.take(b, false)
	if ok {
		b.writer.write(b)
	}
	return ok
}

// StepRead serves one read.
func (b *Brick) StepRead() bool { return b.reader.step(b) }

// StepDestage destages one batch of records that are at least age old.
func (b *Brick) StepDestage(age time.Duration) bool {
	if b.Failed() != nil {
		return false
	}
	n, err := b.destageBatch(b.now() - age.Nanoseconds())
	if err != nil {
		b.fail(err)
	}
	return n > 0 && err == nil
}

// StepFlushMap flushes the map, trims the journal and gives unneeded space back.
func (b *Brick) StepFlushMap() error {
	if err := b.Failed(); err != nil {
		return err
	}
	err := b.flushAndGiveBack()
	if err != nil {
		b.fail(err)
	}
	return err
}
