package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/journal/vfs"
	"petal/placement"
)

// openingBrick is a brick that is being opened. Each brick passes through these steps independently of the
// others:
//
//	examined -> OpenBrick committed -> brick opened -> Confirm committed -> links served
//	            (assigns a number)     (records start)  (new link versions)
//
// If a brick cannot be opened, the node serves its other bricks. It tries the brick again when AddBricks is
// called, or when the cause has passed (reopen.go).
type openingBrick struct {
	*configuredBrick
	n        *Node
	required bool // the command Start has registered the brick, and the node does not start without it

	examined   <-chan struct{} // closed when the next four fields are set
	super      *brick.Super    // nil if the directory holds no brick
	unreadable error
	mounted    string // see BrickEnv.Mounted
	newer      error  // set if the brick is newer than the cluster state (R14), and explains how

	givesUpJournal bool // see acceptJournalLoss; set together with super
	restored       bool // the brick is an older copy of itself, even apart from that journal
	losesWrites    bool // the journal that is given up may have held writes
	hadFailed      bool // the cluster state lists the brick as failed until it is registered

	id          brick.Identity
	incarnation uint64
	done        chan struct{} // closed by finish, when the brick serves or has failed
	finish      func()
}

// examineBricks reads the superblocks of the bricks that have not been tried yet. It does not wait for a drive
// that is stalled.
func (n *Node) examineBricks() (list []*openingBrick) {
	var reads []<-chan struct{}
	n.bricks.history.load()
	for _, c := range n.bricks.takeUntried() {
		x := &openingBrick{configuredBrick: c, n: n, id: brick.Identity{Cluster: n.State().ClusterID(), Server: uint32(n.self)}, done: make(chan struct{})}
		x.finish = sync.OnceFunc(func() { close(x.done) })
		x.examined = n.onDrive(x.examine)
		list, reads = append(list, x), append(reads, x.examined)
	}
	n.awaitDrives(stallLeases, reads...)
	return list
}

func (x *openingBrick) examine() {
	x.mounted = x.env.mounts()
	x.renewStorage()
	super, err := x.env.peek()
	if seemsLocked(x.n.State().Node(x.n.self), x.configuredBrick, err) {
		err = layout.ErrDriveLocked
	}
	x.requested = x.isRequested(super)
	x.env.isEncrypted() // the first call may wait for the drive, so it must happen here
	if err != nil {
		if !errors.Is(err, brick.ErrNoBrick) {
			x.unreadable = err
		}
		return
	}
	if x.super = super; x.own() {
		o := x.n.brickOptions(x.configuredBrick, 0)
		x.newer = checkNotOlder(x.n.State(), o, super)
		x.acceptJournalLoss(o)
	}
}

// renewStorage drops what the storage remembers from the time before x.mounted was read. The node has looked at its drives
// before it had a quorum, and one of them may have been mounted since.
func (x *openingBrick) renewStorage() {
	if x.env.Renew == nil {
		return
	}
	env, _ := x.env.Renew()
	x.n.bricks.mu.Lock()
	defer x.n.bricks.mu.Unlock()
	x.env = env
}

// own reports whether the directory holds a brick of this node.
func (x *openingBrick) own() bool {
	return x.super != nil && x.super.Cluster == x.id.Cluster && x.super.Server == x.id.Server
}

// await waits until a channel is closed or the node closes. A Manual node does not wait.
func (x *openingBrick) await(done <-chan struct{}) {
	if !x.n.env.Manual {
		select {
		case <-done:
		case <-x.n.ctx.Done():
		}
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// openBricks opens the bricks that examineBricks has returned. It waits for them only for a limited time, and the
// rest continue in the background. It fails only if a required brick cannot be opened.
func (n *Node) openBricks(incarnation uint64, list []*openingBrick) error {
	n.bricks.history.note(n.State())
	var known, empty []*openingBrick
	var opened []<-chan struct{}
	for _, x := range list {
		x.incarnation = incarnation
		switch {
		case x.required:
			if err := x.open(0); err != nil {
				return fmt.Errorf("brick %s: %w", x.Path, err)
			}
			x.await(x.done)
		case !isClosed(x.examined):
			n.opt.Log.Warn("the drive of a brick does not respond; the node continues with its other bricks", "path", x.Path)
			n.run(x.resumeLate)
			continue
		case !x.identify():
		case x.super != nil:
			known = append(known, x)
		default:
			empty = append(empty, x)
		}
		opened = append(opened, x.done)
	}
	// Register the known bricks first. If a known brick has moved, an empty directory may now be at its former path.
	// The cluster must not mistake that directory for a replacement of the known brick.
	registerBricks(append(known, empty...), func() { n.reportUnnamedBricks(incarnation) })
	if len(n.State().DataNodes()) > 1 {
		n.awaitDrives(stallLeases, opened...)
	} else {
		n.awaitDrives(aloneLeases, opened...)
	}
	return nil
}

// resumeLate opens the brick once its drive has responded.
func (x *openingBrick) resumeLate() {
	if x.await(x.examined); x.n.ctx.Err() == nil && x.identify() {
		registerBricks([]*openingBrick{x}, func() {})
	}
}

// identify checks that the brick belongs to this node, or assigns an ID if the directory is empty. It reports
// whether the brick may be opened, and otherwise takes it out of service.
func (x *openingBrick) identify() bool {
	err := x.unreadable
	switch {
	case err != nil:
	case x.super == nil:
		x.id.Brick = x.n.env.newID()
	case !x.own():
		err = foreignBrickError(x.super, x.id)
	default:
		x.id.Brick = x.super.Brick
		if _, known := x.n.State().Node(x.n.self).BrickWithID(x.id.Brick); !known && len(x.super.Links) > 0 {
			err = &change.Error{Kind: change.ErrInUse, Thing: fmt.Sprintf("brick %x", x.id.Brick),
				Why:    "its data is out of date, because the node has continued without this brick",
				Advice: "remove the brick from petal.toml, or put an empty directory in its place; do not erase the brick while you may still need its data"}
		}
	}
	if err == nil {
		err = cmp.Or(x.n.bricks.claimID(x.configuredBrick, x.id.Brick), x.newer)
	}
	if err != nil {
		x.fail(err)
	}
	return err == nil
}

// registerBricks records the bricks in the cluster state, one after the other, and begins to open each. When
// all are recorded, it calls the given function.
//
// A brick that gives up its journal may exclude other members of its links. They must first have learned of this node's
// start, or have lost their leases (R6).
func registerBricks(list []*openingBrick, then func()) {
	if !slices.ContainsFunc(list, func(x *openingBrick) bool { return x.losesWrites }) {
		registerInTurn(list, then)
		return
	}
	n := list[0].n
	n.env.Clock.AfterFunc(n.times.Longest().Guard, func() { registerInTurn(list, then) })
}

func registerInTurn(list []*openingBrick, then func()) {
	if len(list) == 0 {
		then()
		return
	}
	x, n := list[0], list[0].n
	if err := x.checkWanted(n.State().Node(n.self)); err != nil {
		x.fail(err)
		registerInTurn(list[1:], then)
		return
	}
	cmd := &metapb.OpenBrick{Node: uint32(n.self), Incarnation: x.incarnation, Id: x.id.Brick[:], Path: x.Path, AcceptLoss: x.AcceptLoss}
	cmd.JournalLost = x.losesWrites && n.State().Supports(change.DriveClasses)
	cmd.LastWrites = cmd.JournalLost && !x.restored && n.State().Supports(change.LastWrites)
	if x.super != nil {
		cmd.Witnessed, cmd.Sequence, cmd.Links = uint64(x.super.Incarnation), sequenceToReport(n.State(), x.super.Sequence), seenLinks(x.super)
	}
	if node := n.State().Node(n.self); node != nil {
		b, _ := node.BrickWithID(x.id.Brick)
		x.hadFailed = !b.Failed.IsZero()
	}
	n.proposeUntilDecided(meta.Command(cmd), func(s *meta.State, err error) {
		if err != nil {
			x.fail(err)
		} else if b, known := s.Node(n.self).BrickWithID(x.id.Brick); !known {
			x.fail(errors.New("it was removed while it was being opened"))
		} else {
			n.run(func() {
				if err := x.open(b.Number); err != nil {
					x.fail(err)
				}
			})
		}
		registerInTurn(list[1:], then)
	})
}

// reportUnnamedBricks reports bricks as failed if they hold data but are missing from the configuration.
func (n *Node) reportUnnamedBricks(incarnation uint64) {
	s := n.State()
	node := s.Node(n.self)
	for _, b := range node.AllBricks() {
		if node.Absent(b.Number) && len(s.PartsOn(n.self, b.Number)) > 0 && n.bricks.whyNotOpen(&b) == errNotNamed {
			n.reportBrickFailed(incarnation, b.Number, errNotNamed)
		}
	}
}

// open opens the brick and records this start on it (R14). The brick begins to serve its links when the
// cluster has applied the Confirm command.
func (x *openingBrick) open(number uint32) error {
	n, o := x.n, x.n.brickOptions(x.configuredBrick, number)
	if x.super == nil && !x.required {
		if err := brick.Create(o, x.id); err != nil {
			return err
		}
	}
	o.Cluster, o.Server = x.id.Cluster, x.id.Server
	b, rec, err := x.openAndRecordStart(o)
	if err != nil {
		return err
	}
	sequence := &superSequence{brick: x.id.Brick, opened: b.Super().Sequence}
	n.applying.Lock() // once the brick is in n.storage, Close closes it with the others
	st := *n.storage.Load()
	st.bricks = append(slices.Clone(st.bricks), openBrick{b, x.configuredBrick, number, new(driveProbe), sequence})
	slices.SortFunc(st.bricks, func(a, b openBrick) int { return cmp.Compare(a.number, b.number) })
	n.storage.Store(&st)
	n.applying.Unlock()
	serve := sync.OnceFunc(func() {
		n.applying.Lock()
		st.replica.Add(number, b, rec)
		n.applying.Unlock()
		n.destage(b)
	})
	if x.required { // Start has given its links their new versions
		serve()
	}
	confirm := &metapb.Confirm{Node: uint32(n.self), Incarnation: x.incarnation, Brick: number,
		Encrypted: encryptionNews(n.State(), placement.Brick{Server: n.self, Number: number}, &x.env), Class: x.classNews(n.State(), n.self, number)}
	n.proposeUntilDecided(meta.Command(confirm), func(s *meta.State, err error) {
		if err != nil {
			b.Fail(err) // if the brick was replaced meanwhile, this lets closeRemoved close it
			x.fail(err)
			return
		}
		if x.hadFailed { // this resolves the alert; the number keeps the event from being dropped as a repetition
			text := fmt.Sprintf("brick %s of node %s is back in service (start number %d)", x.Path, n.State().NameOf(n.self), x.incarnation)
			n.logEvent(change.BrickResponds, text, nil)
		}
		n.run(func() {
			serve()
			x.finish()
			n.bricks.history.note(s)
			if n.Started() {
				n.reclaimer.resume()
			}
		})
	})
	return nil
}

// fail takes the brick out of service until it is tried again.
func (x *openingBrick) fail(err error) {
	defer x.finish()
	n, s := x.n, x.n.State()
	if vfs.Full(err) {
		err = noSpaceError{err}
	}
	n.bricks.markFailed(x.configuredBrick, err)
	if slices.Contains(n.bricks.unused(), x.Path) {
		n.opt.Log.Warn("the configuration lists a drive that is not used, because it may be one that was removed", "path", x.Path,
			"hint", "`petal drive add "+phrase.ShellWord(x.Path)+"` adds it")
		return
	}
	x.reopenLater(vfs.Full(err))
	n.opt.Log.Error("a brick could not be opened; the node continues with its other bricks", "path", x.Path, "error", err, "hint", phrase.HintOf(err))
	node := s.Node(n.self)
	if node == nil {
		return
	}
	b, known := node.BrickWithID(x.configuredBrick.id)
	if !known {
		b, known = node.BrickAt(x.Path)
	}
	switch {
	case !known || !node.Absent(b.Number):
	case b.Confirmed != 0 || len(s.PartsOn(n.self, b.Number)) > 0:
		n.reportBrickFailed(x.incarnation, b.Number, err)
		return
	default: // it has never served
		n.bricks.history.add(b)
		n.run(n.bricks.history.save)
		n.proposeUntilDecided(s.RemoveBrickCommand(node, b.Number), func(*meta.State, error) {})
	}
	n.logEvent(change.BrickNotOpened, fmt.Sprintf("brick %s of node %s could not be opened: %v", x.Path, node.Name, err), nil)
}

// openingLate is how long a brick may take to open before the delay is logged.
const openingLate = 5 * time.Second

// openAndRecordStart opens the brick, and stores the cluster state and the incarnation on it before it serves
// (R14).
func (x *openingBrick) openAndRecordStart(o brick.Options) (*brick.Brick, *brick.Recovery, error) {
	if err := x.env.checkInodes(); err != nil {
		return nil, nil, err
	}
	log := x.n.opt.Log
	late := x.n.env.Clock.AfterFunc(openingLate, func() { log.Info("a brick is taking a long time to open", "path", o.Path) })
	b, rec, err := x.openWithJournal(o)
	late.Stop()
	if err != nil {
		return nil, nil, err
	}
	log.Info("brick open", "path", o.Path, "took", rec.Took, "replayed", rec.Replayed, "verified", rec.Verified, "torn", rec.Torn, "lost", len(rec.Lost),
		"prepared", len(rec.Prepared), "extents", rec.Extents, "map read", rec.EntriesRead, "behind", rec.ScanDeferred)
	if err = b.KeepState(stateSource{x.n, o.Path}); err == nil {
		err = b.UpdateSuper(func(s *brick.Super) error { s.Incarnation = uint32(x.incarnation); return nil })
	}
	if err != nil {
		b.Close()
		return nil, nil, err
	}
	return b, rec, nil
}

func foreignBrickError(super *brick.Super, own brick.Identity) error {
	why := fmt.Sprintf("it belongs to node %d, but this is node %d", super.Server, own.Server)
	if super.Cluster != own.Cluster {
		why = fmt.Sprintf("it belongs to cluster %x, but this node belongs to cluster %x", super.Cluster, own.Cluster)
	}
	return &change.Error{Kind: change.ErrInUse, Thing: fmt.Sprintf("brick %x", super.Brick), Why: why,
		Advice: "correct the path in the configuration, or give the node an empty directory"}
}

// seenLinks returns the link versions that a superblock has recorded.
func seenLinks(super *brick.Super) (seen []*metapb.SeenLink) {
	for _, link := range sortedKeys(super.Links) {
		seen = append(seen, &metapb.SeenLink{Gmap: link.GMap, Position: link.Position, Ver: super.Links[link].Ver})
	}
	return seen
}
