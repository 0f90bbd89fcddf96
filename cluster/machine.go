package cluster

import (
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"petal/cluster/meta"
	"petal/cluster/peer/pki"
	"petal/cluster/times"
	"petal/journal/vfs"
)

// ErrNoCluster means that a node is configured for a cluster, but neither Init nor Join has been run.
var ErrNoCluster = errors.New("cluster: this node belongs to no cluster yet")

// Open starts a node on its directory and bricks. If they are empty and the node has no cluster address, it
// becomes a cluster by itself. Open fails if a brick belongs to another cluster or is newer than the cluster
// state, if the state is damaged, or if another process uses the directories.
//
// A standalone node is already serving when Open returns. A node with peers begins to serve later, when it can
// reach a majority of the voters (see Started and Ready). Failed reports an error in that later part of the start.
func Open(opt Options) (*Node, error) {
	env, id, err := realEnv(&opt)
	if err != nil {
		return nil, err
	}
	if opt.networked() {
		if id == nil && lostState(env) {
			return nil, &meta.Error{Kind: meta.ErrInUse, Thing: "brick " + env.Bricks[0].Path, Why: "the node's own state is empty", Advice: adviceEmpty}
		}
		if id == nil {
			return nil, ErrNoCluster
		}
		env.Transport = transportOf(&opt, id)
	}
	return OpenWith(opt, env)
}

// realEnv checks and completes opt, and returns the Env of the real machine. id is nil if the node is standalone.
func realEnv(opt *Options) (env Env, id *identity, err error) {
	if err := opt.check(); err != nil {
		return env, nil, err
	}
	if err := os.MkdirAll(opt.Dir, 0o700); err != nil {
		return env, nil, err
	}
	dir, err := vfs.NewOS(opt.Dir)
	if err != nil {
		return env, nil, err
	}
	env = Env{FS: dir, Clock: times.Real{}, Wall: time.Now, Rand: func(b []byte) { rand.Read(b) }}
	for i := range opt.Bricks {
		if i > 0 {
			env.Bricks = append(env.Bricks, furtherBrickEnv(&opt.Bricks[i], opt.Log))
			continue
		}
		b, err := realBrickEnv(&opt.Bricks[0], opt.Log)
		if err != nil {
			return env, nil, err
		}
		env.Bricks = append(env.Bricks, b)
	}
	if id, err = readIdentity(dir); id == nil && err == nil {
		id, err = restoreIdentity(opt, dir)
	}
	return env, id, err
}

// realBrickEnv opens the directory of a brick, and creates it if it is missing.
func realBrickEnv(b *BrickOptions, log *slog.Logger) (BrickEnv, error) {
	if err := os.MkdirAll(b.Path, 0o700); err != nil {
		return BrickEnv{}, err
	}
	bfs, err := vfs.NewOS(b.Path)
	if err != nil {
		return BrickEnv{}, fmt.Errorf("brick %s: %w", b.Path, err)
	}
	if !bfs.Direct() {
		log.Warn("the file system has no O_DIRECT: the brick goes through the page cache, with O_DSYNC", "brick", b.Path)
	}
	return BrickEnv{FS: bfs, Path: b.Path}, nil
}

// furtherBrickEnv is realBrickEnv for a brick that the node can start without. If the directory cannot be
// opened, each use of the brick returns that error.
func furtherBrickEnv(b *BrickOptions, log *slog.Logger) BrickEnv {
	env, err := realBrickEnv(b, log)
	if err != nil {
		env = BrickEnv{FS: vfs.Unusable(err), Path: b.Path}
	}
	return env
}

// restoreIdentity recreates a lost identity file from the node's certificate. It returns nil if the node has
// not joined a cluster or has never stored a cluster state.
func restoreIdentity(opt *Options, dir vfs.FS) (*identity, error) {
	own, err := pki.Load(filepath.Join(opt.Dir, "tls"))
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
