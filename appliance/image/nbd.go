package image

import (
	"encoding/binary"
	"fmt"
	"io"
)

// The part of the Network Block Device protocol that qemu-img convert needs to write to a disk.
const (
	nbdGreeting     = "NBDMAGIC\x00\x00\x42\x02\x81\x86\x12\x53" // the negotiation without options
	nbdFlags        = 1<<0 | 1<<6                                // has flags, accepts nbdWriteZeroes
	nbdRequestMagic = 0x25609513
	nbdReplyMagic   = 0x67446698
	nbdMaxWrite     = 32 << 20 // bytes

	nbdWrite       = 1
	nbdDisconnect  = 2
	nbdWriteZeroes = 6
)

type nbdRequest struct {
	Magic          uint32
	Flags, Command uint16
	Cookie, Offset uint64
	Length         uint32
}

// serveNBD serves an empty, write-only disk of size bytes on conn, and forwards each write to the given
// io.WriterAt. The writes must be in ascending order. serveNBD returns nil when the client disconnects for any
// reason. The caller learns from the client's exit status whether the client has written everything.
func serveNBD(conn io.ReadWriter, to io.WriterAt, size uint64) error {
	be := binary.BigEndian
	greeting := be.AppendUint32(be.AppendUint64([]byte(nbdGreeting), size), nbdFlags)
	_, gone := conn.Write(append(greeting, make([]byte, 124)...))
	var data []byte
	for written := uint64(0); gone == nil; {
		var r nbdRequest
		if binary.Read(conn, be, &r) != nil || r.Command == nbdDisconnect {
			break
		}
		known := r.Command == nbdWriteZeroes || r.Command == nbdWrite && r.Length <= nbdMaxWrite
		if r.Magic != nbdRequestMagic || !known || r.Offset < written || r.Offset > size || uint64(r.Length) > size-r.Offset {
			return fmt.Errorf("qemu-img sent an unexpected request: command %d for %d bytes at offset %d", r.Command, r.Length, r.Offset)
		}
		if r.Command == nbdWrite {
			data = append(data[:0], make([]byte, r.Length)...)
			if _, gone = io.ReadFull(conn, data); gone != nil {
				break
			}
			if _, err := to.WriteAt(data, int64(r.Offset)); err != nil {
				return err
			}
			written = r.Offset + uint64(r.Length)
		}
		_, gone = conn.Write(be.AppendUint64(be.AppendUint32(be.AppendUint32(nil, nbdReplyMagic), 0), r.Cookie))
	}
	return nil
}
