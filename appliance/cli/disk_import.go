package cli

import (
	"cmp"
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

var diskImportCommand = spec{
	name: "import", usage: "create a disk from an image or from a LUN of another iSCSI target", args: "FILE|iscsi://... NAME",
	description: `FILE is a raw image, a block device, or an image whose name ends in .qcow2, .vmdk, .vhd,
.vhdx, .vdi, .qed or .qcow. Most of these need qemu-img. Use --format if the
name does not show the format. Raw data can also come from a pipe, or from standard
input if FILE is -. A LUN of another array is named iscsi://HOST[:PORT]/TARGET/LUN. If the
array has an access list or needs CHAP, give --initiator, or --user and --secret-file.

The source must not change during the import. Zeros take no space. Damaged images and
images with a backing file are refused. A raw file or a pipe must hold a partition table,
a file system or a volume that fits its size; --format raw imports any data unchanged.
It also needs --size if its contents do not record the size, as with LUKS.

The disk appears when it is complete. Until then the data is in a disk named NAME.part-....
If the command is interrupted, delete that disk, or run the command again. It then reads
the whole source, but writes only the blocks that differ from those already imported.`,
	flags: nodeFlags(append([]cli.Flag{
		&cli.StringFlag{Name: "format", Usage: "image `FORMAT`: " + strings.Join(image.Formats(), ", "),
			DefaultText: "determined by the file name"},
		&cli.IntFlag{Name: "block-size", Usage: "logical block size in `BYTES`, 512 or 4096",
			DefaultText: "the block size of the source, if known; otherwise 512"},
		&cli.StringFlag{Name: "size", Usage: "fail unless the source has exactly `SIZE`; this detects a truncated file or pipe"},
		&cli.StringFlag{Name: "initiator", Usage: "log in to the source with the iSCSI `NAME`", DefaultText: initiator.DefaultName},
		&cli.StringFlag{Name: "user", Usage: "log in to the source as the CHAP user `NAME`"},
		&cli.StringFlag{Name: "secret-file", Usage: "read that user's CHAP secret from `FILE`, or from standard input with -"},
		&cli.StringFlag{Name: "scheme", Usage: schemeUsage, DefaultText: schemeDefault},
		&cli.StringFlag{Name: "home", Usage: homeUsage, DefaultText: api.NoHome},
		classFlag(classDefault), sealedClassFlag(),
	}, exportFlags()...)...),
	run: runDiskImport,
}

func runDiskImport(c *call) error {
	from := &importSource{c: c, name: c.arg(0), close: func() {}}
	if err := from.parseFlags(); err != nil {
		return err
	}
	req, err := c.newReceive()
	if err != nil {
		return err
	}
	ctx, cancel := c.untilSignalOrHangup()
	defer cancel()
	if err := c.interruptible(ctx, func() error { return from.open(ctx) }); err != nil {
		return importError(err)
	}
	defer from.close()
	from.Warn = c.warn
	name := c.arg(1)
	h := stream.Header{Disk: filepath.Base(from.name), ID: rand.Text(), BlockSize: c.Int("block-size"), Created: time.Now()}
	r, w := io.Pipe()
	defer r.Close()
	go func() { w.CloseWithError(from.WriteStream(ctx, w, h)) }()
	err = c.sendTo(ctx, name, r, req)
	if _, bad := errors.AsType[*image.Refusal](err); bad || api.IsKind(err, api.NoSpace) {
		deletePart(c, transfer.PartName(name, h)) // do not keep the partial disk for resuming, because another attempt would fail in the same way
	}
	// petal 0.2 cannot receive a stream of unknown size. This refusal can be recognized only by the text of
	// the error.
	if api.IsKind(err, api.Invalid) && from.Size == 0 && strings.Contains(err.Error(), "there is no disk of 0 bytes") {
		return config.WithHint(api.ErrOlder, "this node needs to know the size of a pipe in advance: add --size")
	}
	return c.sayWhatIsLeft(name, importError(err))
}

// deletePart deletes the incomplete disk of an import, if it exists.
func deletePart(c *call, part string) {
	ctx, cancel := c.within(cleanupTimeout)
	defer cancel()
	err := c.client().DeleteDisk(ctx, part, api.DeleteDisk{Force: true, Snapshots: true})
	if err != nil && !api.IsKind(err, api.NotFound) {
		c.say("petal: the incomplete disk %s may still exist: %v", part, err)
	}
}

// importError converts an error of package image to one with the right exit status and a hint for the user.
func importError(err error) error {
	refused, ok := errors.AsType[*image.Refusal](err)
	switch {
	case errors.Is(err, image.ErrNoQemu):
		return config.WithHint(err, "`apt install qemu-utils` or `dnf install qemu-img`; or use a raw image")
	case !ok:
		return err
	case refused.Damaged:
		return &api.Error{Kind: api.Invalid, Message: refused.Text, Advice: refused.Advice}
	}
	return config.Usage("petal disk import: "+refused.Text, refused.Advice)
}

type importSource struct {
	*image.Source
	c      *call
	name   string
	format string // empty if not specified
	size   uint64 // in bytes; 0 if not specified
	close  func()

	url   initiator.URL // zero unless the source is a LUN
	login initiator.Options
}

func (s *importSource) parseFlags() (err error) {
	c := s.c
	if s.format = strings.ToLower(c.String("format")); s.format == "vpc" { // QEMU's name for VHD
		s.format = "vhd"
	}
	if s.format != "" && !slices.Contains(image.Formats(), s.format) {
		return c.misuse(fmt.Sprintf("--format %q", s.format), "one of: "+strings.Join(image.Formats(), ", "))
	}
	if block := c.Int("block-size"); c.IsSet("block-size") && block != 512 && block != 4096 {
		return c.misuse(fmt.Sprintf("--block-size %d", block), "--block-size is 512 or 4096")
	}
	if c.IsSet("size") {
		if s.size, err = config.ParseSize(c.String("size")); err != nil || s.size == 0 || s.size > uint64(stream.MaxUnsized) {
			return c.misuse(fmt.Sprintf("--size %q", c.String("size")), "give a size such as 10GiB, of at most 1PiB")
		}
	}
	return s.parseLogin()
}

// parseLogin reads the URL of a LUN, and the flags for logging in to it.
func (s *importSource) parseLogin() (err error) {
	c := s.c
	if !strings.HasPrefix(s.name, "iscsi://") {
		if slices.ContainsFunc([]string{"initiator", "user", "secret-file"}, c.IsSet) {
			return c.misuse("--initiator, --user and --secret-file apply only to an iscsi:// source", "to choose who may use the new disk, give --host")
		}
		return nil
	}
	if s.url, err = initiator.ParseURL(s.name); err != nil {
		return config.Usage("petal disk import: "+err.Error(), "`petal disk show` prints the URLs of petal's disks")
	}
	s.name = s.url.String() // without secrets
	s.login = initiator.Options{Name: cmp.Or(c.String("initiator"), initiator.DefaultName), User: cmp.Or(c.String("user"), s.url.User), Reconnect: time.Minute}
	switch {
	case s.url.Secret != "" && (c.IsSet("secret-file") || c.IsSet("user")):
		return c.misuse("the URL already has a CHAP user and a secret", "remove them from the URL, where other users of this machine can see them")
	case c.IsSet("secret-file") && s.login.User == "":
		return c.misuse("--secret-file needs --user", "give the CHAP user name that the source expects")
	case c.IsSet("secret-file"):
		s.login.Secret, err = c.readSecret("secret-file", s.login.User, false)
	case c.IsSet("user"):
		return c.misuse("--user needs --secret-file", "write the CHAP secret into a file, or type it with --secret-file -")
	}
	return err
}

// open opens the source, and compares it with the flags.
func (s *importSource) open(ctx context.Context) (err error) {
	if s.url.Host != "" {
		err = s.openLUN(ctx)
	} else {
		err = s.openFile(ctx)
	}
	if err == nil && s.size != 0 && s.size != s.Size {
		err = &image.Refusal{Damaged: true, Text: fmt.Sprintf("the source has %d bytes, not %d", s.Size, s.size),
			Advice: "check that the source is complete; --size does not resize the disk, but `petal disk resize` does that afterwards"}
	}
	if err != nil {
		s.close()
		return err
	}
	s.SizeGiven = s.size != 0
	block := s.c.Int("block-size")
	if block == 0 && s.BlockSize != 4096 {
		block = 512
	}
	if block != 0 && s.BlockSize != 0 && block != s.BlockSize {
		s.c.say("petal: the source has blocks of %d bytes, but the new disk has blocks of %d: hosts may not find its partitions", s.BlockSize, block)
	}
	return nil
}

func (s *importSource) openFile(ctx context.Context) (err error) {
	const hint = "name an image, a block device, a pipe, or the URL of a LUN"
	f, _ := s.c.in.(*os.File)
	if s.name == "-" {
		s.name = "standard input"
	} else if f, err = os.Open(s.name); err != nil {
		return s.c.misuse(err.Error(), hint)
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
		return s.c.misuse(fmt.Sprintf("%s is a directory, a terminal or a character device", s.name), hint)
	case bad != nil || at != 0:
		s.Source, err = image.FromPipe(f, s.name, s.format, s.size)
	default:
		s.Source, err = image.Open(ctx, f, s.name, s.format)
	}
	return err
}

// lunReader is an io.ReaderAt for whole blocks of an iSCSI LUN.
type lunReader struct {
	ctx context.Context
	d   *initiator.Disk
}

func (r lunReader) ReadAt(b []byte, offset int64) (int, error) {
	if err := r.d.Read(r.ctx, uint64(offset)/uint64(r.d.Capacity.BlockLength), b); err != nil {
		return 0, err
	}
	return len(b), nil
}

func (s *importSource) openLUN(ctx context.Context) error {
	if s.format != "" && s.format != "raw" {
		return config.Usage("petal disk import: a LUN is read as raw data, not as "+s.format, "leave --format out")
	}
	session, err := initiator.Dial(ctx, s.url, s.login)
	if refused, ok := errors.AsType[*initiator.LoginError](err); ok {
		return config.WithHint(err, loginHint(refused.Status, s.login.Name))
	} else if err != nil {
		return config.WithHint(err, "check that the target is running and allows "+s.login.Name+" to log in")
	}
	if session.Params().SHA1ForSHA256 {
		s.c.say("petal: the source has chosen SHA-256 for CHAP but computes SHA-1, as tgt does; petal has logged in with SHA-1")
	}
	s.close = session.Close
	d, err := initiator.OpenDisk(ctx, session)
	if err != nil {
		return err
	}
	s.Source = image.FromReaderAt(lunReader{ctx, d}, d.Capacity.Blocks*uint64(d.Capacity.BlockLength), func(at uint64) uint64 { return at })
	s.BlockSize = int(d.Capacity.BlockLength)
	s.AsIs = s.format == "raw"
	return nil
}
