package iscsi

import (
	"encoding/binary"
	"fmt"
	"io"
	"net"
)

// Writer collects PDUs and sends them with as few system calls as possible. It copies headers but
// not data, so data must not change until it has been sent: see Appended and Sent.
//
//	vectors   [hdr|ahs|hdgst][data 0][data 1][pad|ddgst|hdr][data]...
//	             arena          caller's         arena       caller's
//
// In steady state a Writer does not allocate. It is not safe for concurrent use. The zero Writer
// is ready for use.
type Writer struct {
	// HeaderDigest and DataDigest select whether PDUs get these digests. They may be changed between PDUs.
	HeaderDigest, DataDigest bool

	// Spoil selects a fault to inject into the next PDU. Tests use it to see how the peer reacts.
	Spoil Fault

	vectors  [][]byte    // the appended buffers
	first    int         // index of the first vector that has not been sent
	joinable bool        // the last vector ends at the arena's free space, so it can be extended
	out      net.Buffers // the vectors that are being sent
	one      [1][]byte

	arena [][]byte // blocks of arenaBlock
	block int      // the block in use
	used  int      // how many bytes of it are used

	appended, sent uint64
}

// Fault is an error that a Writer can inject.
type Fault uint8

const (
	SpoilHeaderDigest Fault = 1 << iota
	SpoilDataDigest
)

const (
	arenaBlock = 4 << 10
	arenaKeep  = 64 // blocks kept after a flush
)

// Append adds a PDU. It copies the header h and sets the length fields of the copy from ahs and data. It also
// copies ahs, whose length must be a multiple of 4, but it does not copy data. It panics if a length is too
// large for its header field.
func (w *Writer) Append(h *BHS, ahs []byte, data [][]byte) {
	length := 0
	for _, d := range data {
		length += len(d)
	}
	if length > MaxDataSegmentField || len(ahs) > MaxAHS || len(ahs)&3 != 0 {
		panic(fmt.Sprintf("iscsi: %v with %d bytes of AHS and %d of data", h.Opcode(), len(ahs), length))
	}
	w.appendHeader(h, ahs, length)
	if length == 0 {
		return
	}
	for _, d := range data {
		if len(d) > 0 {
			w.vectors = append(w.vectors, d)
			w.joinable = false
		}
	}
	w.appended += uint64(length)
	w.appendTrailer(data, length)
	w.Spoil = 0
}

// AppendBytes is like Append, with data in one slice, or nil.
func (w *Writer) AppendBytes(h *BHS, data []byte) {
	w.one[0] = data
	w.Append(h, nil, w.one[:])
	w.one[0] = nil
}

// AppendRaw adds bytes unchanged and without copying them, to test the peer.
func (w *Writer) AppendRaw(b []byte) {
	w.vectors = append(w.vectors, b)
	w.joinable = false
	w.appended += uint64(len(b))
}

func (w *Writer) appendHeader(h *BHS, ahs []byte, length int) {
	n := HeaderSize + len(ahs)
	size := n
	if w.HeaderDigest {
		size += digestSize
	}
	b := w.alloc(size)
	c := (*BHS)(b)
	*c = *h
	c.SetAHSLength(len(ahs))
	c.SetDataLength(length)
	copy(b[HeaderSize:], ahs)
	if w.HeaderDigest {
		crc := crcUpdate(0, b[:n])
		if w.Spoil&SpoilHeaderDigest != 0 {
			crc++
		}
		binary.LittleEndian.PutUint32(b[n:], crc)
	}
}

// appendTrailer adds padding and data digest.
func (w *Writer) appendTrailer(data [][]byte, length int) {
	p := pad(length)
	size := p
	if w.DataDigest {
		size += digestSize
	}
	if size == 0 {
		return
	}
	b := w.alloc(size)
	copy(b, zeros[:p])
	if !w.DataDigest {
		return
	}
	crc := uint32(0)
	for _, d := range data {
		crc = crcUpdate(crc, d)
	}
	crc = crcUpdate(crc, zeros[:p])
	if w.Spoil&SpoilDataDigest != 0 {
		crc++
	}
	binary.LittleEndian.PutUint32(b[p:], crc)
}

// alloc adds n bytes of the arena to the vectors and returns them. They are not cleared.
func (w *Writer) alloc(n int) []byte {
	if len(w.arena) == 0 || w.used+n > arenaBlock {
		w.nextBlock()
	}
	b := w.arena[w.block][w.used : w.used+n]
	w.used += n
	w.appended += uint64(n)
	if w.joinable {
		last := &w.vectors[len(w.vectors)-1]
		*last = (*last)[:len(*last)+n]
		return b
	}
	w.vectors = append(w.vectors, b)
	w.joinable = true
	return b
}

func (w *Writer) nextBlock() {
	if w.used > 0 {
		w.block++
	}
	if w.block == len(w.arena) {
		w.arena = append(w.arena, make([]byte, arenaBlock))
	}
	w.used, w.joinable = 0, false
}

// Pending returns how many bytes have been appended but not sent.
func (w *Writer) Pending() int { return int(w.appended - w.sent) }

// Appended returns the total number of bytes appended. A data buffer may be reused once Sent has reached the
// value that Appended had just after the buffer was appended.
func (w *Writer) Appended() uint64 { return w.appended }

// Sent returns the total number of bytes that the connection has accepted. See Appended.
func (w *Writer) Sent() uint64 { return w.sent }

// Flush sends all pending data. It uses writev(2) if conn is a connection of package net. After
// an error the Writer can't be used any more.
func (w *Writer) Flush(conn io.Writer) error {
	if w.Pending() == 0 {
		return nil
	}
	w.out = w.vectors[w.first:]
	n, err := w.out.WriteTo(conn)
	w.out = nil
	w.sent += uint64(n)
	if err != nil {
		return err
	}
	w.reset()
	return nil
}

// reset frees the memory after everything has been sent.
func (w *Writer) reset() {
	clear(w.vectors)
	w.vectors = w.vectors[:0]
	w.first, w.block, w.used, w.joinable = 0, 0, 0, false
	if len(w.arena) > arenaKeep {
		clear(w.arena[arenaKeep:])
		w.arena = w.arena[:arenaKeep]
	}
}
