package pmap

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"petal/placement"
)

// Scan calls f for each entry of the keys in [lo, hi), in order.
func (m *Map) Scan(lo, hi []byte, f func(placement.Key, *Entry) error) error {
	var e Entry
	return m.ScanRaw(lo, hi, func(key, v []byte) error {
		k, err := ParseKey(key)
		if err != nil {
			return err
		}
		if err := ParseEntry(v, &e); err != nil {
			return fmt.Errorf("entry of family %d chunk %d epoch %d: %w", k.Family, k.Chunk, k.Node, err)
		}
		return f(k, &e)
	})
}

// ScanRaw calls f for each key in [lo, hi), in order. Key and value are valid during the call only.
func (m *Map) ScanRaw(lo, hi []byte, f func(k, v []byte) error) error {
	return m.Iterate(lo, hi, func(it *pebble.Iterator) error {
		for it.First(); it.Valid(); it.Next() {
			v, err := it.ValueAndErr()
			if err != nil {
				return WrapError(err)
			}
			if err := f(it.Key(), v); err != nil {
				return err
			}
		}
		return nil
	})
}

// Iterate calls f with an iterator over the keys in [lo, hi), and keeps the map open meanwhile. It returns
// the error of f, or else that of the iterator.
func (m *Map) Iterate(lo, hi []byte, f func(*pebble.Iterator) error) error {
	it, err := m.BeginScan(lo, hi)
	if err != nil {
		return err
	}
	defer m.EndScan(it)
	if err := f(it); err != nil {
		return err
	}
	if err := it.Error(); err != nil {
		return WrapError(err)
	}
	return nil
}

// BeginScan returns an iterator over the keys in [lo, hi), and keeps the map open until EndScan. All scans begin here.
func (m *Map) BeginScan(lo, hi []byte) (*pebble.Iterator, error) {
	if m.onScan != nil {
		m.onScan()
	}
	if err := m.BeginRead(); err != nil {
		return nil, err
	}
	it, err := m.DB.NewIter(&pebble.IterOptions{LowerBound: lo, UpperBound: hi})
	if err != nil {
		m.EndRead()
		return nil, WrapError(err)
	}
	return it, nil
}

// EndScan closes an iterator that BeginScan has returned.
func (m *Map) EndScan(it *pebble.Iterator) {
	s, all := it.Stats(), pebble.InternalIterCall
	m.steps.Add(uint64(s.ForwardSeekCount[all] + s.ForwardStepCount[all] + s.ReverseSeekCount[all] + s.ReverseStepCount[all]))
	it.Close()
	m.EndRead()
}

// Steps returns the number of keys that finished scans have visited, including deleted keys that they had to pass over.
func (m *Map) Steps() uint64 { return m.steps.Load() }

// LastKeys examines the keys whose first byte is "kind". It groups them by their first "prefix" bytes, and
// calls f with the last key of each group.
func (m *Map) LastKeys(kind byte, prefix int, parse func([]byte) (placement.Key, error), f func(placement.Key)) error {
	return m.Iterate([]byte{kind}, []byte{kind + 1}, func(it *pebble.Iterator) error {
		var group []byte
		for ok := it.Last(); ok; ok = it.SeekLT(group) {
			k, err := parse(it.Key())
			if err != nil {
				return err
			}
			f(k)
			group = append(group[:0], it.Key()[:prefix]...)
		}
		return nil
	})
}
