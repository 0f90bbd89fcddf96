package stream

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"iter"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"

	"petal/cluster/grant"
)

// Version is the format version that Writer writes, and the newest that Reader accepts.
const Version = 1

// Magic is the signature at the start of every stream.
const Magic = "PETALDSK"

const (
	prefixSize = 16
	frameSize  = 32
	zeros      = 1 << 63 // flag in an extent's length: the extent is all zeros
	lost       = 1 << 62 // flag together with zeros: the contents of the extent are lost

	maxPlain = MaxData + 16*MaxExtents // size limit of a frame's body, decompressed
	maxBody  = 2 * MaxData             // size limit of a frame's body as stored
)

// Limits on the bytes of data and the number of extents in one frame.
const (
	MaxData    = 1 << 20
	MaxExtents = 4096
)

type kind uint32

const (
	kindHeader  kind = 1
	kindExtents kind = 2
	kindEnd     kind = 3
)

// Header describes the contents of a stream.
type Header struct {
	Disk      string       `json:"disk"`
	Snapshot  string       `json:"snapshot"`
	ID        string       `json:"id"` // uniquely identifies the snapshot's contents
	Size      uint64       `json:"size"`
	BlockSize int          `json:"block_size"`
	Created   time.Time    `json:"created"`            // when the snapshot was taken
	Since     string       `json:"since,omitempty"`    // base snapshot of an incremental stream; empty for a full one
	SinceID   string       `json:"since_id,omitempty"` // ID of the base snapshot
	Cut       string       `json:"cut,omitempty"`      // shared by snapshots that were taken together
	From      uint64       `json:"from,omitempty"`     // disk offset at which this stream resumes an interrupted one
	Access    *grant.Rules `json:"access,omitempty"`   // nil: the disk has no access rules
	Loss      *Loss        `json:"loss,omitempty"`     // nil: the sender does not report losses, as with an import or petal 0.3
	Layout    *Layout      `json:"layout,omitempty"`   // only in the restore of a backup

	// Replaced identifies the CHAP secrets that the sender's hosts have replaced. It covers all hosts, because a replica may have
	// the account of one that has since lost the disk. Only the streams of a replication have it.
	Replaced []grant.Digest `json:"replaced,omitempty"`

	// Unsized means that the size of the disk was unknown when the stream began, so only the end frame records the
	// size. The header that is passed to NewWriter must then have a Size of 0. Older versions of petal, which do not
	// know this field, reject such a header immediately. A Reader sets Size to MaxUnsized.
	Unsized bool `json:"unsized,omitempty"`
}

// Layout is where the original of a restored disk kept its data. A new disk gets as much of it as the receiver can provide,
// unless the request asks for something else. The values are those of the API.
type Layout struct {
	Scheme      string `json:"scheme,omitempty"`
	Class       string `json:"class,omitempty"`
	SealedClass string `json:"sealed_class,omitempty"`
	Home        string `json:"home,omitempty"`
}

// Loss is what the sender knows about lost data in a snapshot. It concerns the whole snapshot, even in an incremental
// stream. The zero value means that no loss is known.
type Loss struct {
	// Since is when the disk lost writes. The stream has zeros or older data in their place, in ranges that nobody knows.
	Since time.Time `json:"since,omitzero"`
	// LastWrites means that at most the last writes before that time are missing, and perhaps none.
	LastWrites bool `json:"last_writes,omitempty"`
	// Unreadable means that the snapshot may have unreadable blocks. This stream or an earlier one marks them (Extent.Lost).
	Unreadable bool `json:"unreadable,omitempty"`
	// Cleared means that the snapshot is whole, but that the disk has had a loss since the base was taken. The receiver's
	// copy of the base may be the last one of that data.
	Cleared bool `json:"cleared,omitempty"`
}

// LostSince returns Loss.Since, or the zero time if the sender does not report losses.
func (h Header) LostSince() time.Time {
	if h.Loss == nil {
		return time.Time{}
	}
	return h.Loss.Since
}

// MaxUnsized is the size limit, in bytes, of the disk in an Unsized stream.
const MaxUnsized int64 = 1 << 50

// String names the contents, such as "data@monday since sunday".
func (h Header) String() string {
	text := h.Disk
	if h.Snapshot != "" {
		text += "@" + h.Snapshot
	}
	if h.Since != "" {
		text += " since " + h.Since
	}
	return text
}

// Extent is a range of a disk with its contents.
type Extent struct {
	Offset, Length uint64 // bytes
	Data           []byte // nil: zeros, unless Lost is set
	Lost           bool   // the sender could not read the range, so reads of it must also fail at the receiver
}

// Damage is the error for a corrupt or truncated stream.
type Damage struct {
	Of   string // name of the stream's contents, if known
	At   int64  // offset of the damaged frame in the stream
	Disk uint64 // disk offset of the frame's contents
	What string
}

// Error names the damaged contents and the position of the damage.
func (e *Damage) Error() string {
	of := e.Of
	if of == "" {
		of = "the stream"
	}
	if e.Disk > 0 {
		return fmt.Sprintf("%s is damaged at byte %d (offset %d of the disk): %s", of, e.At, e.Disk, e.What)
	}
	return fmt.Sprintf("%s is damaged at byte %d: %s", of, e.At, e.What)
}

func (e *Damage) Hint() string { return "use another copy of the stream, or send the snapshot again" }

// Errors for input that this version of petal cannot read.
var (
	ErrNoStream = errors.New("this is not a stream from `petal snapshot send`")
	ErrNewer    = errors.New("this stream was written by a newer version of petal: upgrade petal to read it")
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func sum(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

// Writer writes a stream. It is not safe for concurrent use.
type Writer struct {
	w    io.Writer
	at   uint64
	size uint64
}

// NewWriter writes the prefix and the header frame of a stream to w.
func NewWriter(w io.Writer, h Header) (*Writer, error) {
	prefix := binary.LittleEndian.AppendUint32([]byte(Magic), Version)
	prefix = binary.LittleEndian.AppendUint32(prefix, sum(prefix))
	if _, err := w.Write(prefix); err != nil {
		return nil, err
	}
	body, err := json.Marshal(h)
	if err != nil {
		return nil, err
	}
	out := &Writer{w: w, at: prefixSize, size: h.Size}
	return out, out.frame(kindHeader, 0, body)
}

func (w *Writer) frame(k kind, offset uint64, body []byte) error {
	head := make([]byte, 0, frameSize)
	head = binary.LittleEndian.AppendUint32(head, uint32(k))
	head = binary.LittleEndian.AppendUint32(head, uint32(len(body)))
	head = binary.LittleEndian.AppendUint64(head, w.at)
	head = binary.LittleEndian.AppendUint64(head, offset)
	head = binary.LittleEndian.AppendUint32(head, sum(body))
	head = binary.LittleEndian.AppendUint32(head, sum(head))
	w.at += frameSize + uint64(len(body))
	if _, err := w.w.Write(head); err != nil {
		return err
	}
	_, err := w.w.Write(body)
	return err
}

func (w *Writer) Add(p Packed) error { return w.frame(kindExtents, p.offset, p.body) }

// End writes the end frame, which marks the stream as complete. It does not close the underlying writer.
func (w *Writer) End() error { return w.EndAt(w.size) }

// EndAt is like End, with the size of the disk in bytes. The size must match the header unless the stream is
// Unsized.
func (w *Writer) EndAt(size uint64) error { return w.frame(kindEnd, size, nil) }

// Packed is the compressed body of an extent frame.
type Packed struct {
	offset uint64
	body   []byte
}

var encoder = sync.OnceValue(func() *zstd.Encoder {
	return must(zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(1<<20)))
})

func must[T any](x T, err error) T {
	if err != nil {
		panic(err)
	}
	return x
}

// Pack compresses 1 to MaxExtents extents with at most MaxData bytes of data. It is safe for concurrent use.
func Pack(list []Extent) Packed { return PackInto(nil, list) }

// PackInto is like Pack, but the result uses the given memory if that is large enough.
func PackInto(memory []byte, list []Extent) Packed {
	scratch := Borrow()
	defer scratch.Release()
	plain := scratch[:0]
	for _, x := range list {
		length := x.Length
		if x.Data == nil {
			length |= zeros
		}
		if x.Lost {
			length |= lost
		}
		plain = binary.LittleEndian.AppendUint64(plain, x.Offset)
		plain = binary.LittleEndian.AppendUint64(plain, length)
		plain = append(plain, x.Data...)
	}
	return Packed{list[0].Offset, encoder().EncodeAll(plain, memory[:0])}
}

// splitSize is the granularity, in bytes, at which Split detects zeros.
const splitSize = 4096

var zeroBlock [splitSize]byte

// Split divides data, which starts at the given disk offset, into zero and non-zero extents.
func Split(offset uint64, data []byte) iter.Seq[Extent] {
	zero := func(at int) bool {
		block := data[at:min(at+splitSize, len(data))]
		return bytes.Equal(block, zeroBlock[:len(block)])
	}
	return func(yield func(Extent) bool) {
		for from := 0; from < len(data); {
			is, to := zero(from), from+splitSize
			for to < len(data) && zero(to) == is {
				to += splitSize
			}
			to = min(to, len(data))
			x := Extent{Offset: offset + uint64(from), Length: uint64(to - from)}
			if !is {
				x.Data = data[from:to]
			}
			if !yield(x) {
				return
			}
			from = to
		}
	}
}
