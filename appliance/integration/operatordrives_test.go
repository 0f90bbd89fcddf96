package integration

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"petal/appliance/config"
	"petal/appliance/operator"
	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/journal/vfs"
	"petal/placement"
)

// A brick has three journal segments of 64 MiB, and keeps 64 MiB free for writes in flight. That leaves about 16 MiB for
// the data of hosts on a small drive.
const brickBytes, smallDriveBytes = 512 << 20, 280 << 20

// newBrickFlags are added to the commands that create a brick. All drives are directories of one file system.
var newBrickFlags = []string{"--force", "--journal", fmt.Sprint(config.MinJournal), "--capacity", fmt.Sprint(brickBytes)}

// scratchDir returns a directory with a short path, as sockets need. A separate process removes the directory and the
// mounts in it when the test ends, even if the test is killed or times out.
func scratchDir(t *testing.T) string {
	dir, err := os.MkdirTemp("", "operator")
	if err != nil {
		t.Fatal(err)
	}
	// The second attempt removes the files that dying nodes have created during the first.
	remover := exec.Command("sh", "-c", `cat; umount --lazy "$0"/small*; rm -rf "$0" || rm -rf "$0"`, dir)
	remover.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	alive, err := remover.StdinPipe()
	if err == nil {
		err = remover.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(alive.Close(), remover.Wait()); err != nil {
			t.Errorf("removing %s: %v", dir, err)
		}
	})
	return dir
}

// erase deletes everything on a drive.
func erase(drive string) error {
	files, err := filepath.Glob(filepath.Join(drive, "*"))
	for _, file := range files {
		err = errors.Join(err, os.RemoveAll(file))
	}
	return err
}

// shrink takes the free space of a small drive away. A little remains, because the node may be writing.
func shrink(drive string) error {
	var fs syscall.Statfs_t
	if err := syscall.Statfs(drive, &fs); err != nil {
		return err
	}
	return syscall.Mount("", drive, "", syscall.MS_REMOUNT, fmt.Sprint("size=", (fs.Blocks-fs.Bfree)*uint64(fs.Bsize)+1<<20))
}

// The cluster gives each brick a share of every disk in proportion to its capacity, so hosts that write a whole disk
// would fill all bricks together. Instead, they write only those chunks of the disk fillerDisk that the small drive
// holds, and at most fillChunks of them.
const (
	fillerDisk  = "filler"
	fillerBytes = 2047 << 20
	fillChunks  = 32 << 20 / placement.ChunkSize
)

// FillLimit implements operator.World.
func (w *processWorld) FillLimit() int { return fillerBytes }

// chunksOn returns the offsets of the chunks of fillerDisk that belong on a drive, according to the drive's copy of the
// cluster state. It returns none if an earlier failure has erased the drive.
func chunksOn(drive string) (offsets []int, err error) {
	fsys, err := vfs.NewOS(drive)
	if err != nil {
		return nil, err
	}
	super, err := brick.Peek(fsys)
	if errors.Is(err, brick.ErrNoBrick) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	stored, err := brick.ReadState(fsys, super.Brick)
	if err != nil {
		return nil, err
	}
	s, err := meta.DecodeCopy(stored.Whole, stored.Changes)
	if err != nil {
		return nil, err
	}
	node, family := s.Node(placement.NodeID(super.Server)), s.Family(s.Disk(fillerDisk).Family)
	known, found := node.BrickAt(drive)
	links := s.LinksOn(node.ID, known.Number)
	for c := placement.Chunk(0); found && c < fillerBytes/placement.ChunkSize && len(offsets) < fillChunks; c++ {
		if slices.Contains(links, s.GMap(family.GMap).LinkOf(placement.BucketOf(family.ID, c))) {
			offsets = append(offsets, int(c)*placement.ChunkSize)
		}
	}
	return offsets, nil
}

// fill writes data to the next chunks of w.toFill. It returns io.EOF when none is left.
func (w *processWorld) fill(data []byte) error {
	for chunk := range slices.Chunk(data, placement.ChunkSize) {
		err := io.EOF
		if len(w.toFill) > 0 {
			err, w.toFill = w.write(fillerDisk, w.toFill[0], chunk), w.toFill[1:]
		}
		if err != nil {
			w.t.Logf("hosts stop filling the drive: %v", err)
			return err
		}
	}
	return nil
}

// corruptFile applies operator.Corrupt to the beginning of a data file.
func corruptFile(name string, seed uint64) error {
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	block := make([]byte, operator.BlockSize)
	for off := int64(0); off < 32<<20 && err == nil; off += operator.BlockSize {
		if _, err = f.ReadAt(block, off); err == nil && operator.Corrupt(block, seed) {
			_, err = f.WriteAt(block, off)
		}
	}
	if err != nil && err != io.EOF {
		return err
	}
	return f.Sync()
}

// Bricks implements operator.World. It suspends each node while it copies the node's drives.
func (w *processWorld) Bricks() (all []brick.Options, err error) {
	for _, name := range slices.Sorted(maps.Keys(w.machines)) {
		m := w.machines[name]
		resume := m.suspend()
		for _, drive := range m.drives {
			dir := w.newDir("copy")
			fsys, failed := vfs.NewOS(dir)
			all, err = append(all, brick.Options{FS: fsys, Path: dir, JournalBytes: config.MinJournal}), errors.Join(err, failed, copyDir(drive, dir))
		}
		resume()
	}
	return all, err
}

// suspend stops the process of a machine, if there is one, and waits until all its threads have stopped.
func (m *processMachine) suspend() (resume func()) {
	if !m.running() {
		return func() {}
	}
	process := m.process
	process.Signal(syscall.SIGSTOP)
	for unix.Waitid(unix.P_PID, process.Pid, new(unix.Siginfo), unix.WSTOPPED|unix.WEXITED|unix.WNOWAIT, nil) == unix.EINTR {
	}
	return func() { process.Signal(syscall.SIGCONT) }
}

// copyDir copies the directory of a brick or a node. These hold a few MiB in files of hundreds, so it copies only the
// parts that are in use.
func copyDir(from, to string) error {
	return fs.WalkDir(os.DirFS(from), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir():
			return os.MkdirAll(filepath.Join(to, name), 0o700)
		}
		return copyUsed(filepath.Join(from, name), filepath.Join(to, name))
	})
}

// copyUsed copies a file, except for its holes and its zeros. A segment of a journal is created full of zeros and is
// then written from its beginning, so its copy ends at the first MiB of zeros.
func copyUsed(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer out.Close()
	size, err := in.Seek(0, io.SeekEnd)
	unix.Fadvise(int(in.Fd()), 0, 0, unix.FADV_RANDOM) // pages that are read ahead would count as data
	buffer := make([]byte, min(size, 1<<20))
	for off, n := int64(0), 0; err == nil; off += int64(n) {
		if off, err = in.Seek(off, unix.SEEK_DATA); err != nil {
			break
		}
		if n, err = in.ReadAt(buffer, off); err == io.EOF {
			err = nil
		}
		if bytes.Count(buffer[:n], []byte{0}) < n {
			_, failed := out.WriteAt(buffer[:n], off)
			err = errors.Join(err, failed)
		} else if filepath.Ext(from) == ".seg" {
			break
		}
	}
	if err != nil && !errors.Is(err, syscall.ENXIO) { // ENXIO means that no data follows
		return err
	}
	return out.Truncate(size)
}
