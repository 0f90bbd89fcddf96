package offline

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"petal/appliance/api"
	"petal/appliance/config"
)

// PrepareBrick prepares a directory as an additional brick of the node with that configuration.
// If it is missing, root creates it. If it is empty, root gives it to the user that runs the
// node. PrepareBrick refuses directories that are probably a mistake: one with files in it, one
// on the same disk as another brick, and one where a disk should be mounted but is not. With
// force it accepts the last two.
func PrepareBrick(conf *config.Config, b config.Brick, force bool) error {
	refuse := func(why, advice string) error {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("brick %s: %s", b.Path, why), Advice: advice}
	}
	if why, advice := checkDir(b.Path); why != "" {
		return refuse(why, advice)
	}
	if at := unmounted(b.Path, readText("/etc/fstab"), readText("/proc/self/mountinfo")); at != "" && !force {
		return refuse(fmt.Sprintf("/etc/fstab has a disk for %s, and none is mounted there", at), fmt.Sprintf("`mount %s` first; --force takes the directory as it is", at))
	}
	for _, o := range conf.Bricks {
		if sameFileSystem(b.Path, o.Path) && !force {
			return refuse(fmt.Sprintf("it is on the same file system as brick %s, and would add no space", o.Path), "mount another disk there; --force takes it all the same")
		}
	}
	names, err := contentsOf(b.Path)
	if err != nil {
		return refuse(err.Error(), "run the command as root, or as the user that runs the node")
	}
	if len(names) > 0 && !slices.ContainsFunc(names, func(e fs.DirEntry) bool { return e.Name() == "super" }) { // otherwise the node says whose brick it is
		return refuse(fmt.Sprintf("something else is in it: %s", names[0].Name()), "name an empty directory, or one that petal can make")
	}
	if free, ok := freeForBrick(b.Path); ok && free < uint64(max(b.Journal, config.MinJournal)) {
		return refuse(fmt.Sprintf("only %s are free there", config.FormatSize(free)), "make room, or choose a smaller --journal")
	}
	owner, known := ownerOf(conf.Node.Dir)
	nearest, _, _ := nearestExisting(b.Path)
	if known && os.Geteuid() == 0 && owner.Uid != 0 && len(names) == 0 && !mayWrite(nearest, owner) {
		if err := createOwned(b.Path, owner); err != nil {
			return refuse(err.Error(), "")
		}
	}
	if why, advice := checkAccess(b.Path, owner, known); why != "" {
		return refuse(why, advice)
	}
	return nil
}

// createOwned creates a directory if it is missing, and makes a user its owner.
func createOwned(dir string, owner *syscall.Stat_t) error {
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return os.Chown(dir, int(owner.Uid), int(owner.Gid))
}

func readText(file string) string {
	text, _ := os.ReadFile(file)
	return string(text)
}

// unmounted returns the place at or above a path where fstab says that a disk should be mounted,
// but none is. It is empty if there is no such place.
func unmounted(path, fstab, mounts string) string {
	mounted, spaced := map[string]bool{}, strings.NewReplacer(`\040`, " ")
	for line := range strings.Lines(mounts) {
		if f := strings.Fields(line); len(f) > 4 {
			mounted[spaced.Replace(f[4])] = true
		}
	}
	for line := range strings.Lines(fstab) {
		f := strings.Fields(line)
		if len(f) < 2 || strings.HasPrefix(f[0], "#") || !filepath.IsAbs(f[1]) {
			continue
		}
		if at := filepath.Clean(spaced.Replace(f[1])); !mounted[at] && (path == at || strings.HasPrefix(path, at+"/")) {
			return at
		}
	}
	return ""
}

// sameFileSystem reports whether two directories are on the same file system, or would be if they
// existed.
func sameFileSystem(a, b string) bool {
	_, x, errX := nearestExisting(a)
	_, y, errY := nearestExisting(b)
	return errX == nil && errY == nil && x.Sys().(*syscall.Stat_t).Dev == y.Sys().(*syscall.Stat_t).Dev
}

// ReplaceFile replaces a file durably and as a whole. It keeps the file's owner and mode.
func ReplaceFile(name, text string, like fs.FileInfo) (err error) {
	next, err := os.CreateTemp(filepath.Dir(name), filepath.Base(name)+".*")
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			os.Remove(next.Name())
		}
	}()
	owner := like.Sys().(*syscall.Stat_t)
	_, err = next.WriteString(text)
	err = errors.Join(err, next.Chown(int(owner.Uid), int(owner.Gid)), next.Chmod(like.Mode()), next.Sync(), next.Close())
	if err != nil {
		return err
	}
	if err := os.Rename(next.Name(), name); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(name))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
