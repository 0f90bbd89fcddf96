package offline

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"petal/appliance/config"
)

// serviceUser is the user that the service runs as: see packaging/petal.service.
const serviceUser = "petal"

// ActAsOwner gives up root for the rest of the process's life, for the user whose node that
// is: what root would write there the service could not read. Before, that user gets what
// only root can give: the directory of the admin socket, and directories for new bricks.
func ActAsOwner(conf *config.Config) error {
	if os.Geteuid() != 0 {
		return nil
	}
	owner, err := ownerOfNode(conf.Node.Dir)
	if err != nil || owner == nil || owner.Uid == 0 || !mayWrite(conf.Node.Dir, owner) {
		return err
	}
	for _, dir := range lackingOf(conf) {
		if err := giveTo(dir, owner); err != nil {
			return err
		}
	}
	if err := errors.Join(syscall.Setgroups([]int{int(owner.Gid)}), syscall.Setgid(int(owner.Gid)), syscall.Setuid(int(owner.Uid))); err != nil {
		return fmt.Errorf("acting as the owner of %s: %w", conf.Node.Dir, err)
	}
	return nil
}

// ownerOfNode is the user who has written a node's state, else whose directory it is; nil if
// nobody's. If dir is the service's and not there yet, it is made for the service's user.
func ownerOfNode(dir string) (*syscall.Stat_t, error) {
	if owner, known := ownerOf(filepath.Join(dir, "meta")); known {
		return owner, nil
	}
	if _, err := os.Stat(dir); dir == config.DefaultDir && errors.Is(err, fs.ErrNotExist) {
		if u, err := user.Lookup(serviceUser); err == nil {
			uid, _ := strconv.Atoi(u.Uid) // numbers on this system
			gid, _ := strconv.Atoi(u.Gid)
			if err := giveTo(dir, &syscall.Stat_t{Uid: uint32(uid), Gid: uint32(gid)}); err != nil {
				return nil, err
			}
		}
	}
	owner, _ := ownerOf(dir)
	return owner, nil
}

// lackingOf lists the directories of a node that root is to give to its user: that of the
// admin socket, which is gone while the service is stopped, and bricks that are missing, or
// empty as fresh file systems are. Where a disk should be mounted and is not, nothing is given.
func lackingOf(conf *config.Config) (dirs []string) {
	if dir := filepath.Dir(conf.Admin.Socket); !exists(dir) {
		dirs = append(dirs, dir)
	}
	fstab, mounts := textOf("/etc/fstab"), textOf("/proc/self/mountinfo")
	for _, b := range conf.Bricks {
		names, err := os.ReadDir(b.Path)
		used := slices.ContainsFunc(names, func(e fs.DirEntry) bool { return e.Name() != "lost+found" })
		if (err == nil || errors.Is(err, fs.ErrNotExist)) && !used && unmounted(b.Path, fstab, mounts) == "" {
			dirs = append(dirs, b.Path)
		}
	}
	return dirs
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
