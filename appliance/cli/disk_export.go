package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/appliance/image"
	"petal/cluster/phrase"
)

var diskExportCommand = spec{
	name: "export", usage: "write a disk or a snapshot to an image file", args: "DISK[@SNAPSHOT] FILE",
	description: `Writes a sparse raw image, or a qcow2 image if FILE ends in .qcow2. The file appears
only when the image is complete, and an existing file is never overwritten. FILE may
also be a block device, a pipe, or - for standard output.

If you do not name a snapshot, the node creates a temporary one, so hosts can keep
writing. It is deleted afterwards, even if the command fails.

If the disk is marked DATA LOST, the image is written, and the exit status is 6 unless you
give --zero-lost.`,
	flags: nodeFlags(&cli.BoolFlag{Name: "zero-lost", Usage: "write zeros in place of blocks that are permanently lost, instead of failing"},
		&cli.StringFlag{Name: "format", Usage: "image `FORMAT`, raw or qcow2", DefaultText: "determined by the file name"}),
	run: runDiskExport,
}

// export is one run of petal disk export.
type export struct {
	c         *call
	disk      string
	qcow2     bool
	loss      string                         // the result of lostWrites for the exported stream
	temporary atomic.Pointer[exportSnapshot] // nil before the snapshot is known and after it is deleted
}

type exportSnapshot struct {
	name   string
	ofNode bool // the node created the snapshot, so the cluster deletes it even if this command cannot
}

// cleanupTimeout is how long a failed or interrupted command tries to delete its temporary objects.
const cleanupTimeout = 5 * time.Second

// packedName matches the names of archives and compressed files.
var packedName = regexp.MustCompile(`(?i)\.(t?gz|t?xz|zstd?|bz2|lz[4o]|tar|ova|zip|7z)$`)

func runDiskExport(c *call) error {
	path, format := c.arg(1), c.String("format")
	if err := c.oneOf("format", []string{"raw", "qcow2"}); err != nil {
		return err
	}
	disk, snapshot, _ := strings.Cut(c.arg(0), "@")
	x := &export{c: c, disk: disk, qcow2: format == "qcow2" || format == "" && strings.HasSuffix(path, ".qcow2")}
	if format == "" && !x.qcow2 && (image.NamesFormat(path) || packedName.MatchString(path)) {
		c.say("petal: %s gets a raw image, despite its name; `qemu-img convert` can convert it to other formats", path)
	}
	ctx, cancel := c.untilSignalOrHangup()
	defer cancel()
	defer x.deleteSnapshot(context.WithoutCancel(ctx))
	err := c.writeTo(ctx, path, func(out *destination) error {
		if x.qcow2 && out.file == nil {
			return c.misuse("qcow2 needs a file or a block device", "name a file or a block device, or write a raw image")
		}
		return x.run(ctx, snapshot, out)
	})
	switch {
	case err != nil || x.loss == "":
		return err
	case c.Bool("zero-lost"):
		c.say("petal: warning: %s; so has the image", x.loss)
		return nil
	}
	return config.WithHint(fmt.Errorf("%w: %s; so has the image", errDamage, x.loss),
		"an image cannot record a loss, so check its contents before you rely on it; --zero-lost accepts the loss")
}

// run exports the named snapshot, or a temporary snapshot if the name is empty.
func (x *export) run(ctx context.Context, snapshot string, out *destination) error {
	err := x.c.receiveFrom(ctx, x.disk, api.Contents{Snapshot: snapshot}, func(p *checkedStream) error {
		if snapshot == "" {
			x.temporary.Store(&exportSnapshot{p.s.Header.Snapshot, true})
		}
		return x.write(p, out)
	})
	if err == nil && snapshot == "" {
		x.temporary.Store(nil)
	}
	if !api.IsKind(err, api.Invalid) || snapshot != "" || x.temporary.Load() != nil {
		return err
	}
	// The cluster cannot create temporary snapshots while a node runs a version before 0.3, so create an ordinary
	// one.
	made, err := x.c.node().CreateSnapshots(ctx, api.NewSnapshots{Disks: []string{x.disk}, Labels: map[string]string{"for": "export"}})
	if err != nil {
		return err
	}
	x.temporary.Store(&exportSnapshot{made[0].Name, false})
	return x.run(ctx, made[0].Name, out)
}

// deleteSnapshot deletes the temporary snapshot, so that it is gone when the command ends.
func (x *export) deleteSnapshot(ctx context.Context) {
	made := x.temporary.Load()
	if made == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	if err := x.c.client().DeleteSnapshot(ctx, x.disk, made.name); err != nil && !api.IsKind(err, api.NotFound) && !made.ofNode {
		x.c.say("petal: the temporary snapshot %s@%s could not be deleted: %v", x.disk, made.name, err)
	}
}

func (x *export) write(p *checkedStream, out *destination) error {
	h := p.s.Header
	x.loss = lostWrites(h)
	w, err := x.newWriter(out, h.Size)
	if err != nil {
		return err
	}
	var zeroed zeroedRanges
	head := image.NewHead()
	for {
		frame, err := p.s.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return streamError(err)
		}
		p.bytes += uint64(len(frame.Raw))
		p.show(frame.Offset)
		list, err := frame.Extents()
		if err != nil {
			return streamError(err)
		}
		for _, extent := range list {
			if extent.Lost && !x.c.Bool("zero-lost") {
				return &api.Error{Kind: api.Internal,
					Message: fmt.Sprintf("%d bytes at offset %d of %s cannot be read: they are permanently lost", extent.Length, extent.Offset, x.c.arg(0)),
					Advice:  "add --zero-lost to export zeros in their place; or overwrite them from a host, and export the disk or a new snapshot"}
			}
			if extent.Lost {
				zeroed.add(extent.Offset, extent.Length)
				continue // an image has zeros wherever nothing is written
			}
			head.Add(extent.Offset, extent.Data)
			if err := w.Write(extent.Offset, extent.Data); err != nil {
				return err
			}
		}
	}
	if err := w.Finish(); err != nil {
		return err
	}
	if p.line.clear(); zeroed.bytes > 0 {
		x.c.say("petal: the image has zeros in place of lost data (%s of %s): %s", phrase.Size(zeroed.bytes), x.disk, &zeroed)
	}
	if !x.qcow2 && out.room == 0 && !head.IsDisk(h.Size) {
		x.c.say("petal: the contents of %s do not show that its image is complete; import the image with --format raw", x.disk)
	}
	if h.BlockSize != 512 {
		x.c.say("petal: the image does not record that %s has blocks of %d bytes; import it with --block-size %[2]d", x.disk, h.BlockSize)
	}
	return nil
}

// zeroedRanges collects the lost ranges that an export has replaced by zeros.
type zeroedRanges struct {
	bytes, end uint64
	count      int
	first      []api.LostRange // at most zeroedShown
}

const zeroedShown = 16

// add adds a range, which must come after all ranges that were added before. It joins adjacent ranges.
func (z *zeroedRanges) add(offset, length uint64) {
	if z.count == 0 || offset != z.end {
		if z.count++; z.count <= zeroedShown {
			z.first = append(z.first, api.LostRange{Offset: offset})
		}
	}
	if z.count <= zeroedShown {
		z.first[z.count-1].Length += length
	}
	z.bytes, z.end = z.bytes+length, offset+length
}

func (z *zeroedRanges) String() string {
	var parts []string
	for _, r := range z.first {
		parts = append(parts, fmt.Sprintf("%d bytes at offset %d", r.Length, r.Offset))
	}
	if more := z.count - len(z.first); more > 0 {
		parts = append(parts, phrase.Count(more, "further range"))
	}
	return phrase.And(parts)
}

func (x *export) newWriter(out *destination, bytes uint64) (image.Writer, error) {
	switch {
	case x.qcow2:
		return image.NewQcow2(out.file, bytes)
	case out.file == nil:
		return image.NewSequential(out, bytes), nil
	case out.room > 0 && out.room < bytes:
		return nil, &api.Error{Kind: api.NoSpace, Advice: "use a larger device; this one has not been changed",
			Message: fmt.Sprintf("%s has %d bytes, and disk %q needs %d", out.name, out.room, x.disk, bytes)}
	}
	return image.NewRaw(out.file, bytes, out.room == 0)
}
