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

// ErrNoCluster says that a directory that is to be used with others belongs to no cluster. Init
// makes a cluster, and Join joins one.
var ErrNoCluster = errors.New("cluster: this node belongs to no cluster yet")

// Open starts a node on its directory and bricks. Fresh ones are initialized if
// the server is to be alone: a cluster of itself. A brick of another cluster,
// one newer than the agreed state, a damaged state or directories in use by
// another process are errors that say so.
//
// A server that is alone serves when Open returns. One that has others starts
// when a majority of them can be reached: see Started and Ready. What is found
// wrong only then is told by Failed.
func Open(opt Options) (*Node, error) {
	if err := opt.check(); err != nil {
		return nil, err
	}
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

// realEnv is the machine. id is nil if the server is alone.
func realEnv(opt *Options) (env Env, id *identity, err error) {
	if err := os.MkdirAll(opt.Dir, 0o700); err != nil {
		return env, nil, err
	}
	dir, err := vfs.NewOS(opt.Dir)
	if err != nil {
		return env, nil, err
	}
	env = Env{FS: dir, Clock: times.Real{}, Wall: time.Now, Rand: func(b []byte) { rand.Read(b) }}
	for i := range opt.Bricks {
		b, err := BrickEnv{}, error(nil)
		if i == 0 {
			b, err = realBrickEnv(&opt.Bricks[0], opt.Log)
		} else {
			b = furtherBrickEnv(&opt.Bricks[i], opt.Log)
		}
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

// realBrickEnv is a directory of the machine, which is made if it is missing.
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

// furtherBrickEnv is realBrickEnv for a brick without which a node does, too: whoever
// looks into a directory that can't be used finds out why.
func furtherBrickEnv(b *BrickOptions, log *slog.Logger) BrickEnv {
	env, err := realBrickEnv(b, log)
	if err != nil {
		env = BrickEnv{FS: vfs.Unusable(err), Path: b.Path}
	}
	return env
}

// restoreIdentity makes the identity file anew of a server that has lost it: who it is
// says its certificate, too. It returns nil if the server has joined no cluster, or
// did not get as far as to keep its state.
func restoreIdentity(opt *Options, dir vfs.FS) (*identity, error) {
	own, err := pki.Load(filepath.Join(opt.Dir, "tls"))
	if err != nil {
		return nil, nil // a damaged certificate is told of by whoever needs it
	}
	if _, err := dir.Stat("meta/raft"); err != nil {
		return nil, nil
	}
	opt.Log.Warn("the node's identity file was missing, and is made anew from its certificate", "file", filepath.Join(opt.Dir, identityName))
	id := &identity{Cluster: hexID(own.Name().Cluster), Node: own.Name().Node}
	return id, id.write(dir)
}
