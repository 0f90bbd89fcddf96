package host

import (
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"unsafe"

	"golang.org/x/sys/unix"

	"petal/journal/vfs"
	"petal/target/scsi"
)

// Device is the multipath device of an attached disk, or a read-only view of it.
type Device struct{ dir string } // dir is the device's directory in /sys

// Device returns the disk's multipath device, if it has one.
func (d Disk) Device() (dev Device, found bool) {
	for _, dir := range glob("/sys/block/dm-*") {
		if attribute(dir, "dm/uuid") == "mpath-"+d.multipathID() {
			return Device{dir}, true
		}
	}
	return Device{}, false
}

func (d Device) Path() string { return "/dev/" + filepath.Base(d.dir) }

// Size returns the size in bytes.
func (d Device) Size() int64 { return sizeOf(d.dir) }

func (d Device) mapName() string { return attribute(d.dir, "dm/name") }

// ready reports whether the device is usable and has at least the given number of paths.
func (d Device) ready(paths int) bool {
	return d.Size() > 0 && attribute(d.dir, "dm/suspended") == "0" && len(glob(d.dir+"/slaves/*")) >= paths && d.IsAt(d.Path())
}

// IsAt reports whether path is a device file for d, or is in the file system on d.
func (d Device) IsAt(path string) bool {
	var st unix.Stat_t
	if err := unix.Stat(path, &st); vfs.Broken(err) { // the file system has shut down, or is damaged
		at, _, _ := d.mounts(path)
		return at != nil
	} else if err != nil {
		return false
	}
	number := st.Dev
	if st.Mode&unix.S_IFMT == unix.S_IFBLK {
		number = st.Rdev
	}
	return d.hasNumber(uint64(number))
}

func (d Device) hasNumber(number uint64) bool {
	return attribute(d.dir, "dev") == fmt.Sprintf("%d:%d", unix.Major(number), unix.Minor(number))
}

// flush makes the writes to an unused device durable, and warns if it cannot; `multipath -f` would not notice that. The
// disk must be detached even then, because the host's access may have been revoked. Keeping the device would save nothing,
// since the kernel has written or dropped its cache at the last close.
func (h Host) flush(d Device) {
	f, err := os.Open(d.Path())
	if err == nil {
		err = f.Sync()
		f.Close()
	}
	if err != nil && h.Warn != nil {
		h.Warn(fmt.Sprintf("the final flush has failed, so writes that no program has synced may be lost; check the data before you use it again: %v", err))
	}
}

// Blank reports whether no block of the device holds data. It asks for the provisioning status instead of
// reading the blocks.
func (d Device) Blank(ctx context.Context) (bool, error) {
	f, err := os.Open(d.Path())
	if err != nil {
		return false, err
	}
	defer f.Close()
	blockSize, err := strconv.ParseUint(attribute(d.dir, "queue/logical_block_size"), 10, 32)
	if err != nil {
		return false, fmt.Errorf("cannot read the block size of %s: %w", d.Path(), err)
	}
	for at, end := uint64(0), uint64(d.Size())/blockSize; at < end; {
		var s scsi.LBAStatus
		// A path's first command may get a unit attention instead of an answer.
		if err := await(ctx, func() (err error) { s, err = lbaStatus(f, at); return err }); err != nil {
			return false, fmt.Errorf("GET LBA STATUS of %s: %w", d.Path(), err)
		}
		if s.Status != scsi.Deallocated {
			return false, nil
		}
		at += uint64(s.Blocks)
	}
	return true, nil
}

// sgHeader is struct sg_io_hdr of Linux's <scsi/sg.h>.
type sgHeader struct {
	interfaceID, direction   int32
	cdbLen, senseMax         uint8
	iovecs                   uint16
	dataLen                  uint32
	data, cdb, sense         *byte
	timeoutMillis, flags     uint32
	packID                   int32
	user                     *byte
	status, _, _, senseLen   uint8
	hostStatus, driverStatus uint16
	residual                 int32
	_, info                  uint32
}

const (
	sgIO         = 0x2285
	sgFromDevice = -3
	sgInfoCheck  = 1 // the command did not complete normally
)

// lbaStatus returns the provisioning status of a run of blocks that starts at lba.
func lbaStatus(f *os.File, lba uint64) (scsi.LBAStatus, error) {
	data, cdb := make([]byte, scsi.LBAStatusHeaderLen+scsi.LBAStatusLen), make([]byte, 16)
	cdb[0], cdb[1] = byte(scsi.OpServiceActionIn16), byte(scsi.SAGetLBAStatus)
	binary.BigEndian.PutUint64(cdb[2:], lba)
	binary.BigEndian.PutUint32(cdb[10:], uint32(len(data)))
	h := &sgHeader{interfaceID: 'S', direction: sgFromDevice, cdb: &cdb[0], cdbLen: uint8(len(cdb)),
		data: &data[0], dataLen: uint32(len(data)), timeoutMillis: 30_000}
	var pinned runtime.Pinner
	pinned.Pin(h.cdb)
	pinned.Pin(h.data)
	defer pinned.Unpin()
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), sgIO, uintptr(unsafe.Pointer(h))); errno != 0 {
		return scsi.LBAStatus{}, errno
	}
	list, _ := scsi.ParseLBAStatus(data)
	if h.info&sgInfoCheck != 0 || len(list) != 1 || list[0].LBA != lba || list[0].Blocks == 0 {
		return scsi.LBAStatus{}, fmt.Errorf("status %#x, host status %#x, answer %x", h.status, h.hostStatus, data)
	}
	return list[0], nil
}
