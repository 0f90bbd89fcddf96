package cluster

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"petal/cluster/brick"
	"petal/cluster/dmcrypt"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/mounts"
	"petal/cluster/times"
	"petal/journal/vfs"
)

// ErrNoCluster means that a node is configured for a cluster, but neither Init nor Join has been run.
var ErrNoCluster = errors.New("cluster: this node belongs to no cluster yet")

// Open starts a node on its directory and bricks. If the directory and the bricks are empty and the node has no cluster
// address, the node becomes a cluster by itself. Open fails if a brick is newer than the cluster state, if the state is
// damaged, or if another process uses the node's directory. Status reports the bricks that could not be opened.
//
// A standalone node is already serving when Open returns. A node with peers begins to serve later, when it can
// reach a majority of the voters (see Started and Ready). If that later part of the start fails, Node.Failed returns
// the error.
func Open(opt Options) (*Node, error) {
	env, id, err := lazyEnv(&opt)
	if err != nil {
		return nil, err
	}
	if opt.networked() {
		if id == nil && lostState(env) {
			return nil, &change.Error{Kind: change.ErrInUse, Thing: "brick " + env.Bricks[0].Path,
				Why: "it holds data, but the node's directory has no cluster state", Advice: adviceEmpty}
		}
		if id == nil {
			return nil, ErrNoCluster
		}
		env.Transport = transportOf(&opt, id)
	}
	return OpenWith(opt, env)
}

// realEnv checks and completes opt, and returns the Env of the real machine. id is nil if the node is standalone.
// It fails if the directory of the first brick is unusable, or if any brick is locked.
func realEnv(opt *Options) (env Env, id *identity, err error) {
	if env, id, err = lazyEnv(opt); err == nil && len(opt.Bricks) > 0 {
		env.Bricks[0].FS, err = openBrickDir(opt.Bricks[0].Path, opt.Log)
	}
	for _, b := range opt.Bricks {
		if dmcrypt.Locked(b.Path) && (err == nil || err == layout.ErrDriveLocked) {
			return env, id, fmt.Errorf("brick %s: %w", b.Path, layout.ErrDriveLocked)
		}
	}
	return env, id, err
}

// lazyEnv is like realEnv, but does not access the drives of the bricks, any of which may hang.
func lazyEnv(opt *Options) (env Env, id *identity, err error) {
	if err := opt.check(); err != nil {
		return env, nil, err
	}
	if err := checkMounted(opt.Dir, "meta"); err != nil {
		return env, nil, fmt.Errorf("the node's directory %s: %w", opt.Dir, err)
	}
	if err := os.MkdirAll(opt.Dir, 0o700); err != nil {
		return env, nil, err
	}
	dir, err := vfs.NewOS(opt.Dir)
	if err != nil {
		return env, nil, err
	}
	if err := checkCredential(opt, dir); err != nil {
		return env, nil, err
	}
	env = Env{FS: dir, Clock: times.Real{}, Wall: time.Now, Rand: func(b []byte) { rand.Read(b) }, keysExposed: keysExposed(opt)}
	for i := range opt.Bricks {
		env.Bricks = append(env.Bricks, lazyBrickEnv(&opt.Bricks[i], opt.Log))
	}
	if id, err = readIdentity(dir); id == nil && err == nil {
		id, err = restoreIdentity(opt, dir)
	}
	return env, id, err
}

// openBrickDir opens the directory of a brick, and creates it if it is missing. It refuses a bare mount point,
// where a new brick would be stored on the system drive, and in clear if the brick's own drive is encrypted.
// It also refuses a directory in memory, unless that holds a brick already.
func openBrickDir(path string, log *slog.Logger) (vfs.FS, error) {
	if dmcrypt.Locked(path) {
		return nil, layout.ErrDriveLocked
	}
	if err := checkMounted(path, "super", brick.CreateMarker); err != nil {
		return nil, err
	}
	if err := mounts.CheckDurable(path); err != nil && !hasAny(path, "super") {
		return nil, err
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, err
	}
	dir, err := vfs.NewOS(path)
	if err != nil {
		return nil, fmt.Errorf("brick %s: %w", path, err)
	}
	if !dir.Direct() {
		log.Warn("the file system does not support direct I/O (O_DIRECT), so the brick uses the page cache with synchronous writes (O_DSYNC)", "brick", path)
	}
	return dir, nil
}

// checkMounted refuses a directory whose drive is not mounted, unless it is in use already: it then has one of the files.
func checkMounted(dir string, files ...string) error {
	if hasAny(dir, files...) {
		return nil
	}
	dir, _ = filepath.Abs(dir)
	return mounts.Check(dir)
}

func hasAny(dir string, files ...string) bool {
	for _, name := range files {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			return true
		}
	}
	return false
}

// lazyBrickEnv returns the storage of a brick whose directory is opened at its first use.
func lazyBrickEnv(b *BrickOptions, log *slog.Logger) BrickEnv {
	o := *b
	return BrickEnv{
		FS: vfs.Lazy(func() (vfs.FS, error) { return openBrickDir(o.Path, log) }), Path: o.Path, Encrypted: encryptionOf(o.Path),
		Mounted: func() string { return mounts.Of(o.Path) + "\n" + mounts.Of(cmp.Or(o.JournalPath, o.Path)) },
		Renew: func() (BrickEnv, bool) {
			_, err := os.Stat(filepath.Join(o.Path, "super"))
			return lazyBrickEnv(&o, log), err == nil
		},
	}
}

// restoreIdentity recreates a lost identity file from the node's certificate. It returns nil if the node has
// not joined a cluster or has never stored a cluster state.
func restoreIdentity(opt *Options, dir vfs.FS) (*identity, error) {
	own, err := loadCertificate(opt)
	if err != nil {
		return nil, nil // transportOf reports a damaged certificate
	}
	if _, err := dir.Stat("meta/raft"); err != nil {
		return nil, nil
	}
	opt.Log.Warn("the node's identity file was missing, and is recreated from its certificate", "file", filepath.Join(opt.Dir, identityName))
	id := &identity{Cluster: hexID(own.Name().Cluster), Node: own.Name().Node}
	return id, id.write(dir)
}
