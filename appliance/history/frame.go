package history

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"math"
	"slices"
	"time"
)

// Key identifies a series. The caller chooses the keys.
type Key uint64

// Flow is the sum of reads or of writes.
type Flow struct {
	Commands, Bytes float64
	Seconds         float64 // sum of the commands' latencies
}

// Values are the figures of one series during some time. The counts are stored with a precision of seven digits.
type Values struct {
	Read, Write Flow
	Errors      float64 // commands that failed
	Used, Size  uint64  // bytes, as last measured in that time; Size is 0 if they are not known
}

func (v *Values) counts() [7]*float64 {
	return [...]*float64{&v.Read.Commands, &v.Read.Bytes, &v.Read.Seconds, &v.Write.Commands, &v.Write.Bytes, &v.Write.Seconds, &v.Errors}
}

// AddCounts adds the counts of o, multiplied by factor. It leaves Used and Size unchanged.
func (v *Values) AddCounts(o Values, factor float64) {
	others := o.counts()
	for i, own := range v.counts() {
		*own += *others[i] * factor
	}
}

// header describes a frame.
type header struct {
	slot    int64         // the start of the interval in Unix seconds, divided by Range.Step
	last    int64         // Unix seconds of the latest sample
	covered time.Duration // total duration of the samples
	runtime time.Duration // Store.runtime at the latest sample
	rows    int
}

// frame holds the sums of all series during one interval.
type frame struct {
	header
	values map[Key]Values
}

// A file consists of a header and of rows that are sorted by key. Each of them ends with its own checksum, so that
// a reader can find one row by binary search without reading the whole file.
const (
	magic      = "PTLH"
	version    = 1
	headerSize = 48
	rowSize    = 56
)

var (
	order      = binary.LittleEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	errDamaged = errors.New("the checksum is wrong")
)

// seal appends the checksum of b[from:].
func seal(b []byte, from int) []byte {
	return order.AppendUint32(b, crc32.Checksum(b[from:], castagnoli))
}

// readSealed fills b, and verifies the checksum at its end.
func readSealed(r io.ReaderAt, b []byte, at int64) error {
	if n, err := r.ReadAt(b, at); n < len(b) {
		return err
	}
	if end := len(b) - 4; order.Uint32(b[end:]) != crc32.Checksum(b[:end], castagnoli) {
		return errDamaged
	}
	return nil
}

func (f *frame) encode() []byte {
	b := order.AppendUint32(append(make([]byte, 0, headerSize+rowSize*len(f.values)), magic...), version)
	for _, n := range []int64{f.slot, f.last, int64(f.covered), int64(f.runtime)} {
		b = order.AppendUint64(b, uint64(n))
	}
	b = seal(order.AppendUint32(b, uint32(len(f.values))), 0)
	for _, key := range slices.Sorted(maps.Keys(f.values)) {
		v, from := f.values[key], len(b)
		b = order.AppendUint64(b, uint64(key))
		for _, count := range v.counts() {
			b = order.AppendUint32(b, math.Float32bits(float32(*count)))
		}
		b = seal(order.AppendUint64(order.AppendUint64(b, v.Used), v.Size), from)
	}
	return b
}

// readHeader reads the header of the file of the given slot.
func readHeader(r io.ReaderAt, slot int64) (header, error) {
	var b [headerSize]byte
	if err := readSealed(r, b[:], 0); err != nil {
		return header{}, err
	}
	if string(b[:4]) != magic || order.Uint32(b[4:]) != version {
		return header{}, fmt.Errorf("the format is not version %d", version)
	}
	number := func(at int) int64 { return int64(order.Uint64(b[at:])) }
	h := header{number(8), number(16), time.Duration(number(24)), time.Duration(number(32)), int(order.Uint32(b[40:]))}
	if h.slot != slot || h.covered <= 0 || h.runtime < 0 || h.rows > MaxSeries {
		return header{}, errors.New("the header is invalid")
	}
	return h, nil
}

func readRow(r io.ReaderAt, index int) (key Key, v Values, err error) {
	var b [rowSize]byte
	if err := readSealed(r, b[:], int64(headerSize+index*rowSize)); err != nil {
		return 0, v, err
	}
	for i, count := range v.counts() {
		*count = float64(math.Float32frombits(order.Uint32(b[8+4*i:])))
		if !(*count >= 0 && *count <= math.MaxFloat32) {
			return 0, Values{}, errors.New("a count is invalid")
		}
	}
	v.Used, v.Size = order.Uint64(b[36:]), order.Uint64(b[44:])
	return Key(order.Uint64(b[:])), v, nil
}

// findRows returns the header of a file, and those of the given series that the file has.
func findRows(r io.ReaderAt, slot int64, keys []Key) (*frame, error) {
	h, err := readHeader(r, slot)
	if err != nil {
		return nil, err
	}
	f := &frame{h, map[Key]Values{}}
	for _, want := range keys {
		for low, high := 0, h.rows; low < high; {
			middle := (low + high) / 2
			switch key, v, err := readRow(r, middle); {
			case err != nil:
				return nil, err
			case key < want:
				low = middle + 1
			case key > want:
				high = middle
			default:
				f.values[key], low = v, high
			}
		}
	}
	return f, nil
}

// readFrame reads a whole file.
func readFrame(r io.ReaderAt, slot int64) (*frame, error) {
	h, err := readHeader(r, slot)
	if err != nil {
		return nil, err
	}
	whole := make([]byte, headerSize+h.rows*rowSize)
	if n, err := r.ReadAt(whole, 0); n < len(whole) {
		return nil, err
	}
	f, rows := &frame{h, make(map[Key]Values, h.rows)}, bytes.NewReader(whole)
	for i := range h.rows {
		key, v, err := readRow(rows, i)
		if err != nil {
			return nil, err
		}
		f.values[key] = v
	}
	return f, nil
}
