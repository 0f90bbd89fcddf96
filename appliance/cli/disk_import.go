package cli

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"

	"petal/appliance/stream"
	"petal/target/initiator"
)

func (s streams) diskImport() *cli.Command {
	return s.command(spec{
		name: "import", usage: "make a disk of an image, or of a disk of another iSCSI target", args: "FILE|iscsi://... NAME",
		description: `FILE is a raw image, a block device, or, if its name ends in .qcow2, an image of QEMU, for
which qemu-img has to be installed. A URL is that of a LUN, as for petal bench. Nobody may
write to it meanwhile. Parts that are all zeros take no space.

The disk is there when all has come. If the command is cut short, give it again: for a file
that has not changed it goes on where it was.`,
		flags: nodeFlags(append([]cli.Flag{formatFlag,
			&cli.IntFlag{Name: "block-size", Usage: "logical block length, 512 or 4096", Value: 512},
			&cli.StringFlag{Name: "scheme", Usage: schemeUsage, DefaultText: "mirror where there are two nodes"},
		}, exportFlags()...)...),
		run: runDiskImport,
	})
}

// image is where an import reads: size bytes, which ReadAt gives.
type image struct {
	io.ReaderAt
	size uint64
	next func(offset uint64) uint64 // where data may be, from an offset on
	id   string                     // of these contents, for a second try
	done func()
}

func runDiskImport(c *call) error {
	ask, err := c.newReceive()
	if err != nil {
		return err
	}
	ctx, cancel := c.untilSignal()
	defer cancel()
	from, err := c.openImage(ctx, c.Args().First())
	if err != nil {
		return err
	}
	defer from.done()
	block := uint64(c.Int("block-size"))
	h := stream.Header{Disk: filepath.Base(c.Args().First()), ID: from.id, BlockSize: int(block), Created: time.Now()}
	if block != 512 && block != 4096 || from.size == 0 {
		return usageError{fmt.Sprintf("petal disk import: %d bytes in blocks of %d make no disk", from.size, block), "--block-size is 512 or 4096"}
	}
	h.Size = (from.size + block - 1) / block * block
	r, w := io.Pipe()
	go func() { w.CloseWithError(from.write(w, h)) }()
	defer r.Close()
	return c.sendTo(c.Args().Get(1), r, ask)
}

// write writes an image as a stream.
func (m *image) write(to io.Writer, h stream.Header) error {
	w, err := stream.NewWriter(to, h)
	if err != nil {
		return err
	}
	for at := m.next(0); at < m.size; at = m.next(at) {
		buf := make([]byte, min(stream.MaxData, h.Size-at))
		if _, err := m.ReadAt(buf[:min(uint64(len(buf)), m.size-at)], int64(at)); err != nil && err != io.EOF {
			return err
		}
		var data []stream.Extent
		for x := range stream.Split(at, buf) {
			if x.Data != nil {
				data = append(data, x)
			}
		}
		if data != nil {
			if err := w.Add(stream.Pack(data)); err != nil {
				return err
			}
		}
		at += uint64(len(buf))
	}
	return w.End()
}

func (c *call) openImage(ctx context.Context, name string) (*image, error) {
	if strings.HasPrefix(name, "iscsi://") {
		return openLUN(ctx, name)
	}
	format, err := c.format(name)
	if err != nil {
		return nil, err
	}
	f, err := os.Open(name)
	if err != nil {
		return nil, usageError{fmt.Sprintf("%s: %v", c.Command.HelpName, err), "name a raw image, one that ends in .qcow2, a block device, or the URL of a LUN"}
	}
	info, err := f.Stat()
	if err == nil && format == "raw" && !c.IsSet("format") {
		err = checkRaw(f)
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	id := sha256.Sum256(fmt.Append(nil, name, info.Size(), info.ModTime().UnixNano()))
	if format == "qcow2" {
		f.Close()
		if f, err = c.rawOf(ctx, name); err != nil {
			return nil, err
		}
	}
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		f.Close()
		return nil, err
	}
	return &image{ReaderAt: f, size: uint64(size), id: fmt.Sprintf("%x", id[:16]), done: func() { f.Close() }, next: func(offset uint64) uint64 {
		at, err := unix.Seek(int(f.Fd()), int64(offset), unix.SEEK_DATA)
		switch {
		case errors.Is(err, unix.ENXIO):
			return uint64(size)
		case err != nil: // this file system can't say
			return offset
		}
		return max(offset, uint64(at)&^4095)
	}}, nil
}

// checkRaw refuses a file that begins as one of another kind does: a disk of its bytes would be of no use.
// Its format is not taken from that, because whoever writes to a raw disk chooses its first bytes.
func checkRaw(f *os.File) error {
	const convert, unpack = "make a raw image of it with `qemu-img convert -O raw`", "unpack it first"
	begin := make([]byte, 8)
	n, _ := f.ReadAt(begin, 0) // what can't be read shows later
	for _, x := range []struct{ magic, kind, hint string }{
		{stream.Magic, "a stream of `petal snapshot send`", "`petal snapshot receive` takes it"},
		{"QFI\xfb", "a qcow2 image", "add --format qcow2"},
		{"KDMV", "a VMDK image", convert},
		{"vhdxfile", "a VHDX image", convert},
		{"\x1f\x8b\x08", "packed by gzip", unpack},
		{"\xfd7zXZ\x00", "packed by xz", unpack},
		{"\x28\xb5\x2f\xfd", "packed by zstd", unpack},
	} {
		if strings.HasPrefix(string(begin[:n]), x.magic) {
			return usageError{fmt.Sprintf("petal disk import: %s is %s, not a raw image", f.Name(), x.kind), x.hint + "; --format raw takes its bytes as they are"}
		}
	}
	return nil
}

// lunReader reads a LUN of any target.
type lunReader struct {
	ctx context.Context
	d   *initiator.Disk
}

// ReadAt reads whole blocks.
func (r lunReader) ReadAt(b []byte, offset int64) (int, error) {
	if err := r.d.Read(r.ctx, uint64(offset)/uint64(r.d.Capacity.BlockLength), b); err != nil {
		return 0, err
	}
	return len(b), nil
}

func openLUN(ctx context.Context, url string) (*image, error) {
	u, err := initiator.ParseURL(url)
	if err != nil {
		return nil, usageError{"petal disk import: " + err.Error(), "`petal disk show` prints the URLs of petal's disks"}
	}
	s, err := initiator.Dial(ctx, u, initiator.Options{Reconnect: time.Minute})
	if err != nil {
		return nil, hinted{err, "is the target up, and does it let " + initiator.DefaultName + " in?"}
	}
	d, err := initiator.OpenDisk(ctx, s)
	if err != nil {
		s.Close()
		return nil, err
	}
	id := sha256.Sum256(fmt.Append(nil, url, time.Now().UnixNano()))
	return &image{ReaderAt: lunReader{ctx, d}, size: d.Capacity.Blocks * uint64(d.Capacity.BlockLength), id: fmt.Sprintf("%x", id[:16]),
		next: func(offset uint64) uint64 { return offset }, done: s.Close}, nil
}
