package operator

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"petal/appliance/api"
	"petal/cluster/brick"
)

// World is a set of machines on which a plan runs.
type World interface {
	Site
	Hosts
	// Found creates a cluster on a new machine n1.
	Found() error
	// Inject causes a failure.
	Inject(Failure) error
	// FillLimit returns how many bytes hosts write at most to fill a small drive.
	FillLimit() int
	// Bricks returns copies of the bricks on all drives that still work.
	Bricks() ([]brick.Options, error)
	// Every calls f periodically, also during Run and Sleep, until the world ends.
	Every(d time.Duration, f func())
}

// Outcome describes a run.
type Outcome struct {
	Codes  map[string]bool // the conditions that were raised and cleared
	Fixes  int
	Lost   int // blocks of disks and snapshots that had no good copy left
	Hidden int // blocks that survived only in an outdated copy, which petal served after the operator asked for older data
}

type run struct {
	World
	Outcome
	plan      Plan
	operator  Operator
	load      load
	oracle    oracle
	snapshots []*image
	clones    int
	meddled   bool         // Plan.Meddling has begun
	filler    bool         // whether the disk named "filler" exists; its content is not checked
	busyUntil atomic.Int64 // a time.Duration; see stir
}

// Run carries out a plan. The error describes the first promise that petal has broken.
func Run(w World, p Plan, t Timeouts, logf func(string, ...any)) (Outcome, error) {
	r := &run{World: w, plan: p, load: load{spacing: p.spacing, hosts: w, now: w.Now, rng: rand.New(rand.NewPCG(p.Seed, 1)), paused: true,
		former: map[version]content{}}}
	r.operator = Operator{Site: w, Timeouts: t, Before: r.before, Codes: map[string]bool{}, runs: map[string][]view{},
		Logf: func(format string, args ...any) { logf("%7.2f "+format, append([]any{w.Now().Seconds()}, args...)...) }}
	logf("%v", p)
	repair := r.operator.Repair
	for _, step := range []func() error{r.build, r.fill, r.fail, r.scenario, r.giveUpAndReturn, repair, r.scrub, repair, r.verify, repair, r.judge} {
		if err := step(); err != nil {
			r.describe()
			return r.Outcome, err
		}
	}
	r.Codes, r.Fixes = r.operator.Codes, len(r.operator.Fixes)
	return r.Outcome, nil
}

// describe logs what the cluster holds and does, to explain a failure.
func (r *run) describe() {
	node := r.operator.look(false).via
	for _, line := range []string{"disk list", "snapshot list", "disk trash list", "status jobs", "cluster scrub status"} {
		r.operator.Logf("petal %s\n%s", line, r.Run(node, strings.Fields("petal "+line)...).Out)
	}
}

// until waits for a condition, at most for Timeouts.GiveUp.
func (r *run) until(what string, holds func() bool) error {
	began := r.Now()
	for !holds() {
		waited := r.Now() - began
		if waited > r.operator.GiveUp {
			return fmt.Errorf("not within %v: %s", r.operator.GiveUp, what)
		}
		r.Sleep(min(time.Millisecond+waited/2, r.operator.Poll))
	}
	return nil
}

// petal runs a command that is part of the test rather than a fix. It uses the first node that can carry it out.
func (r *run) petal(line string) (result Result, err error) {
	const unreachable, unavailable = 4, 7
	err = r.until("petal "+line, func() bool {
		return slices.ContainsFunc(r.Nodes(), func(node string) bool {
			result = r.Run(node, strings.Fields("petal "+line)...)
			return !slices.Contains([]int{unreachable, unavailable, NoMachine}, result.Status)
		})
	})
	if err != nil || result.Status != 0 {
		err = errors.Join(err, fmt.Errorf("petal %s: status %d: %s", line, result.Status, result.Err))
	}
	return result, err
}

func (r *run) join() error {
	var token api.Token
	result, err := r.petal("cluster token --json")
	if err != nil || json.Unmarshal([]byte(result.Out), &token) != nil {
		return fmt.Errorf("no token: %v", err)
	}
	if result := r.Run(r.SupplyMachine(""), "petal", "setup", "--token", "-", input, token.Token); result.Status != 0 {
		return fmt.Errorf("petal setup: %s", result.Err)
	}
	return nil
}

// build creates the cluster and its disks.
func (r *run) build() error {
	err := r.Found()
	for i := 1; i < r.plan.Nodes && err == nil; i++ {
		err = r.join()
	}
	if err != nil {
		return err
	}
	err = r.until("all nodes are up, with their bricks and votes", func() bool {
		var nodes []api.Node
		result, _ := r.petal("node list --json")
		voters := 0
		return json.Unmarshal([]byte(result.Out), &nodes) == nil && !slices.ContainsFunc(nodes, func(n api.Node) bool {
			if n.Vote == "voter" {
				voters++
			}
			ready := slices.DeleteFunc(n.Bricks, func(b api.NodeBrick) bool { return b.State != "ok" || b.Total == 0 })
			return n.State != api.NodeUp || len(ready) < r.plan.Bricks
		}) && (voters >= 3 || r.plan.Nodes < 3)
	})
	for _, d := range r.plan.Disks {
		if err == nil {
			_, err = r.petal(fmt.Sprintf("disk create %s --size %dKiB --block-size %d --scheme %s --home %s --open",
				d.Name, r.load.offset(diskBlocks)>>10, BlockSize, d.Scheme, cmp.Or(d.Home, api.NoHome)))
		}
		r.load.disks = append(r.load.disks, &image{name: d.Name, scheme: d.Scheme})
	}
	if r.filler = slices.ContainsFunc(r.plan.Failures, func(f Failure) bool { return f.Kind == Full }); r.filler && err == nil {
		_, err = r.petal(fmt.Sprintf("disk create filler --size %dKiB --block-size %d --scheme mirror --open", r.FillLimit()>>10, BlockSize))
	}
	return err
}

// insist repeats a command of a host until it succeeds or ends with ErrMedium, which it returns.
func (r *run) insist(what string, begin func(done func(error))) (err error) {
	ended := make(chan error, 1)
	begin(func(err error) { ended <- err })
	late := r.until(what, func() bool {
		select {
		case err = <-ended:
			if err == nil || errors.Is(err, ErrMedium) {
				return true
			}
			begin(func(err error) { ended <- err })
		default:
		}
		return false
	})
	if late != nil {
		return fmt.Errorf("%w: %v", late, err)
	}
	return err
}

func (r *run) write(d *image, block, n int) error {
	return r.insist(fmt.Sprintf("a write of block %d of %s", block, d.name), func(done func(error)) { r.load.write(d, block, n, done) })
}

// fill writes all blocks, and then some of them again after each of two snapshots. It seals the older data of parity
// disks.
func (r *run) fill() error {
	for _, d := range r.load.disks {
		for round, snapshot := range []string{"first", "second", ""} {
			for block := 0; block < diskBlocks; block += chunkBlocks {
				if round > 0 && r.load.rng.IntN(4) > 0 {
					continue
				}
				if err := r.write(d, block, chunkBlocks); err != nil {
					return err
				}
			}
			if round == 0 && strings.HasPrefix(d.scheme, "parity") {
				if _, err := r.petal("disk seal " + d.name); err != nil {
					return err
				}
			}
			if snapshot == "" {
				break
			}
			if _, err := r.petal("snapshot create " + d.name + " --name " + snapshot); err != nil {
				return err
			}
			r.snapshots = append(r.snapshots, d.copyAs(d.name+"@"+snapshot))
		}
	}
	return nil
}

// loadEvery is the interval between the commands of hosts.
const loadEvery = 300 * time.Millisecond

// fail starts the load and the background work, and injects the failures.
func (r *run) fail() (err error) {
	r.oracle.beforeFirst, r.oracle.damaged = r.load.last, map[string]bool{}
	r.load.paused = false
	r.stir()
	r.Every(loadEvery, func() {
		if r.Now() < time.Duration(r.busyUntil.Load()) {
			r.load.tick()
		}
	})
	r.Sleep(time.Second)
	for _, work := range r.plan.Work {
		if work == addNode {
			err = r.join()
		} else {
			_, err = r.petal(work)
		}
		if err != nil {
			return err
		}
		r.forget(work)
	}
	for _, f := range r.plan.Failures {
		r.Sleep(f.After)
		if err := r.inject(f); err != nil {
			return err
		}
		if f.Kind == Full {
			r.fillUp()
		}
		r.stir()
	}
	return r.noteSurvivors()
}

// inject causes a failure, and records for the oracle whether it has destroyed data.
func (r *run) inject(f Failure) error {
	r.operator.Logf("failure: %s %s", f.Node, f.Kind)
	if f.Kind.destroys() {
		r.oracle.damaged[f.Node] = true
	}
	return r.Inject(f)
}

// noteSurvivors shows the oracle what the failures so far have left.
func (r *run) noteSurvivors() (err error) {
	r.load.locked(func() { r.oracle.beforeLast = r.load.last })
	r.oracle.found = nil
	r.oracle.bricks, err = r.Bricks()
	return err
}

// fillUp writes to the disk named "filler" until a write fails. Filling the file system is not enough,
// because a brick allocates space in advance and can accept writes until that space is used up.
func (r *run) fillUp() {
	data, ended := bytes.Repeat([]byte{1}, 256<<10), make(chan error, 1)
	for off := 0; off < r.FillLimit(); off += len(data) {
		r.Write("filler", off, data, func(err error) { ended <- err })
		if r.until("a write ends", func() bool { return len(ended) > 0 }) != nil || <-ended != nil {
			return
		}
	}
}

func (r *run) scenario() error {
	s := Script{r: r}
	if r.plan.Scenario != nil {
		r.plan.Scenario(&s, r.World)
	}
	return s.Err
}

// scrub runs a scrub to find the damage in blocks that no host has read. In a real cluster, the scheduled
// scrub would find that damage within two weeks.
func (r *run) scrub() error {
	_, err := r.petal("scrub now")
	return err
}

// olderData lists the commands with which an operator asks for older data or zeros in place of lost blocks.
var olderData = []string{"petal cluster link force", "--clear-loss", "petal node serve --accept-loss"}

// before prepares for a fix. If the fix will overwrite lost blocks or delete a snapshot, before first
// verifies the affected disks or snapshots, while the evidence still exists.
func (r *run) before(c api.Condition, f api.Fix) error {
	if cleansUp(f) {
		r.noteBypassed()
	}
	if cleansUp(f) && r.filler { // the disk named "filler" has no backup to restore from
		if _, err := r.petal("disk delete filler --force"); err != nil {
			return err
		}
		r.filler = false
	}
	if cleansUp(f) && r.plan.Meddling != nil && !r.meddled {
		m := newMeddler(r)
		if err := cmp.Or(m.prepare(), m.play(len(m.deck)), m.finish()); err != nil {
			return err
		}
	}
	if cleansUp(f) {
		doomed := r.forget(f.Command)
		disks := r.load.disks
		if len(doomed) > 0 {
			disks = nil
		}
		if err := r.verifyImages(doomed, disks); err != nil {
			return err
		}
	}
	if f.Needs == api.NeedsBackup && !slices.ContainsFunc(c.Fixes, clearsLoss) {
		if err := r.overwriteUnused(c.Subject.Name); err != nil {
			return err
		}
	}
	r.stir()
	if slices.ContainsFunc(olderData, func(command string) bool { return strings.Contains(f.Command, command) }) {
		r.load.locked(func() { r.load.asked = true })
	}
	return nil
}

// noteBypassed records which disks the status reports after the operator has recovered the cluster.
func (r *run) noteBypassed() {
	if !slices.ContainsFunc(r.operator.Fixes, func(f api.Fix) bool { return strings.Contains(f.Command, "petal cluster recover") }) {
		return
	}
	for _, c := range r.operator.look(false).conditions {
		for _, d := range r.load.disks {
			d.bypassed = d.bypassed || c.Code == "data-lost" && c.Subject.Name == d.name && strings.Contains(c.Message, "last writes")
		}
	}
}

// forget drops the snapshots that a command deletes, and returns them.
func (r *run) forget(command string) (deleted []*image) {
	words := strings.Fields(strings.ReplaceAll(command, ";", " "))
	r.snapshots = slices.DeleteFunc(r.snapshots, func(x *image) bool {
		named := strings.Contains(command, "snapshot delete") && slices.Contains(words, x.name)
		if named {
			deleted = append(deleted, x)
		}
		return named
	})
	return deleted
}

// stir keeps the hosts reading and writing for the next Timeouts.Safe, which lasts until the operator's next
// step. During longer waits the hosts are idle, which keeps a run cheap.
func (r *run) stir() { r.busyUntil.Store(int64(r.Now() + r.operator.Safe)) }
