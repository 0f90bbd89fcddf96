package iscsi

import (
	"encoding/binary"
	"errors"
	"io"
)

// Reader reads PDUs from a connection. Headers and small data segments stay in its buffer and are
// used there. Large data can bypass the buffer and go straight into the caller's memory.
//
//	for {
//		h, err := r.Next()               // header and AHS
//		...
//		n, err := r.ReadData(vectors)    // or r.Data(), or r.Skip()
//		if !r.Buffered() {
//			w.Flush(conn)            // nothing more to do, so send the answers
//		}
//	}
//
// An error is a *ConnectionError, a *RejectError with RejectDataDigest (the PDU has been read
// completely, and the next one can be read), or an error of the source. io.EOF is returned only
// between two PDUs.
//
// In steady state a Reader does not allocate. It is not safe for concurrent use.
type Reader struct {
	// MaxData is the longest data segment that is accepted: the MaxRecvDataSegmentLength that this
	// side has declared.
	MaxData int
	// HeaderDigest and DataDigest select whether PDUs have these digests. They and MaxData may be changed
	// between PDUs.
	HeaderDigest, DataDigest bool

	src        io.Reader
	buf        []byte
	head, tail int // buf[head:tail] has been read from src but not yet consumed

	header BHS
	ahs    []byte
	data   int    // bytes of the current data segment not yet delivered
	rest   int    // length of the padding and data digest after them
	crc    uint32 // CRC of the data delivered so far, if DataDigest is set

	bulk   bool     // the last data segment was large, so limit read-ahead
	vector [][]byte // scratch space for ReadData
}

// VectorReader is a source that can read into several buffers with one call, as readv(2) does. It returns n > 0
// bytes or an error. With such a source, a Reader needs only one call to read both a large data segment and the
// header of the next PDU. SocketReader implements this interface.
type VectorReader interface {
	ReadVector(v [][]byte) (int, error)
}

// NewReader returns a Reader with a buffer of size bytes, at least 2 KiB, and
// the MaxData of the login phase.
func NewReader(src io.Reader, size int) *Reader {
	return &Reader{MaxData: DefaultRecvDataSegment, src: src, buf: make([]byte, max(size, afterBulk))}
}

// SetSource makes r continue with another source of the same stream. It keeps the buffered data.
func (r *Reader) SetSource(src io.Reader) { r.src = src }

// Grow makes the buffer at least size bytes long. It keeps the buffered data.
func (r *Reader) Grow(size int) {
	if size <= len(r.buf) {
		return
	}
	b := make([]byte, size)
	r.tail = copy(b, r.buf[r.head:r.tail])
	r.head, r.buf = 0, b
}

// Next reads the next header, with its AHSs. If data of the previous PDU has not been read, Next
// skips it without checking it. The header is valid until the next call and may be modified.
func (r *Reader) Next() (*BHS, error) {
	if err := r.discard(); err != nil {
		return nil, err
	}
	if err := r.fill(HeaderSize); err != nil {
		return nil, err
	}
	n := HeaderSize + int(r.buf[r.head+4])*4 // with AHSs
	total := n
	if r.HeaderDigest {
		total += digestSize
	}
	if err := r.fill(total); err != nil {
		return nil, unexpected(err)
	}
	b := r.buf[r.head : r.head+total]
	// Section 7.7: "if the target detects a header digest error [...] it MUST silently discard the PDU". The
	// PDU's length cannot be trusted, so the next PDU cannot be found. With ErrorRecoveryLevel 0 the only
	// remedy is to close the connection.
	if r.HeaderDigest && binary.LittleEndian.Uint32(b[n:]) != crcUpdate(0, b[:n]) {
		return nil, connectionErrorf("header digest error (section 7.7)")
	}
	copy(r.header[:], b)
	r.ahs = append(r.ahs[:0], b[HeaderSize:n]...)
	length := r.header.DataLength()
	if length > r.MaxData {
		return nil, connectionErrorf("%v with a data segment of %d bytes, but MaxRecvDataSegmentLength is %d (section 13.12)",
			r.header.Opcode(), length, r.MaxData)
	}
	r.head += total
	r.startData(length)
	return &r.header, nil
}

func (r *Reader) startData(length int) {
	r.data, r.rest, r.crc = length, pad(length), 0
	r.bulk = r.bulk && length >= directMin
	if length > 0 && r.DataDigest {
		r.rest += digestSize
	}
}

// AHS returns all Additional Header Segments of the current PDU. They are valid until Next.
func (r *Reader) AHS() []byte { return r.ahs }

// DataLength returns the number of unread bytes in the current data segment.
func (r *Reader) DataLength() int { return r.data }

// DataBuffered reports whether the current data segment, with its padding and digest, is entirely in the
// buffer, so that reading it will not block.
func (r *Reader) DataBuffered() bool {
	return r.data == 0 || r.tail-r.head >= r.data+r.rest
}

// Data reads the rest of the current data segment and returns it without copying. The result is valid until
// the next call of any method. The buffer grows to hold it, up to MaxData.
func (r *Reader) Data() ([]byte, error) {
	n := r.data
	if n == 0 {
		return nil, nil
	}
	r.Grow(n + r.rest)
	if err := r.fill(n + r.rest); err != nil {
		return nil, unexpected(err)
	}
	b := r.buf[r.head : r.head+n : r.head+n]
	r.take(n)
	return b, r.finishData()
}

// ReadData reads the next bytes of the current data segment into dst, one buffer after the other,
// until dst is full or the segment ends. It returns the number of bytes. The data digest is
// checked at the end of the segment, so after an error the contents of dst are invalid.
func (r *Reader) ReadData(dst [][]byte) (int, error) {
	if r.data == 0 {
		return 0, nil // this also avoids checking the digest of a finished segment twice
	}
	v, total := r.trim(dst)
	defer clear(v)
	r.bulk = r.bulk && total >= directMin
	for want := total; want > 0; {
		n, err := r.readSome(v, want)
		if err != nil {
			return total - want, unexpected(err)
		}
		want -= n
		v = r.delivered(v, n)
	}
	if r.data > 0 {
		return total, nil
	}
	return total, r.finishData()
}

// directMin is the smallest length of data that bypasses the buffer.
const directMin = 16 << 10

// afterBulk limits read-ahead after a large data segment. The limit leaves room for the next header. It is small
// because that header is likely to be followed by another large data segment, which should bypass the buffer.
const afterBulk = 2 << 10

// trim shortens dst to the rest of the data segment, and returns it with its total length.
func (r *Reader) trim(dst [][]byte) ([][]byte, int) {
	r.vector = r.vector[:0]
	total := 0
	for _, p := range dst {
		if p = p[:min(len(p), r.data-total)]; len(p) > 0 {
			r.vector = append(r.vector, p)
			total += len(p)
		}
	}
	r.vector = append(r.vector, nil) // spare capacity, so that readPast can append the buffer
	return r.vector[:len(r.vector)-1], total
}

// readSome reads some of the next want bytes into v. It uses buffered data first. Then large data
// bypasses the buffer, and small data goes through it.
func (r *Reader) readSome(v [][]byte, want int) (int, error) {
	if r.head == r.tail && want >= directMin {
		return r.readPast(v, want)
	}
	if err := r.fill(1); err != nil {
		return 0, err
	}
	n := copy(v[0], r.buf[r.head:r.tail])
	r.head += n
	return n, nil
}

// readPast bypasses the buffer, which must be empty, and reads into v, which is want bytes long. With a
// VectorReader it also reads ahead into the buffer.
func (r *Reader) readPast(v [][]byte, want int) (int, error) {
	r.bulk = true
	src, ok := r.src.(VectorReader)
	if !ok {
		n, err := r.src.Read(v[0])
		if n > 0 {
			err = nil // deliver the data first; the next Read will return the error again
		}
		return n, err
	}
	if len(v) >= iovMax {
		return src.ReadVector(v[:iovMax])
	}
	n, err := src.ReadVector(append(v, r.buf[:afterBulk]))
	r.head, r.tail = 0, max(0, n-want)
	return min(n, want), err
}

// delivered records that the first n bytes of v have been read, and returns the rest of v.
func (r *Reader) delivered(v [][]byte, n int) [][]byte {
	r.data -= n
	for n > 0 {
		k := min(n, len(v[0]))
		r.sum(v[0][:k])
		n -= k
		if v[0] = v[0][k:]; len(v[0]) == 0 {
			v = v[1:]
		}
	}
	return v
}

// take consumes n buffered bytes of the data segment.
func (r *Reader) take(n int) {
	r.sum(r.buf[r.head : r.head+n])
	r.head += n
	r.data -= n
}

func (r *Reader) sum(b []byte) {
	if r.DataDigest {
		r.crc = crcUpdate(r.crc, b)
	}
}

// finishData consumes the padding and checks the digest.
func (r *Reader) finishData() error {
	if r.rest == 0 {
		return nil
	}
	if err := r.fill(r.rest); err != nil {
		return unexpected(err)
	}
	b := r.buf[r.head : r.head+r.rest]
	r.head += r.rest
	digest := r.rest >= digestSize
	r.rest = 0
	if !digest {
		return nil
	}
	n := len(b) - digestSize
	if crcUpdate(r.crc, b[:n]) != binary.LittleEndian.Uint32(b[n:]) {
		return &RejectError{Reason: RejectDataDigest, Why: r.header.Opcode().String() + " (section 7.7)"}
	}
	return nil
}

// Skip reads the rest of the data segment and discards it, but checks its digest.
func (r *Reader) Skip() error {
	if r.data == 0 {
		return nil
	}
	for r.data > 0 {
		if r.head == r.tail {
			if err := r.fill(1); err != nil {
				return unexpected(err)
			}
		}
		r.take(min(r.data, r.tail-r.head))
	}
	return r.finishData()
}

// discard skips the rest of the current PDU and ignores a data digest error.
func (r *Reader) discard() error {
	err := r.Skip()
	if _, ok := errors.AsType[*RejectError](err); ok {
		return nil
	}
	return err
}

// Buffered reports whether the next PDU can be read without blocking. That is the case if the PDU is entirely
// in the buffer, or if its buffered header is invalid, so that Next fails immediately.
func (r *Reader) Buffered() bool {
	if r.data != 0 {
		return false
	}
	b := r.buf[r.head:r.tail]
	if len(b) < HeaderSize {
		return false
	}
	n := HeaderSize + int(b[4])*4
	if r.HeaderDigest {
		n += digestSize
	}
	length := int(b[5])<<16 | int(b[6])<<8 | int(b[7])
	if length > r.MaxData {
		return len(b) >= n // Next reads the AHSs and the digest before it checks the length
	}
	n += length + pad(length)
	if r.DataDigest && length > 0 {
		n += digestSize
	}
	return len(b) >= n
}

// fill reads until at least n bytes are in the buffer, and grows the buffer if necessary.
func (r *Reader) fill(n int) error {
	if r.tail-r.head >= n {
		return nil
	}
	r.Grow(n)
	if r.head == r.tail {
		r.head, r.tail = 0, 0
	} else if r.head+n > len(r.buf) {
		r.tail = copy(r.buf, r.buf[r.head:r.tail])
		r.head = 0
	}
	end := len(r.buf)
	if r.bulk {
		end = min(end, max(r.head+n, r.tail+afterBulk))
	}
	got, err := io.ReadAtLeast(r.src, r.buf[r.tail:end], n-(r.tail-r.head))
	r.tail += got
	if err != nil && r.tail > r.head {
		return unexpected(err)
	}
	return err
}

// unexpected converts io.EOF, which is not a clean end inside a PDU, to io.ErrUnexpectedEOF.
func unexpected(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}
