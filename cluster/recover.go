package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"time"

	"petal/cluster/consensus"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/peer"
	"petal/cluster/peer/pki"
	"petal/placement"
)

// Recovery restarts a cluster from one stopped node, after the majority has been lost permanently or after
// the node's state has been lost or replaced by an older one. OpenRecovery fills in the fields, and nothing
// changes before Do. The node's directory is locked until Close.
type Recovery struct {
	Server  string   // name of the node from which the cluster continues
	Lost    []string // members that are given up
	Keep    []string // other members that remain
	Replace []string // members of Lost whose places are kept for new machines
	Answer  []string // members of Lost that answer, and so are not really lost
	// Leased is the last time at which the node is known to have held a lease, or zero. Writes that other
	// nodes acknowledged later may be missing here. Latest is the time of the last event in the node's state.
	Leased, Latest time.Time
	Term, Entry    uint64 // position of the node's log; if several nodes survive, recover from the one with the highest
	// Restored means that the state in the node's directory is missing or older than the bricks.
	Restored bool
	// Source is the path of the brick whose copy of the state is used, or empty if the directory's state is
	// used.
	Source string
	// Stale means that even the newest available state is older than the data on the bricks. Later changes
	// are unknown, and Salvage describes what happens to the data that depends on them.
	Stale   bool
	Salvage disks.Salvage
	// Unread holds an error for each brick that could not be examined completely.
	Unread []error
	// Absent lists the paths of the node's bricks that are empty, not mounted or not configured. If Restored
	// is set, these bricks may hold data that the state does not describe, and Do gives that data up.
	Absent []string
	// Secrets lists the secrets that are lost with the node's keys.
	Secrets LostSecrets
	// Expelled names the node, if any, that reported the removal of this node.
	Expelled string
	// ReplaceCommands holds, for each node in Replace, the command line with which a new machine takes its
	// place.
	ReplaceCommands []string
	Disks           []Outlook

	opt      *Options
	env      Env
	id       *identity
	keys     *recoveredKeys // nil if the directory has all keys that it needs
	survivor *consensus.Survivor
	change   meta.Recovery
}

// IntactError means that there is nothing to recover, because the node's state is current and the remaining nodes
// have a majority.
type IntactError struct {
	Node string // name of the node
	error
}

func (e IntactError) Unwrap() error { return e.error }

// Outlook describes what will remain of a disk after a recovery.
type Outlook struct {
	Disk  string
	Parts []OutlookPart // worst first; a complete disk has a single part
	// SealedLost counts the buckets whose links have too few shards left. It is independent of Parts, which
	// describes only the copies.
	SealedLost int
	Damaged    bool // the disk had lost data even before the failure
}

// OutlookPart is a part of a disk that has the same outlook throughout.
type OutlookPart struct {
	Link    placement.LinkID
	Buckets int // out of placement.Buckets
	Copy    SurvivingCopy
	Server  string    // node that holds the copy, if any
	Since   time.Time // for StaleCopy and PartialCopy, the time since which data is missing
}

// SurvivingCopy describes the best copy of a link on the remaining nodes.
type SurvivingCopy uint8

const (
	NoCopy      SurvivingCopy = iota // no usable copy
	StaleCopy                        // a copy that lacks writes; `petal cluster link force` serves it
	PartialCopy                      // a copy in sync that was still being filled; `petal cluster link force` serves it
	AbsentCopy                       // a copy in sync, or shards, that need a brick of Recovery.Absent
	WholeCopy
)

// OpenRecovery reads the directory of a stopped node, and determines what would remain if all other nodes
// were lost permanently, except for those in keep. The nodes in replace are lost too, but they stay members,
// so that new machines can take their places with Replace.
func OpenRecovery(ctx context.Context, opt Options, keep []string, replace ...string) (*Recovery, error) {
	env, id, err := realEnv(&opt)
	if err != nil {
		return nil, err
	}
	r, err := openRecovery(&opt, env, id, keep, replace...)
	if err != nil {
		return nil, err
	}
	own, err := loadCertificate(&opt)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, errors.Join(fmt.Errorf("certificate: %w", err), r.Close())
	}
	if err := r.inspectKeys(own); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	if opt.Plain {
		own = nil
	}
	if own != nil { // other nodes may have certificates of a newer authority
		own.Known = r.survivor.State().PublicKey
	}
	r.probeLost(ctx, own, opt.Times.Lease)
	return r, nil
}

// OpenRecoveryWith is like OpenRecovery, but uses the given environment. It neither looks at certificates,
// nor checks whether the lost nodes answer.
func OpenRecoveryWith(opt Options, env Env, keep []string, replace ...string) (*Recovery, error) {
	if err := opt.check(); err != nil {
		return nil, err
	}
	id, err := readIdentity(env.FS)
	if err != nil {
		return nil, err
	}
	return openRecovery(&opt, env, id, keep, replace...)
}

func openRecovery(opt *Options, env Env, id *identity, keep []string, replace ...string) (*Recovery, error) {
	r := &Recovery{opt: opt, env: env, id: id, Replace: replace}
	bricks, err := r.readBricks(opt)
	if err != nil {
		return nil, err
	}
	self := placement.NodeID(1)
	if id != nil {
		self, r.Expelled = id.Node, strings.TrimPrefix(id.Expelled, ", says ")
	} else if len(bricks) > 0 {
		self = placement.NodeID(bricks[0].super.Server)
	}
	if r.Leased, err = readLastLease(env.FS); err != nil {
		return nil, err
	}
	r.survivor, err = consensus.OpenSurvivor(consensus.Config{FS: env.FS, Dir: "meta", Self: self,
		Clock: env.Clock, Times: opt.Times, Rand: env.random(), Log: opt.Log})
	if err != nil {
		return nil, fmt.Errorf("cluster state: %w", err)
	}
	if err := r.inspect(opt, self, keep, bricks); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

// inspect fills in the fields of r that describe what would remain after the recovery.
func (r *Recovery) inspect(opt *Options, self placement.NodeID, keep []string, bricks []closedBrick) error {
	if err := r.chooseState(self, bricks); err != nil {
		return err
	}
	s := r.survivor.State()
	node := s.Node(self)
	if node == nil {
		return &change.Error{Kind: change.ErrNotFound, Thing: fmt.Sprintf("node %d in the cluster state of %s", self, opt.Dir),
			Why:    "the cluster never accepted it as a member",
			Advice: "recover from another node"}
	}
	r.Server, r.Keep = node.Name, keep
	if err := r.resolveNames(s, self); err != nil {
		return err
	}
	for _, o := range s.Nodes() {
		if o.ID != self && !slices.Contains(r.change.Keep, o.ID) {
			r.Lost = append(r.Lost, o.Name)
		}
	}
	r.compareBricks(s, node, bricks)
	left := append([]placement.NodeID{self}, r.change.Keep...)
	if s.Majority(left) && !r.Restored && r.Expelled == "" {
		return IntactError{r.Server, &change.Error{Kind: change.ErrInvalid, Thing: "the cluster of node " + r.Server,
			Why:    "it needs no recovery, because the remaining nodes are a majority",
			Advice: "start the remaining nodes, and check `petal status --cluster`"}}
	}
	r.Term, r.Entry = s.Term(), s.Index()
	if e := s.Events(); len(e) > 0 {
		r.Latest = e[len(e)-1].Time
	}
	absent := r.findAbsent(node, bricks)
	for _, id := range r.change.Replace { // their bricks may return with the new machines
		left = append(left, id)
		for _, b := range s.Node(id).AllBricks() {
			absent = append(absent, placement.Brick{Server: id, Number: b.Number})
		}
	}
	for _, d := range s.AllDisks() {
		r.Disks = append(r.Disks, outlook(s, d, left, absent))
	}
	r.change.Now, r.change.NewID, r.change.Expelled = r.env.Wall(), r.env.newID, r.Expelled != ""
	var err error
	r.Salvage, err = r.survivor.Salvage(r.change)
	return err
}

// resolveNames looks up the nodes of r.Keep and r.Replace.
func (r *Recovery) resolveNames(s *meta.State, self placement.NodeID) error {
	for i, name := range slices.Concat(r.Keep, r.Replace) {
		o := s.NodeByName(name)
		switch thing := fmt.Sprintf("node %q", name); {
		case o == nil || o.ID == self:
			return &change.Error{Kind: change.ErrNotFound, Thing: thing, Why: "it is not one of the other members of this cluster",
				Advice: "the other members are " + otherNames(s, self)}
		case i < len(r.Keep):
			r.change.Keep = append(r.change.Keep, o.ID)
		case slices.Contains(r.Keep, name):
			return &change.Error{Kind: change.ErrInvalid, Thing: thing, Why: "it cannot be both kept and replaced", Advice: "name it only once"}
		default:
			r.change.Replace, r.ReplaceCommands = append(r.change.Replace, o.ID), append(r.ReplaceCommands, layout.ReplaceCommand(o))
		}
	}
	for _, id := range append([]placement.NodeID{self}, r.change.Keep...) {
		if v := s.Node(id); len(r.Replace) > 0 && !change.Replacements.In(v.Release) {
			return &change.Error{Kind: change.ErrInvalid, Thing: "node " + v.Name,
				Why:    "it last ran petal " + change.Version(v.Release) + ", which cannot replace nodes",
				Advice: "recover without --replace; the lost nodes are then removed, and new machines join with empty bricks"}
		}
	}
	return nil
}

func otherNames(s *meta.State, but placement.NodeID) string {
	var out []string
	for _, v := range s.Nodes() {
		if v.ID != but {
			out = append(out, v.Name)
		}
	}
	return strings.Join(out, ", ")
}

// outlook describes how much of a disk the remaining nodes still hold. The argument "left" lists those nodes, and
// "absent" lists their unavailable bricks.
func outlook(s *meta.State, d *disks.Disk, left []placement.NodeID, absent []placement.Brick) Outlook {
	isLeft := func(b placement.Brick) bool { return slices.Contains(left, b.Server) }
	isPresent := func(b placement.Brick) bool { return isLeft(b) && !slices.Contains(absent, b) }
	g := s.PlacementOf(d.Family)
	parts, tooFewShards := make([]OutlookPart, g.NumLinks), make([]bool, g.NumLinks)
	for p := range parts {
		id := placement.LinkID{GMap: g.ID, Position: uint32(p)}
		parts[p].Link, tooFewShards[p] = id, !s.SealedSurvives(id, isLeft)
		l := s.LinkInfo(id)
		for m, node := range l.Members() {
			is := NoCopy
			switch {
			case !slices.Contains(left, node):
			case l.InSync.Has(m) && !l.Filling.Has(m):
				is = WholeCopy
				if !isPresent(placement.Brick{Server: node, Number: l.Bricks[m]}) || !tooFewShards[p] && !s.SealedSurvives(id, isPresent) {
					is = AbsentCopy
				}
			case l.InSync.Has(m):
				is = PartialCopy
			case !l.Blank.Has(m):
				is = StaleCopy
			}
			if is > parts[p].Copy {
				parts[p].Copy, parts[p].Server, parts[p].Since = is, s.NameOf(node), l.Degraded
			}
		}
	}
	sealedLost := 0
	for _, at := range g.Table {
		parts[at].Buckets++
		if tooFewShards[at] {
			sealedLost++
		}
	}
	parts = slices.DeleteFunc(parts, func(p OutlookPart) bool { return p.Buckets == 0 })
	slices.SortStableFunc(parts, func(a, b OutlookPart) int { return int(a.Copy) - int(b.Copy) })
	if parts[0].Copy == WholeCopy {
		parts = []OutlookPart{{Copy: WholeCopy, Buckets: placement.Buckets}}
	}
	damaged := d.Loss != disks.Loss{} || slices.ContainsFunc(s.LinksIn(g.ID), func(id placement.LinkID) bool {
		return slices.ContainsFunc(s.LostBlocks(id), func(p *metapb.LostPart) bool { return meta.ID(p.Disk) == d.ID && meta.ID(p.Cut) == meta.ID{} })
	})
	return Outlook{Disk: d.Name, Parts: parts, SealedLost: sealedLost, Damaged: damaged}
}

// probeLost sets r.Answer to the lost nodes that answer.
func (r *Recovery) probeLost(ctx context.Context, own *pki.Identity, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	s := r.survivor.State()
	var wg sync.WaitGroup
	var mu sync.Mutex
	for _, name := range r.Lost {
		node := s.NodeByName(name)
		for _, addr := range node.Addresses {
			wg.Go(func() {
				if !peer.Alive(ctx, own, pki.Name{Cluster: s.ClusterID(), Node: node.ID}, addr) {
					return
				}
				mu.Lock()
				defer mu.Unlock()
				if !slices.Contains(r.Answer, name) {
					r.Answer = append(r.Answer, name)
				}
			})
		}
	}
	wg.Wait()
	slices.Sort(r.Answer)
}

// Do makes the cluster continue from this node at its next start. The change is atomic, and durable on
// return. The argument names the user for the event log.
func (r *Recovery) Do(who string) error {
	if len(r.Answer) > 0 {
		return r.errAnswers()
	}
	r.change.Who, r.change.Now = who, r.env.Wall()
	if r.keys != nil {
		if err := r.restoreKeys(); err != nil {
			return fmt.Errorf("keys: %w", err)
		}
	}
	if err := writeGeneration(r.env.FS, r.survivor.State().NodeByName(r.Server).Generation); err != nil {
		return err
	}
	if _, err := r.survivor.Recover(r.change); err != nil {
		return err
	}
	if r.Expelled != "" {
		r.id.Expelled = ""
		return r.id.write(r.env.FS)
	}
	return nil
}

// errAnswers returns the error with which Do refuses to give up nodes that still answer.
func (r *Recovery) errAnswers() error {
	s := r.survivor.State()
	var running []placement.NodeID
	for _, name := range r.Answer {
		running = append(running, s.NodeByName(name).ID)
	}
	advice := "to keep it in the cluster, name it after --keep-nodes; to give it up anyway, first switch it off permanently"
	if s.Majority(running) {
		advice = "the nodes that answer have a majority, so the cluster needs no recovery; if this node cannot start because its cluster state is " +
			"lost or out of date, run `petal node join --token TOKEN --replace " + r.Server + "`; the data on its bricks is kept"
	}
	return &change.Error{Kind: change.ErrInUse, Thing: "node " + strings.Join(r.Answer, " and "), Advice: advice,
		Why: "it answers, so it is not lost; a recovery would split the cluster into two parts that serve different data"}
}

// Close unlocks the directory.
func (r *Recovery) Close() error { return r.survivor.Close() }
