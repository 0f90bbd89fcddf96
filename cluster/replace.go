package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"petal/cluster/atomicfile"
	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/journal/vfs"
	"petal/placement"
)

// A machine takes the place of a dead node in three steps, which Replace performs over the network:
//
//	new machine   PlanReplacement examines its bricks
//	any member    AddMember commits the command ReplaceNode (see meta/replace.go)
//	new machine   Replacement.Save creates the empty bricks and writes the directory
//
// The node then starts like one that has been down, and copies the blocks that its bricks have missed.

// Replacement describes a machine that is to take the place of a dead node.
type Replacement struct {
	Name       string           `json:"name"`  // of the dead node
	Owner      placement.NodeID `json:"owner"` // the node to which the machine's data belongs; 0 if it has none
	Bricks     []FoundBrick     `json:"bricks"`
	Reached    uint64           `json:"reached"`     // highest index of the cluster state that the bricks have seen
	AcceptLoss bool             `json:"accept_loss"` // give up data whose only copy is on a brick that the machine lacks
}

// FoundBrick is one of the configured bricks of a new machine.
type FoundBrick struct {
	ID        hexID  `json:"id"` // for an empty directory, the ID that its brick will get
	Path      string `json:"path"`
	Witnessed uint64 `json:"witnessed,omitempty"` // the latest incarnation that has opened it
	Sequence  uint64 `json:"sequence,omitempty"`  // of its superblock
	HoldsData bool   `json:"data,omitempty"`
}

// PlanReplacement examines the bricks of a machine that is to replace the named node of a cluster. It changes
// nothing. It refuses bricks of another cluster, and bricks of different nodes.
func PlanReplacement(opt Options, env Env, cluster meta.ID, name string) (*Replacement, error) {
	return planReplacement(&opt, env, cluster, name, meta.ID{})
}

// planReplacement is like PlanReplacement, but treats the bricks of one other cluster as empty. The argument "unused"
// is the ID of the empty standalone cluster that this machine has run, or zero.
func planReplacement(opt *Options, env Env, cluster meta.ID, name string, unused meta.ID) (*Replacement, error) {
	r := &Replacement{Name: name, AcceptLoss: opt.AcceptLoss}
	for i, b := range env.Bricks {
		found := FoundBrick{Path: opt.Bricks[i].Path}
		super, err := brick.Peek(b.FS)
		switch {
		case errors.Is(err, brick.ErrNoBrick), err == nil && super.Cluster == unused:
			found.ID = hexID(env.newID())
		case err != nil:
			return nil, fmt.Errorf("brick %s: %w", found.Path, err)
		case super.Cluster != cluster:
			return nil, &change.Error{Kind: change.ErrInUse, Thing: "brick " + found.Path,
				Why:    fmt.Sprintf("it belongs to cluster %x, but the token is for cluster %x", super.Cluster, cluster),
				Advice: "use a token from the cluster that the brick belongs to, or give this machine the drives of " + name + " or empty drives"}
		case r.Owner != 0 && r.Owner != placement.NodeID(super.Server):
			return nil, &change.Error{Kind: change.ErrInUse, Thing: "brick " + found.Path,
				Why:    fmt.Sprintf("it belongs to node number %d, but another brick of this machine belongs to node number %d", super.Server, r.Owner),
				Advice: "`petal node list` shows the numbers; leave out the bricks that do not belong to " + name}
		default:
			r.Owner = placement.NodeID(super.Server)
			found.ID, found.Witnessed, found.Sequence, found.HoldsData = super.Brick, uint64(super.Incarnation), super.Sequence, len(super.Links) > 0
		}
		r.Bricks = append(r.Bricks, found)
	}
	for _, b := range env.Bricks {
		r.Reached = max(r.Reached, indexSeen(b, cluster, r.Owner))
	}
	return r, nil
}

// command returns the command that replaces the dead node. join describes the new machine.
func (r *Replacement) command(s *meta.State, join *metapb.Join) *metapb.Command {
	c := &metapb.ReplaceNode{Name: r.Name, Machine: join, Owner: uint32(r.Owner), Reached: r.Reached, AcceptLoss: r.AcceptLoss}
	for _, b := range r.Bricks {
		c.Bricks = append(c.Bricks, &metapb.FoundBrick{Id: b.ID[:], Path: b.Path, Witnessed: b.Witnessed, HoldsData: b.HoldsData,
			Sequence: sequenceToReport(s, b.Sequence)})
	}
	return meta.Command(c)
}

// propose proposes the replacement. The cluster refuses it while the dead node still appears to be up, as it
// does shortly after its death. In that case propose retries until the given deadline. It also passes
// to done the data that the replacement gives up.
func (r *Replacement) propose(b *base, join *metapb.Join, until time.Duration, done func(*meta.State, disks.Forecast, error)) {
	cmd := r.command(b.State(), join)
	lost := b.State().ForecastReplacement(cmd.GetReplaceNode())
	finish := func(s *meta.State, err error) {
		if errors.Is(err, change.ErrNotYet) && b.env.Clock.Now() < until {
			b.retry(err, func() { r.propose(b, join, until, done) })
			return
		}
		done(s, lost, err)
	}
	if err := b.State().CheckKeepsCopies(cmd.GetReplaceNode()); err != nil {
		finish(nil, err)
		return
	}
	b.ProposeAsync(cmd, finish)
}

// Save durably prepares the machine for its first start, after the cluster has accepted the replacement. opt and
// env must be those of PlanReplacement, and the node's directory must hold no cluster state.
func (r *Replacement) Save(opt Options, env Env, a JoinAnswer) error {
	for i, e := range env.Bricks {
		if _, err := brick.Peek(e.FS); !errors.Is(err, brick.ErrNoBrick) {
			continue
		}
		id := brick.Identity{Cluster: a.Cluster, Server: uint32(a.Node), Brick: r.Bricks[i].ID}
		if err := brick.Create(closedBrickOptions(&opt, env, i), id); err != nil {
			return fmt.Errorf("brick %s: %w", opt.Bricks[i].Path, err)
		}
	}
	return SaveMembership(env, opt.Credential, a)
}

// closedBrickOptions returns the options with which the i-th brick of a stopped node is created or examined.
func closedBrickOptions(opt *Options, env Env, i int) brick.Options {
	e, b := env.Bricks[i], opt.Bricks[i]
	o := brick.Options{FS: e.FS, MapFS: e.MapFS, Path: e.Path, JournalBytes: b.Journal, SegmentBytes: b.Segment, CapacityBytes: b.Capacity,
		OpenPath: e.OpenPath, Manual: env.Manual}
	if opt.brick != nil {
		opt.brick(&o)
	}
	return o
}

// generationFile names the file that holds the machine's layout.Node.Generation in decimal. There is no file
// for generation 0. The number is not in the identity file, because that file may be recreated from the
// certificate, which lacks the number.
const generationFile = "generation"

func readGeneration(fsys vfs.FS) (uint64, error) {
	b, err := readFile(fsys, generationFile, 64)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	generation, unreadable := strconv.ParseUint(strings.TrimSpace(string(b)), 10, 64)
	if err = cmp.Or(err, unreadable); err != nil {
		return 0, &change.Error{Kind: change.ErrInvalid, Thing: "the file " + generationFile + " in the node's directory", Why: err.Error(),
			Advice: layout.AdviceRetake}
	}
	return generation, nil
}

func writeGeneration(fsys vfs.FS, generation uint64) error {
	if generation > 0 {
		return atomicfile.WriteFS(fsys, generationFile, fmt.Appendln(nil, generation))
	}
	if err := fsys.Remove(generationFile); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// openNewDirectory plans a replacement on a machine that is not a member of the cluster. The machine may have run
// as an empty standalone node, because the service starts one when it is installed.
func openNewDirectory(ctx context.Context, opt *Options, env Env, id *identity, cluster meta.ID, name string) (*standalone, *Replacement, error) {
	a, err := openStandalone(ctx, opt, env, id, cluster)
	if err != nil {
		return nil, nil, err
	}
	var unused meta.ID
	if a.group != nil && a.group.State().ClusterID() != cluster {
		unused = a.group.State().ClusterID()
	}
	r, err := planReplacement(opt, env, cluster, name, unused)
	if err != nil {
		a.close()
	}
	return a, r, err
}

// oldDirectory is the directory of a member that replaces itself, because its files are damaged or an earlier
// replacement was interrupted.
type oldDirectory struct {
	opt  *Options
	env  Env
	lock io.Closer
}

// openOldDirectory locks the directory of a member, and plans its replacement.
func openOldDirectory(opt *Options, env Env, id *identity, name string) (*oldDirectory, *Replacement, error) {
	r, err := planReplacement(opt, env, meta.ID(id.Cluster), name, meta.ID{})
	if err != nil {
		return nil, nil, err
	}
	if r.Owner != 0 && r.Owner != id.Node {
		return nil, nil, &change.Error{Kind: change.ErrInUse, Thing: opt.Dir,
			Why:    fmt.Sprintf("it is the directory of node number %d, but the bricks belong to node number %d", id.Node, r.Owner),
			Advice: "correct the paths in the configuration, or give an empty directory"}
	}
	r.Owner = id.Node
	if err := env.FS.MkdirAll("meta"); err != nil {
		return nil, nil, err
	}
	lock, err := env.FS.Lock("meta/lock")
	return &oldDirectory{opt, env, lock}, r, err
}

// reset moves the old cluster state aside.
func (d *oldDirectory) reset() error { return moveStateAside(d.opt.Dir, d.env.FS) }

func (d *oldDirectory) close() { d.lock.Close() }

// moveStateAside durably renames the cluster state in the node's directory. Both dir and fsys must refer to
// that directory. Any state that was moved aside earlier is deleted.
func moveStateAside(dir string, fsys vfs.FS) error {
	old := filepath.Join(dir, oldState)
	if err := os.RemoveAll(old); err != nil {
		return err
	}
	if err := os.Rename(filepath.Join(dir, "meta"), old); err != nil {
		return err
	}
	return fsys.SyncDir(".")
}

const oldState = "meta.old"

// HasBrick reports whether a directory holds a brick, which may be damaged or inaccessible.
func HasBrick(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "super"))
	return !errors.Is(err, fs.ErrNotExist)
}
