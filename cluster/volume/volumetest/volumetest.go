// Package volumetest helps tests to issue commands to a disk as the SCSI device server does, and checks that
// the disk is linearizable. Only tests import it.
package volumetest

import (
	"encoding/binary"
	"fmt"
	"slices"
)

// Disk is a volume, or anything else that serves the same commands.
type Disk interface {
	Reserve(off uint64, n int) (vec [][]byte, loan any, err error)
	Write(loan any, fua bool, done func(error))
	Read(off uint64, n int, done func(vec [][]byte, loan any, err error))
	Release(loan any)
	CompareAndWrite(off uint64, compare, data []byte, done func(miscompare int, err error))
	Zero(off, n uint64, unmap bool, done func(error))
	Flush(done func(error))
}

// Write starts a write and returns a channel with its result.
func Write(v Disk, off uint64, data []byte, fua bool) <-chan error {
	ch := make(chan error, 1)
	vec, loan, err := v.Reserve(off, len(data))
	if err != nil {
		ch <- err
		return ch
	}
	for _, b := range vec {
		data = data[copy(b, data):]
	}
	if len(data) != 0 {
		panic(fmt.Sprintf("Reserve lent %d bytes too few", len(data)))
	}
	v.Write(loan, fua, func(err error) { ch <- err })
	return ch
}

// ReadResult is the outcome of Read.
type ReadResult struct {
	Data []byte // a copy
	Err  error
}

// Read starts a read and returns a channel with its result.
func Read(v Disk, off uint64, n int) <-chan ReadResult {
	ch := make(chan ReadResult, 1)
	v.Read(off, n, func(vec [][]byte, loan any, err error) {
		if err != nil {
			ch <- ReadResult{nil, err}
			return
		}
		data := slices.Concat(vec...)
		v.Release(loan)
		ch <- ReadResult{data, nil}
	})
	return ch
}

// CompareResult is the outcome of CompareAndWrite.
type CompareResult struct {
	Miscompare int // offset of the first byte that differs; -1 if the data was written
	Err        error
}

// CompareAndWrite starts a compare-and-write and returns a channel with its result.
func CompareAndWrite(v Disk, off uint64, compare, data []byte) <-chan CompareResult {
	ch := make(chan CompareResult, 1)
	v.CompareAndWrite(off, compare, data, func(m int, err error) { ch <- CompareResult{m, err} })
	return ch
}

// Zero starts to unmap a range and returns a channel with the result.
func Zero(v Disk, off, n uint64) <-chan error {
	ch := make(chan error, 1)
	v.Zero(off, n, true, func(err error) { ch <- err })
	return ch
}

// Flush starts a flush and returns a channel with its result.
func Flush(v Disk) <-chan error {
	ch := make(chan error, 1)
	v.Flush(func(err error) { ch <- err })
	return ch
}

// Pattern returns n bytes that identify the write with the given tag.
func Pattern(tag uint64, n int) []byte {
	b := make([]byte, n)
	for i := 0; i+8 <= n; i += 8 {
		binary.LittleEndian.PutUint64(b[i:], tag<<20|uint64(i))
	}
	return b
}

// Sector returns n bytes filled with value.
func Sector(value uint64, n int) []byte {
	b := make([]byte, n)
	for i := 0; i < n; i += 8 {
		binary.LittleEndian.PutUint64(b[i:], value)
	}
	return b
}

// SectorValue returns the value that fills a logical block; ok is false if the block is torn.
func SectorValue(b []byte) (value uint64, ok bool) {
	value = binary.LittleEndian.Uint64(b)
	for i := 8; i < len(b); i += 8 {
		if binary.LittleEndian.Uint64(b[i:]) != value {
			return 0, false
		}
	}
	return value, true
}

// OnlyZeros reports whether b is all zeros.
func OnlyZeros(b []byte) bool { return !slices.ContainsFunc(b, func(x byte) bool { return x != 0 }) }
