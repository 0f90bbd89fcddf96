package brick

import (
	"errors"
	"fmt"

	"petal/cluster/brick/pmap"
	"petal/journal"
	"petal/placement"
)

// Survey finds the epochs that a closed brick has in its map or journal, and the last chunk of each. It calls
// the function "found" one or more times for each epoch, with the key of a chunk in that epoch. The highest
// Key.Chunk in these calls is the epoch's last chunk. The keys include those of shards. The map has no list of a family's
// first epoch, so Survey reports the last chunk of the whole family instead. For the families that "whole" selects, it
// reports every chunk, in a time that grows with their number.
//
// Survey changes nothing and reads no data. After an error the reports may be incomplete.
func Survey(o Options, whole func(placement.Family) bool, found func(placement.Key)) (err error) {
	o.setDefaults()
	defer pmap.RecoverFatal(&err)
	super, err := Peek(o.FS)
	if err != nil {
		return err
	}
	lock, err := o.FS.Lock("lock")
	if err != nil {
		return fmt.Errorf("brick: %w", err)
	}
	defer lock.Close()
	if err := o.findJournal(); err != nil {
		return err
	}
	o.FS, o.journalFS = readOnly{o.FS}, readOnly{o.journalFS}
	b := &Brick{o: o, id: super.Identity}
	b.progress.init()
	if b.pmap, err = o.openMap(o.MapFS, true); err != nil {
		return err
	}
	defer b.pmap.Close()
	return errors.Join(b.surveyFamilies(whole, found), b.pmap.LastKeys(pmap.KeyEpoch, 9, pmap.ParseEpochKey, found), b.surveyJournal(found))
}

// surveyFamilies calls found with the last key of each family in the map, and with all keys of the selected families.
func (b *Brick) surveyFamilies(whole func(placement.Family) bool, found func(placement.Key)) error {
	var selected []placement.Family
	err := b.pmap.LastKeys(pmap.KeyData, 5, pmap.ParseKey, func(k placement.Key) {
		if found(k); whole(k.Family) {
			selected = append(selected, k.Family)
		}
	})
	for _, f := range selected {
		lo, hi := pmap.FamilyBounds(f)
		err = errors.Join(err, b.pmap.Scan(lo, hi, func(k placement.Key, _ *pmap.Entry) error { found(k); return nil }))
	}
	return err
}

// surveyJournal calls f with the key of each write that the map does not have yet. Marks are no writes, and may name a family that no disk has.
func (b *Brick) surveyJournal(f func(placement.Key)) error {
	applied, err := b.pmap.Applied()
	if err != nil {
		return err
	}
	o := b.o.journalOptions(b.id.Brick)
	o.Manual, o.Known = true, applied
	if b.journal, _, err = journal.Open(o); err != nil {
		return journalError(err)
	}
	defer b.journal.Close()
	log, _, err := b.readLog(applied, &Recovery{})
	for i := range log {
		if h := &log[i].header; !log[i].destaged && !h.Type.control() && h.Type != typeMarks && h.Mask != 0 && h.Key.Family != 0 {
			f(h.Key)
		}
	}
	return err
}
