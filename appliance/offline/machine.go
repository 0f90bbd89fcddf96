package offline

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"petal/appliance/config"
	"petal/appliance/keypair"
	"petal/cluster/brick"
	"petal/cluster/mounts"
	"petal/cluster/phrase"
)

// CheckMachine checks that the directories and files of a configuration are usable by the owner of node.dir,
// who runs the node. It changes nothing. The error is a config.Errors. If the caller is root, any permission
// that the owner lacks is only a warning.
func CheckMachine(conf *config.Config) (warnings config.Errors, err error) {
	owner, known := ownerOf(conf.Node.Dir)
	given := dirsToChown(conf)
	warnings, errs := checkFiles(conf)
	check := func(key, dir string) bool {
		problem, advice := checkDir(dir)
		if problem != "" {
			errs = append(errs, conf.Source.Blame(key, dir, problem, advice))
			return false
		}
		if problem, advice = checkAccess(dir, owner, known); problem != "" && os.Geteuid() == 0 && owner.Uid != 0 {
			if slices.Contains(given, dir) {
				advice = "this is fixed automatically when root runs `petal cluster init`, `petal node join` or `petal node serve`; to fix it now, " + advice
			}
			warnings = append(warnings, conf.Source.Blame(key, dir, problem, advice))
		} else if problem != "" {
			errs = append(errs, conf.Source.Blame(key, dir, problem, advice))
		}
		return problem == ""
	}
	check("node.dir", conf.Node.Dir)
	for i, b := range conf.Bricks {
		key := fmt.Sprintf("brick[%d].path", i)
		if !check(key, b.Path) {
			continue
		}
		if err := mounts.CheckDurable(b.Path); err != nil { // the node refuses a new brick there, and starts with its others
			warnings = append(warnings, conf.Source.Blame(key, b.Path, err.Error(), phrase.HintOf(err)))
		}
		if b.JournalPath != "" { // only a warning, because the node starts with its other bricks
			if problem, advice := checkJournalPath(conf, b.JournalPath, configuredJournals(conf)); problem != "" {
				warnings = append(warnings, conf.Source.Blame(fmt.Sprintf("brick[%d].journal_path", i), b.JournalPath, problem, advice))
			}
		} else if free, ok := freeForBrick(b.Path); ok && free < uint64(b.Journal) {
			errs = append(errs, conf.Source.Blame(key, b.Path,
				fmt.Sprintf("only %s is free there, but the journal needs %s", phrase.Size(free), phrase.Size(b.Journal)),
				"free space on that file system, or give the brick a smaller journal (brick.journal)"))
		}
	}
	if info, err := os.Stat(conf.Admin.Socket); err == nil && info.Mode()&fs.ModeSocket == 0 {
		errs = append(errs, conf.Source.Blame("admin.socket", conf.Admin.Socket, "this path exists and is not a socket", "choose another name"))
	}
	if len(errs) > 0 {
		return warnings, errs
	}
	return warnings, nil
}

// NodeUser returns the name of the user that runs a node.
func NodeUser(conf *config.Config) (string, error) {
	owner, known := ownerOf(conf.Node.Dir)
	if !known {
		return "", fmt.Errorf("cannot find the owner of %s", conf.Node.Dir)
	}
	u, err := user.LookupId(strconv.Itoa(int(owner.Uid)))
	if err != nil {
		return "", err
	}
	return u.Username, nil
}

// ownerOf returns the owner of dir. That user runs the node. The second result is false if dir cannot be examined,
// for example because it does not exist before the node's first start.
func ownerOf(dir string) (owner *syscall.Stat_t, known bool) {
	info, err := os.Stat(dir)
	if err != nil {
		return nil, false
	}
	owner, known = info.Sys().(*syscall.Stat_t)
	return owner, known
}

// nearestExisting returns dir if it exists, or else its nearest existing parent. The result may be a file.
func nearestExisting(dir string) (path string, info fs.FileInfo, err error) {
	info, err = os.Stat(dir)
	for errors.Is(err, fs.ErrNotExist) && dir != "/" {
		dir = filepath.Dir(dir)
		info, err = os.Stat(dir)
	}
	return dir, info, err
}

// checkDir explains why a path cannot be a directory. The results are empty if it can.
func checkDir(dir string) (problem, advice string) {
	_, info, err := nearestExisting(dir)
	switch {
	// /dev is in memory, so a directory created there would not be durable
	case strings.HasPrefix(dir, "/dev/") && !strings.HasPrefix(dir+"/", "/dev/shm/"):
		return "this is the name of a device, not a directory", "make a file system on the device, mount it, and name the directory where it is mounted"
	case errors.Is(err, syscall.ENOTDIR):
		return "a part of this path is a file, not a directory", "correct the path"
	case err == nil && !info.IsDir():
		return "this is a file, not a directory", "name a directory, which petal creates if it is missing"
	}
	return "", "" // other errors may only mean that this user cannot see the path
}

// checkAccess explains why the node cannot use or create a directory. The results are empty if it can.
func checkAccess(dir string, owner *syscall.Stat_t, known bool) (problem, advice string) {
	nearest, _, err := nearestExisting(dir)
	if err != nil || !known || mayWrite(nearest, owner) {
		return "", ""
	}
	who := fmt.Sprintf("user %d, who owns node.dir and runs the node, ", owner.Uid)
	for above := filepath.Dir(nearest); above != "/"; above = filepath.Dir(above) {
		if !mayAccess(above, owner, unix.X_OK) && mayAccess(filepath.Dir(above), owner, unix.X_OK) {
			return who + "may not enter " + above, "name a directory elsewhere, or change the permissions of " + above
		}
	}
	if nearest == dir {
		return who + "may not write there", fmt.Sprintf("run `chown %d:%d %s` as root; under systemd, "+
			"`petal node config check` shows what else is needed", owner.Uid, owner.Gid, dir)
	}
	return who + "cannot create it in " + nearest, fmt.Sprintf("run `install -d -o %d -g %d -m 700 %s` as root; "+
		"if the directory should be on a separate drive, mount that drive first", owner.Uid, owner.Gid, dir)
}

func mayWrite(dir string, user *syscall.Stat_t) bool {
	return mayAccess(dir, user, unix.W_OK|unix.X_OK)
}

// mayAccess reports whether a user may access a path in the given mode, as defined by access(2). Only root
// and the user itself can find this out; for other callers the result is always true.
func mayAccess(path string, user *syscall.Stat_t, mode uint32) bool {
	if self := os.Geteuid(); self != 0 && self != int(user.Uid) {
		return true
	}
	answer := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread and its changed user end with the goroutine
		if os.Geteuid() == 0 {
			syscall.Setfsgid(int(user.Gid))
			syscall.Setfsuid(int(user.Uid))
		}
		answer <- unix.Faccessat(unix.AT_FDCWD, path, mode, unix.AT_EACCESS)
	}()
	err := <-answer
	return !errors.Is(err, fs.ErrPermission) && !errors.Is(err, syscall.EROFS)
}

// freeForBrick returns the free space for a brick that does not exist yet. The second result is false if the
// directory is not empty or cannot be examined.
func freeForBrick(dir string) (uint64, bool) {
	entries, err := contentsOf(dir)
	nearest, _, _ := nearestExisting(dir)
	var s unix.Statfs_t
	if len(entries) > 0 || err != nil || unix.Statfs(nearest, &s) != nil {
		return 0, false
	}
	return s.Bavail * uint64(s.Bsize), true
}

// checkFiles reads the files that a configuration names, as the node would. It returns a warning for each file that
// the owner of node.dir appears unable to read. This is not an error, because the check ignores the supplementary
// groups of that user.
func checkFiles(conf *config.Config) (warnings, errs config.Errors) {
	if err := keypair.Load(conf.Admin).Check(time.Now()); err != nil {
		errs = append(errs, conf.Source.Blame("admin.certificate", conf.Admin.Certificate, err.Error(), phrase.HintOf(err)))
	}
	if _, err := conf.Notify.MailPassword(); err != nil {
		errs = append(errs, conf.Source.Blame("notify.mail_password_file", conf.Notify.MailPasswordFile, err.Error(),
			"write the password into the first line of that file"))
	}
	owner, known := ownerOf(conf.Node.Dir)
	for _, f := range []struct{ key, path string }{
		{"admin.certificate", conf.Admin.Certificate}, {"admin.key", conf.Admin.Key}, {"notify.mail_password_file", conf.Notify.MailPasswordFile},
	} {
		if known && f.path != "" && !mayAccess(f.path, owner, unix.R_OK) {
			warnings = append(warnings, conf.Source.Blame(f.key, f.path,
				fmt.Sprintf("user %d, who runs the node, may not read this file (its supplementary groups were not checked)", owner.Uid),
				fmt.Sprintf("run `chown %d %s` as root", owner.Uid, f.path)))
		}
	}
	return warnings, errs
}

// contentsOf lists a directory without lost+found, which every new file system has, and without brick.CreateMarker.
// A missing directory is empty.
func contentsOf(dir string) ([]fs.DirEntry, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return slices.DeleteFunc(entries, func(e fs.DirEntry) bool { return e.Name() == "lost+found" || e.Name() == brick.CreateMarker }), err
}

// serviceUser is the user that the service runs as: see packaging/petal.service.
const serviceUser = "petal"

// ActAsOwner permanently switches a root process to the user that owns the node, because the service could
// not read files that root creates. Before the switch, it makes that user the owner of the directories that
// dirsToChown lists. For any caller, it first reads the node's credential for NodeOptions.
func ActAsOwner(conf *config.Config) error {
	if _, err := nodeCredential(); err != nil || os.Geteuid() != 0 {
		return err
	}
	owner, err := ownerOfNode(conf.Node.Dir)
	if err != nil || owner == nil || owner.Uid == 0 || !mayWrite(conf.Node.Dir, owner) {
		return err
	}
	for _, dir := range dirsToChown(conf) {
		if err := createOwned(dir, owner); err != nil {
			return err
		}
	}
	if err := errors.Join(syscall.Setgroups([]int{int(owner.Gid)}), syscall.Setgid(int(owner.Gid)), syscall.Setuid(int(owner.Uid))); err != nil {
		return fmt.Errorf("cannot switch to the owner of %s: %w", conf.Node.Dir, err)
	}
	return nil
}

// ownerOfNode returns the owner of a node's cluster state or, if there is no state, the owner of the node's
// directory. It returns nil if the directory does not exist either. If the missing directory is the service's
// default, ownerOfNode first creates it for the service's user.
func ownerOfNode(dir string) (*syscall.Stat_t, error) {
	if owner, known := ownerOf(filepath.Join(dir, "meta")); known {
		return owner, nil
	}
	if _, err := os.Stat(dir); dir == config.DefaultDir && errors.Is(err, fs.ErrNotExist) && mounts.Check(dir) == nil {
		if u, err := user.Lookup(serviceUser); err == nil {
			uid, _ := strconv.Atoi(u.Uid) // always numeric on Linux
			gid, _ := strconv.Atoi(u.Gid)
			if err := createOwned(dir, &syscall.Stat_t{Uid: uint32(uid), Gid: uint32(gid)}); err != nil {
				return nil, err
			}
		}
	}
	owner, _ := ownerOf(dir)
	return owner, nil
}

// dirsToChown lists the directories that root must create for the node's user, or give to that user. One is
// the directory of the admin socket, which does not exist while the service is stopped. The others are the
// directories of bricks that are missing or empty, except where the brick's drive is not mounted.
func dirsToChown(conf *config.Config) (dirs []string) {
	if _, err := os.Stat(filepath.Dir(conf.Admin.Socket)); err != nil {
		dirs = append(dirs, filepath.Dir(conf.Admin.Socket))
	}
	for _, b := range conf.Bricks {
		if entries, err := contentsOf(b.Path); err == nil && len(entries) == 0 && mounts.Check(b.Path) == nil {
			dirs = append(dirs, b.Path)
		}
	}
	return dirs
}
