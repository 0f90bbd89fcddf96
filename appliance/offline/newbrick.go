package offline

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/cluster/atomicfile"
	"petal/cluster/brick"
	"petal/cluster/mounts"
	"petal/cluster/phrase"
	"petal/journal/vfs"
)

// PrepareBrick prepares a directory as an additional brick of a node. If the caller is root, it creates the
// directory for the node's user. It refuses a directory that contains other files, or is in memory. Unless force is true, it
// also refuses a directory on the same file system as another brick, and a directory whose drive is not
// mounted.
func PrepareBrick(conf *config.Config, b config.Brick, force bool) error {
	refuse := func(why, advice string) error {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("brick %s: %s", b.Path, why), Advice: advice}
	}
	if why, advice := checkDir(b.Path); why != "" {
		return refuse(why, advice)
	}
	if err := mounts.CheckDurable(b.Path); err != nil {
		return refuse(err.Error(), phrase.HintOf(err))
	}
	bare, unmounted := errors.AsType[*mounts.Error](mounts.Check(b.Path))
	if unmounted && !force {
		return refuse(bare.Error(), fmt.Sprintf("run `mount %s` first; --force uses the directory anyway", bare.Point))
	}
	for _, o := range conf.Bricks {
		if sameFileSystem(b.Path, o.Path) && !force {
			return refuse(fmt.Sprintf("it is on the same file system as the drive %s, and would share its space and its faults", o.Path),
				"mount another drive there, also to replace a dead one; --force uses the directory anyway")
		}
	}
	names, err := contentsOf(b.Path)
	if err != nil {
		return refuse(err.Error(), "run the command as root, or as the user that runs the node")
	}
	// A directory with a superblock is an existing brick, which the node checks itself.
	if len(names) > 0 && !slices.ContainsFunc(names, func(e fs.DirEntry) bool { return e.Name() == "super" }) {
		return refuse(fmt.Sprintf("the directory is not empty: %s", names[0].Name()), "name an empty directory, or one that petal can create")
	}
	needed := max(b.Journal, config.MinJournal)
	if b.JournalPath != "" { // the journal is created in the brick, and moves before it has grown
		needed = config.MinJournal
	}
	if free, ok := freeForBrick(b.Path); ok && free < uint64(needed) {
		return refuse(fmt.Sprintf("only %s is free there", phrase.Size(free)), "free some space, or choose a smaller --journal")
	}
	owner, known := ownerOf(conf.Node.Dir)
	nearest, _, _ := nearestExisting(b.Path)
	if known && os.Geteuid() == 0 && owner.Uid != 0 && len(names) == 0 && (unmounted || !mayWrite(nearest, owner)) {
		if err := createOwned(b.Path, owner); err != nil {
			return refuse(err.Error(), "")
		}
	}
	if why, advice := checkAccess(b.Path, owner, known); why != "" {
		return refuse(why, advice)
	}
	return nil
}

// RequestFile is the name of the file with which RequestBrick marks a directory.
const RequestFile = brick.CreateMarker

// RequestBrick marks a directory that PrepareBrick has accepted. The node then uses it even if a brick was removed there, or no
// drive is mounted there. The directory must not hold a brick that is open.
func RequestBrick(conf *config.Config, path string) error {
	_, err := os.Stat(path)
	if owner, known := ownerOf(conf.Node.Dir); errors.Is(err, fs.ErrNotExist) && known && os.Geteuid() == 0 {
		err = createOwned(path, owner)
	} else if errors.Is(err, fs.ErrNotExist) {
		err = os.MkdirAll(path, 0o700)
	}
	if err != nil {
		return err
	}
	dir, err := vfs.NewOS(path)
	if err != nil {
		return err
	}
	return brick.Request(dir)
}

// WithdrawBrick undoes RequestBrick, unless the next attempt needs the marker to delete a half-created brick.
func WithdrawBrick(path string) {
	if names, err := contentsOf(path); err == nil && (len(names) == 0 || HoldsBrick(path)) {
		os.Remove(filepath.Join(path, RequestFile))
	}
}

// HoldsBrick reports whether a directory has a superblock.
func HoldsBrick(path string) bool {
	_, err := os.Stat(filepath.Join(path, "super"))
	return err == nil
}

func createOwned(dir string, owner *syscall.Stat_t) error {
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return os.Chown(dir, int(owner.Uid), int(owner.Gid))
}

// sameFileSystem reports whether two directories, which need not exist, are on the same file system.
func sameFileSystem(a, b string) bool {
	_, x, errX := nearestExisting(a)
	_, y, errY := nearestExisting(b)
	return errX == nil && errY == nil && x.Sys().(*syscall.Stat_t).Dev == y.Sys().(*syscall.Stat_t).Dev
}

// ReplaceFile replaces a file atomically and durably. The new file gets the owner and the mode that the last
// argument describes.
func ReplaceFile(name, text string, like fs.FileInfo) error {
	owner := like.Sys().(*syscall.Stat_t)
	return atomicfile.Write(name, []byte(text), atomicfile.Options{
		Perm: 0o600,
		Temp: name + "." + rand.Text(), // petal.toml.new could be a file of the administrator
		Prepare: func(f *os.File) error {
			return errors.Join(f.Chown(int(owner.Uid), int(owner.Gid)), f.Chmod(like.Mode()))
		},
	})
}
