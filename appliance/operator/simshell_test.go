package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"petal/appliance/config"
	"petal/cluster"
	"petal/cluster/brick"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

// Run implements Site. It interprets the commands that touch a machine, with the functions of package cluster that
// the real commands use, and passes all others to the CLI.
func (w *simWorld) Run(node string, words ...string) Result {
	m := w.machines[node]
	if m == nil || m.Machine == nil {
		return Result{Status: NoMachine, Err: "no route to host"}
	}
	var err error
	switch line := Line(words); {
	case line.Has("--class") && (line.Is("petal drive replace") || !isClass(line.Flag("--class"))):
		return Result{Status: Misuse, Err: "--class is not valid here"}
	case line.Is("systemctl start petal"):
		err = w.start(m)
	case line.Is("systemctl stop petal"):
		m.kill()
	case line.Is("systemctl restart petal"):
		m.kill()
		err = w.start(m)
	case line.Is("systemctl reload petal") && m.running():
		m.Node().AddBricksIn(w.brickOptions(m.paths), m.BrickEnv)
	case line.Is("timedatectl set-ntp true"):
		m.SetClock(0)
	case line.Is("petal node config peers"):
		m.peers = config.Words(words[3:]...)
	case line.Is("petal cluster token"): // there is no TLS, so the token only names the node to ask
		if r := w.petal(m, []string{"petal", "scrub", "set", "--every", "14d"}); r.Status != 0 { // it needs a quorum, too
			return r
		}
		return Result{Out: fmt.Sprintf(`{"token": %q}`, node)}
	case line.Is("petal disk create"):
		err = w.createDisk(m, line)
	case line.Is("petal setup"):
		flags, ok := line.JoinFlags()
		if !ok {
			return Result{Status: Misuse, Err: "--token takes a file or -"}
		}
		err = w.setup(m, flags)
	case line.Is("petal cluster recover"):
		err = w.recover(m, line)
	case line.Is("petal drive add --drive"), line.Is("petal drive replace"):
		err = w.changeBricks(m, line)
	case line.Is("petal drive remove"): // the real command also takes the brick out of petal.toml
		r := w.petal(m, words)
		if m.running() && !slices.ContainsFunc(m.Node().State().Node(m.Node().Self()).AllBricks(), func(b layout.Brick) bool { return b.Path == words[4] }) {
			m.paths = slices.DeleteFunc(slices.Clone(m.paths), func(p string) bool { return p == words[4] })
			m.Node().AddBricksIn(w.brickOptions(m.paths), m.BrickEnv)
		}
		return r
	case line.Is("petal") && !line.Is("petal node serve") && !line.Is("petal node witness") && !line.Is("petal drive add"):
		return w.petal(m, words)
	default:
		return Result{Status: Misuse, Err: "command not found"}
	}
	if err != nil {
		return Result{Status: 1, Err: fmt.Sprintf("%v (%s)", err, phrase.HintOf(err))}
	}
	return Result{}
}

func isClass(name string) bool {
	_, err := placement.ParseClass(name)
	return err == nil
}

// setClass configures new bricks with the class that a command names. The real commands propose a class if there is none.
// This does not, so that a fix which needs a class must name it.
func (w *simWorld) setClass(line Line, paths ...string) {
	for _, path := range paths {
		w.classes[path] = line.Flag("--class")
	}
}

// submitDrain starts the drain of a node without the checks of the command.
func (w *simWorld) submitDrain(node string) error {
	_, err := wait(w, func(done func(*meta.State, error)) {
		w.machines["n1"].Node().ProposeAsync(meta.Command(&metapb.Drain{Name: node}), done)
	})
	return err
}

// wait advances the simulation until an operation has completed.
func wait[T any](w *simWorld, begin func(done func(T, error))) (result T, err error) {
	w.block(func(ctx context.Context) { result, err = job.Wait(ctx, begin) })
	return result, err
}

// createDisk creates a disk of a plan. Without a home, it has 16 links instead of 128, which makes a run several times cheaper.
func (w *simWorld) createDisk(m *simMachine, line Line) error {
	name := line[3]
	id := meta.ID{name[0]}
	size, err := config.ParseSize(line.Flag("--size"))
	if err != nil {
		return err
	}
	var home uint32
	if node := m.Node().State().NodeByName(line.Flag("--home")); node != nil {
		home = uint32(node.ID)
	}
	var classes *metapb.Classes
	if class := line.Flag("--class"); class != "" {
		copies, errCopies := placement.ParseClass(class)
		shards, errShards := placement.ParseClass(cmp.Or(line.Flag("--sealed-class"), class))
		if err := cmp.Or(errCopies, errShards); err != nil {
			return err
		}
		classes = layout.EncodeClasses(placement.Classes{Copies: copies, Shards: shards})
	}
	cmd := meta.Command(&metapb.CreateDisk{Id: id[:], Name: name, Size: size, BlockSize: BlockSize, Scheme: line.Flag("--scheme"),
		Links: 16, Home: home, Classes: classes, AutoLun: true, Target: "iqn.2026-11.petal:" + name})
	_, err = wait(w, func(done func(*meta.State, error)) { m.Node().ProposeAsync(cmd, done) })
	return err
}

func (w *simWorld) setup(m *simMachine, line Line) error {
	member := w.machines[line.Flag("--token")]
	if !member.running() {
		return errors.New("the node that has created the token does not answer")
	}
	opt := w.options(m)
	w.setClass(line, m.mounted()...)
	opt.Bricks, opt.AcceptLoss = w.brickOptions(m.mounted()), line.Has("--accept-loss")
	env := m.Env(opt)
	request := cluster.JoinRequest{Name: m.name, Addresses: []string{m.address}, Release: change.Release, Times: 1000}
	if name := line.Flag("--replace"); name != "" {
		var err error
		if request.Replace, err = cluster.PlanReplacement(opt, env, member.Node().State().ClusterID(), name); err != nil {
			return err
		}
	}
	answer, err := wait(w, func(done func(cluster.JoinAnswer, error)) { member.Node().AddMember(request, done) })
	switch {
	case err != nil:
	case request.Replace != nil:
		err = request.Replace.Save(opt, env, answer)
	default:
		err = cluster.SaveMembership(env, nil, answer)
	}
	if err != nil {
		return err
	}
	m.paths = m.mounted()
	return w.start(m)
}

func (w *simWorld) recover(m *simMachine, line Line) error {
	if m.running() || !line.Has("--accept-loss") {
		return errors.New("the node runs, or nobody has confirmed")
	}
	opt := w.options(m)
	r, err := cluster.OpenRecoveryWith(opt, m.Env(opt), config.Words(line.Flag("--keep-nodes")), config.Words(line.Flag("--replace"))...)
	if err != nil {
		return err
	}
	for _, name := range r.Lost { // as the real command finds out by connecting to them
		if lost := w.machines[name]; lost.running() && m.Knows(lost.address) {
			r.Answer = append(r.Answer, name)
		}
	}
	return errors.Join(r.Do("the operator"), r.Close())
}

// changeBricks interprets `petal drive add` and `petal drive replace`. A drive is already formatted and mounted.
func (w *simWorld) changeBricks(m *simMachine, line Line) error {
	if !m.running() || !m.Node().Started() {
		return errors.New("the node does not serve")
	}
	node, path, before := m.Node(), line.Flag("--drive"), m.paths
	reload := func(paths []string) {
		m.paths = paths
		node.AddBricksIn(w.brickOptions(paths), m.BrickEnv)
	}
	poll := func(step func() (bool, error)) error {
		for end := w.Now() + commandLimit; w.Now() < end && m.running(); w.Sleep(200 * time.Millisecond) {
			if done, err := step(); done || err != nil {
				return err
			}
		}
		return errors.New("interrupted")
	}
	w.setClass(line, path)
	if !slices.Contains(before, path) {
		if err := brick.Request(m.BrickEnv(&cluster.BrickOptions{Path: path}).FS); err != nil {
			return err
		}
	}
	reload(append(slices.Clip(before), path))
	err := poll(func() (bool, error) {
		bricks := node.Status().Bricks
		at := slices.IndexFunc(bricks, func(b cluster.BrickStatus) bool { return b.Path == path })
		if at < 0 || errors.Is(bricks[at].Failed, cluster.ErrOpening) {
			return false, nil
		}
		return true, bricks[at].Failed
	})
	if err != nil || line.Is("petal drive add") {
		return err
	}
	r := cluster.BrickReplacement{Old: line[3], New: path, AcceptLoss: line.Has("--accept-loss")}
	err = poll(func() (bool, error) { return wait(w, func(done func(bool, error)) { node.ReplaceBrick(r, done) }) })
	if err == nil {
		reload(slices.DeleteFunc(slices.Clone(m.paths), func(p string) bool { return p == r.Old }))
		m.Unplug(r.Old)
	}
	return err
}
