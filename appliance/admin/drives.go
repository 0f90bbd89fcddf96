package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petal/appliance/api"
	"petal/appliance/drive"
	"petal/appliance/health"
	"petal/cluster"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/query"
	"petal/placement"
)

// driveWatch follows the health of this node's drives, and drains a failing one if the configuration asks for that.
type driveWatch struct {
	*core
	drives  *drive.Monitor
	others  atomic.Pointer[[]driveSpeed] // of the other nodes, as of the last update
	drained sync.Map                     // the IDs of the bricks whose drain has been started, so that an administrator can stop it
}

// driveSpeed is an element of the answer to query.DriveSpeeds.
type driveSpeed struct {
	Class       placement.Class `json:"class"`
	Rotates     bool            `json:"rotates"`
	ServiceTime time.Duration   `json:"service_ns"`

	path string // of the device; empty at other nodes
}

// driveInterval is the time between two looks at the drives, in leases.
const driveInterval = 15

// DriveJob returns the job that follows the health of this node's drives.
func (s *Service) DriveJob() job.Job {
	w := s.status.watch
	every := driveInterval * w.node.Times().Current().Lease
	return job.Job{Name: "drives", Local: true, Every: every, Pause: every, ReportAfter: 10 * every, Items: w.items}
}

func (w *driveWatch) items() []job.Item {
	items := []job.Item{{Subject: "watch", Name: "the check of the drives", Run: func(t *job.Task) error { w.update(t.Context()); return nil }}}
	s := w.node.State()
	node := s.Node(w.node.Self())
	if node == nil || !w.process.Config().Node.DrainFailing {
		return items
	}
	for _, b := range w.bricks(s, w.node.Status()) {
		known := node.Brick(b.Number)
		_, begun := w.drained.Load(known.ID)
		failing := slices.ContainsFunc(b.Drives, func(d health.Drive) bool { failing, _ := b.Verdict(d, w.node.Now()); return failing && !d.Journal })
		if failing && !begun && b.Failed == nil && known.Path == b.Path && !known.Draining && !node.Draining {
			items = append(items, job.Item{Subject: fmt.Sprint("drain ", b.Number), Name: "the drain of the failing brick " + b.Path + " of node " + node.Name,
				Run: func(t *job.Task) error { return w.drain(t.Context(), node, known) }})
		}
	}
	return items
}

// drain starts to move the data off a brick. It makes the same checks as a request for a drain.
func (w *driveWatch) drain(ctx context.Context, node *layout.Node, b layout.Brick) (err error) {
	ctx = change.WithCaller(ctx, "node.drain_failing")
	if len(node.AllBricks()) == 1 {
		err = w.api.DrainNode(ctx, node.Name, true)
	} else {
		err = w.api.DrainBrick(ctx, node.Name, b.Number, true)
	}
	if err == nil {
		w.drained.Store(b.ID, true)
	}
	return err
}

func (w *driveWatch) update(ctx context.Context) {
	var working, failed []string
	for _, b := range w.node.Status().Bricks {
		if b.Failed == nil {
			working = append(working, b.Path)
			if b.JournalDir != "" {
				working = append(working, b.JournalDir)
			}
		} else {
			failed = append(failed, b.Path)
		}
	}
	w.drives.Update(working, failed)
	var others []driveSpeed
	if len(w.speeds()) > 0 {
		for _, answer := range query.DriveSpeeds.AskAll(ctx, w.node.Queries(), query.None{}) {
			var some []driveSpeed
			if json.Unmarshal(answer, &some) == nil {
				others = append(others, some...)
			}
		}
	}
	w.others.Store(&others)
}

// speeds returns the service times of this node's drives, as far as they are known.
func (w *driveWatch) speeds() (all []driveSpeed) {
	node := w.node.State().Node(w.node.Self())
	if node == nil {
		return nil
	}
	states := w.drives.States()
	for _, b := range node.AllBricks() {
		for _, d := range states[b.Path] {
			if x := (driveSpeed{b.Class, d.Rotates, d.ServiceTime, d.Path}); x.ServiceTime > 0 && !slices.Contains(all, x) {
				all = append(all, x)
			}
		}
	}
	return all
}

func (w *driveWatch) answerSpeeds(query.None) []byte {
	answer, _ := json.Marshal(w.speeds()) // it cannot fail
	return answer
}

// bricks returns the facts about this node's bricks, in the order of own.Bricks.
func (w *driveWatch) bricks(s *meta.State, own cluster.Status) (all []health.Brick) {
	for _, b := range own.Bricks {
		x := health.Brick{Number: b.Number, Path: b.Path, Available: b.Available, Total: b.Total, Kept: b.Kept, StateCopyStale: b.StateCopyStale,
			Slow: b.Slow, WaitsForSpace: b.WaitsForSpace, JournalUnmoved: b.JournalUnmoved, NoSpace: cluster.LacksOnlySpace(b.Failed),
			Drives: append(w.under(s, b.Path, b.Path), w.under(s, b.Path, b.JournalDir)...)}
		if !errors.Is(b.Failed, cluster.ErrOpening) {
			x.Failed = b.Failed
		}
		if !b.DamageOver {
			x.ChecksumErrors, x.ReadErrors = b.ChecksumErrors, b.ReadErrors
		}
		all = append(all, x)
	}
	return all
}

// under returns the drives under the directory or the journal of this node's brick at path. Only the former have peers.
func (w *driveWatch) under(s *meta.State, path, dir string) (drives []health.Drive) {
	var b layout.Brick
	if node := s.Node(w.node.Self()); node != nil {
		b, _ = node.BrickAt(path)
	}
	all := w.speeds()
	if others := w.others.Load(); others != nil {
		all = append(all, *others...)
	}
	for _, state := range w.drives.States()[dir] {
		d := health.Drive{State: state, Journal: dir != path}
		for _, x := range all {
			if !d.Journal && x.Class == b.Class && x.Rotates == d.Rotates && x.path != d.Path {
				d.Peers = append(d.Peers, x.ServiceTime)
			}
		}
		drives = append(drives, d)
	}
	return drives
}

func describeDrives(b *health.Brick, now time.Time) (out []api.Drive) {
	for _, d := range b.Drives {
		failing, reasons := b.Verdict(d, now)
		x := api.Drive{Path: d.Path, Model: d.Model, Serial: d.Serial, Health: api.DriveOK, Reasons: reasons, Checked: d.Checked,
			WornPercent: d.Worn, ServiceSeconds: d.ServiceTime.Seconds()}
		switch {
		case failing:
			x.Health = api.DriveFailing
		case len(reasons) > 0:
			x.Health = api.DriveSuspect
		case d.Unknown != "":
			x.Health, x.Reasons = api.DriveUnknown, []string{d.Unknown}
		case now.Sub(d.Checked).Abs() > 24*time.Hour:
			x.Health, x.Reasons = api.DriveUnknown, []string{"it has not been checked for more than a day; see `systemctl status petal-smart.timer`"}
		}
		out = append(out, x)
	}
	return out
}
