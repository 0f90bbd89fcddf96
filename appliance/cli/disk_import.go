package cli

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/appliance/image"
	"petal/appliance/stream"
	"petal/appliance/transfer"
	"petal/target/initiator"
)

func (s streams) diskImport() *cli.Command {
	return s.command(spec{
		name: "import", usage: "make a disk of an image, or of a disk of another iSCSI target", args: "FILE|iscsi://... NAME",
		description: `FILE is a raw image or a block device, or an image whose name ends in .qcow2, .vmdk, .vhd,
.vhdx, .vdi, .qed or .qcow. Such images need qemu-img; --format names the format of others.
Raw data can also come from a pipe, or from standard input if FILE is -. A URL is that of a
LUN, as for petal bench. Nobody may write to the source meanwhile. Zeros take no space.

Archives, compressed files, damaged images and images with a backing file are refused.

The disk appears when it is complete. If the command is interrupted, run it again: it reads
the whole source, compares it with what has arrived, and writes only what differs.`,
		flags: nodeFlags(append([]cli.Flag{
			&cli.StringFlag{Name: "format", Usage: "of the image: `FORMAT` " + strings.Join(image.Formats(), ", "), DefaultText: "by its name"},
			&cli.IntFlag{Name: "block-size", Usage: "logical block length, 512 or 4096", DefaultText: "that of the device, LUN or GPT; otherwise 512"},
			&cli.StringFlag{Name: "size", Usage: "fail unless the source has exactly `SIZE`; this detects a pipe that ends early"},
			&cli.StringFlag{Name: "scheme", Usage: schemeUsage, DefaultText: "mirror where there are two nodes"},
		}, exportFlags()...)...),
		run: runDiskImport,
	})
}

func runDiskImport(c *call) error {
	ask, err := c.newReceive()
	if err != nil {
		return err
	}
	from := &importSource{c: c, name: c.Args().First(), close: func() {}}
	if err := from.parseFlags(); err != nil {
		return err
	}
	ctx, cancel := c.untilEnded()
	defer cancel()
	if err := c.interruptible(ctx, func() error { return from.open(ctx) }); err != nil {
		return importError(err)
	}
	defer from.close()
	name := c.Args().Get(1)
	h := stream.Header{Disk: filepath.Base(from.name), ID: rand.Text(), BlockSize: c.Int("block-size"), Created: time.Now()}
	r, w := io.Pipe()
	defer r.Close()
	go func() { w.CloseWithError(from.WriteStream(ctx, w, h)) }()
	err = c.sendTo(ctx, name, r, ask)
	if _, bad := errors.AsType[*image.Refusal](err); bad || isKind(err, api.NoSpace) {
		deletePart(c, transfer.PartName(name, h)) // another attempt would fail in the same way
	}
	if isKind(err, api.Invalid) && from.Size == 0 && strings.Contains(err.Error(), "there is no disk of 0 bytes") {
		return hinted{api.ErrOlder, "this node needs to know the size of a pipe in advance: add --size"}
	}
	return importError(err)
}

// deletePart deletes what has arrived of an import, if anything has.
func deletePart(c *call, part string) {
	ctx, cancel := c.within(cleanupTimeout)
	defer cancel()
	err := c.client().DeleteDisk(ctx, part, api.DeleteDisk{Force: true, Snapshots: true})
	if err != nil && !isKind(err, api.NotFound) {
		c.say("petal: the incomplete disk %s may still be there: %v", part, err)
	}
}

// importError gives the errors of package image their exit status and hint.
func importError(err error) error {
	refused, ok := errors.AsType[*image.Refusal](err)
	switch {
	case errors.Is(err, image.ErrNoQemu):
		return hinted{err, "`apt install qemu-utils` or `dnf install qemu-img`; or use a raw image"}
	case !ok:
		return err
	case refused.Damaged:
		return &api.Error{Kind: api.Invalid, Message: refused.Text, Advice: refused.Advice}
	}
	return usageError{"petal disk import: " + refused.Text, refused.Advice}
}

// importSource is what the command line of petal disk import says to read.
type importSource struct {
	*image.Source
	c      *call
	name   string
	format string // empty: not named
	size   uint64 // in bytes; 0: not named
	close  func()
}

func (s *importSource) parseFlags() (err error) {
	c := s.c
	if s.format = strings.ToLower(c.String("format")); s.format == "vpc" { // its name in QEMU
		s.format = "vhd"
	}
	if s.format != "" && !slices.Contains(image.Formats(), s.format) {
		return usageError{fmt.Sprintf("%s: --format %q", c.Command.HelpName, s.format), "one of: " + strings.Join(image.Formats(), ", ")}
	}
	if block := c.Int("block-size"); c.IsSet("block-size") && block != 512 && block != 4096 {
		return usageError{fmt.Sprintf("%s: --block-size %d", c.Command.HelpName, block), "--block-size is 512 or 4096"}
	}
	if c.IsSet("size") {
		if s.size, err = config.ParseSize(c.String("size")); err != nil || s.size == 0 || s.size > uint64(stream.MaxUnsized) {
			return usageError{fmt.Sprintf("%s: --size %q", c.Command.HelpName, c.String("size")), "give a size such as 10GiB, of at most 1PiB"}
		}
	}
	return nil
}

// open opens the source, and compares it with the flags.
func (s *importSource) open(ctx context.Context) (err error) {
	if strings.HasPrefix(s.name, "iscsi://") {
		err = s.openLUN(ctx)
	} else {
		err = s.openFile(ctx)
	}
	if err == nil && s.size != 0 && s.size != s.Size {
		err = &image.Refusal{Damaged: true, Text: fmt.Sprintf("the source has %d bytes, not %d", s.Size, s.size),
			Advice: "leave --size out; `petal disk resize` changes the size afterwards"}
	}
	if err != nil {
		s.close()
		return err
	}
	block := s.c.Int("block-size")
	if block == 0 && s.BlockSize != 4096 {
		block = 512
	}
	if block != 0 && s.BlockSize != 0 && block != s.BlockSize {
		s.c.say("petal: the source has blocks of %d bytes and the disk gets blocks of %d: hosts may not find its partitions", s.BlockSize, block)
	}
	return nil
}

func (s *importSource) openFile(ctx context.Context) (err error) {
	const hint = "name an image, a block device, a pipe, or the URL of a LUN"
	f, _ := s.c.in.(*os.File)
	if s.name == "-" {
		s.name = "standard input"
	} else if f, err = os.Open(s.name); err != nil {
		return usageError{fmt.Sprintf("%s: %v", s.c.Command.HelpName, err), hint}
	} else {
		s.close = func() { f.Close() }
	}
	if f == nil {
		s.Source, err = image.FromPipe(s.c.in, s.name, s.format, s.size)
		return err
	}
	info, err := f.Stat()
	if err != nil {
		return err
	}
	switch at, bad := f.Seek(0, io.SeekCurrent); {
	case info.IsDir() || info.Mode()&fs.ModeCharDevice != 0:
		return usageError{fmt.Sprintf("%s: %s is a directory, a terminal or a character device", s.c.Command.HelpName, s.name), hint}
	case bad != nil || at != 0:
		s.Source, err = image.FromPipe(f, s.name, s.format, s.size)
	default:
		s.Source, err = image.Open(ctx, f, s.name, s.format)
	}
	return err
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

func (s *importSource) openLUN(ctx context.Context) error {
	u, err := initiator.ParseURL(s.name)
	if err != nil {
		return usageError{"petal disk import: " + err.Error(), "`petal disk show` prints the URLs of petal's disks"}
	}
	if s.format != "" && s.format != "raw" {
		return usageError{"petal disk import: a LUN is read as raw data, not as " + s.format, "leave --format out"}
	}
	session, err := initiator.Dial(ctx, u, initiator.Options{Reconnect: time.Minute})
	if err != nil {
		return hinted{err, "is the target up, and does it let " + initiator.DefaultName + " in?"}
	}
	s.close = session.Close
	d, err := initiator.OpenDisk(ctx, session)
	if err != nil {
		return err
	}
	s.Source = image.FromReaderAt(lunReader{ctx, d}, d.Capacity.Blocks*uint64(d.Capacity.BlockLength), func(at uint64) uint64 { return at })
	s.BlockSize = int(d.Capacity.BlockLength)
	return nil
}
