package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"

	"petal/cluster/brick"
	"petal/cluster/consensus"
	"petal/cluster/meta"
	"petal/placement"
)

// standalone is a server that has been a cluster of its own and is to join another one. It
// may do so if it holds no disk, no target and no account, so that nothing is lost.
type standalone struct {
	opt   *Options
	env   Env
	group *consensus.Group // open, so that nobody starts the server meanwhile; nil: it has never been started
}

// openStandalone looks at a server that wants to join. It returns an error if that would
// lose something, or if it is a member of a cluster with others.
func openStandalone(ctx context.Context, opt *Options, env Env, id *identity) (*standalone, error) {
	if _, err := env.FS.Stat("meta"); errors.Is(err, fs.ErrNotExist) && id == nil {
		return &standalone{opt: opt, env: env}, checkBricks(opt, env, meta.ID{})
	}
	if id != nil && id.Node != 1 {
		return nil, alreadyMemberError(opt, id)
	}
	g, err := consensus.Open(consensus.Config{FS: env.FS, Dir: "meta", Self: 1, Clock: env.Clock, Times: opt.Times, Transport: noTransport{}, Rand: rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())), Wall: env.Wall, Log: opt.Log})
	if err != nil {
		return nil, fmt.Errorf("agreed state: %w", err)
	}
	a := &standalone{opt, env, g}
	if err := a.check(ctx, id); err != nil {
		return nil, errors.Join(err, g.Close())
	}
	return a, nil
}

// noTransport is the transport of a server that is alone.
type noTransport struct{}

func (noTransport) Send(placement.NodeID, []byte) bool { return false }

func (a *standalone) check(ctx context.Context, id *identity) error {
	s := a.group.State()
	if s.ClusterID() == (meta.ID{}) && id == nil {
		return nil // its first start was cut short
	}
	if len(s.Nodes()) != 1 || len(s.Conf().Voters) != 1 {
		return alreadyMemberError(a.opt, &identity{Cluster: hexID(s.ClusterID()), Node: 1})
	}
	s, err := a.group.ReadIndex(ctx) // with all that its log has
	if err != nil {
		return err
	}
	var holds []string
	for _, d := range s.Disks() {
		holds = append(holds, "disk "+d.Name)
	}
	for _, t := range s.Targets() {
		holds = append(holds, "target "+t.Name)
	}
	if s.Discovery().Enabled() {
		holds = append(holds, "the CHAP account of discovery")
	}
	if len(holds) > 0 {
		more := ""
		if n := len(holds) - 8; n > 0 {
			holds, more = holds[:8], fmt.Sprintf(" and %d more", n)
		}
		return &meta.Error{Kind: meta.ErrInUse, Thing: a.opt.Dir, Why: "this node has been a cluster of its own, which holds " + strings.Join(holds, ", ") + more + ": joining another one would lose that",
			Advice: "make this node the first of the cluster instead (`petal cluster init` here, `petal node join` on the others); or start it without [cluster] in petal.toml, copy what you need, delete the rest (`petal disk delete`, `petal target delete`), stop it and join then; or give an empty directory and an empty brick"}
	}
	return checkBricks(a.opt, a.env, s.ClusterID())
}

// checkBricks refuses bricks of another cluster than own.
func checkBricks(opt *Options, env Env, own meta.ID) error {
	for i, b := range env.Bricks {
		if super, err := brick.Peek(b.FS); err == nil && super.Cluster != own {
			return fmt.Errorf("brick %s: %w", opt.Bricks[i].Path, &meta.Error{Kind: meta.ErrInUse, Thing: fmt.Sprintf("brick %x of cluster %x", super.Brick, super.Cluster),
				Why: "it is not this node's", Advice: "correct the path in the configuration, or give an empty directory"})
		}
	}
	return nil
}

// reset makes the server one that has never been started. After a crash in the middle it is
// either still alone and empty, or new.
func (a *standalone) reset() error {
	if a.group == nil {
		return nil
	}
	for _, b := range a.env.Bricks { // while the state still says that nothing is lost
		if _, err := brick.Peek(b.FS); errors.Is(err, brick.ErrNoBrick) {
			continue
		}
		if err := brick.Clear(b.FS); err != nil {
			return err
		}
	}
	if err := a.env.FS.Remove(identityName); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := a.group.Close(); err != nil {
		return err
	}
	a.group = nil
	old := filepath.Join(a.opt.Dir, "meta.old")
	if err := os.RemoveAll(old); err != nil {
		return err
	}
	if err := os.Rename(filepath.Join(a.opt.Dir, "meta"), old); err != nil {
		return err
	}
	return errors.Join(a.env.FS.SyncDir("."), os.RemoveAll(old))
}

func (a *standalone) close() {
	if a.group != nil {
		a.group.Close()
	}
}
