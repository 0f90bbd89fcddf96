package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// deadNode is the number of the node that is killed. It is not 1, because the other nodes join the cluster
// through the first node.
const deadNode = 3

// startCluster starts a cluster with a mirrored disk. The URL of the result leads to the first node, and its
// portals lead to the other live nodes. If the argument "dead" is true, the cluster runs without a
// supervisor, and one node is killed as soon as the disk exists. The failover does not affect the
// measurement: it completes while the whole region is written, which happens before the first measured job.
func startCluster(ctx context.Context, s *setting, dead bool, flags ...string) (*server, error) {
	nodes := s.options.nodes
	if dead {
		flags = append(flags, "--unsupervised")
	}
	v, err := startPetal(ctx, s, nodes, flags...)
	if err != nil {
		return nil, err
	}
	fail := func(err error) (*server, error) {
		v.stop()
		return nil, err
	}
	dir := filepath.Join(s.dir, "data")
	for i := 2; i <= nodes; i++ {
		if !dead || i != deadNode {
			v.portals = append(v.portals, fmt.Sprintf("127.0.0.%d:%d", i, s.port))
		}
	}
	if s.held {
		g, err := groups()
		if err != nil {
			return fail(err)
		}
		for i := range nodes {
			release, err := g.hold(filepath.Join(dir, fmt.Sprintf("n%d", i+1), "pid"), fmt.Sprintf("petal-bench-%d-%d", s.port, i+1), s.options.cpu)
			if err != nil {
				return fail(err)
			}
			v.after = append(v.after, release)
		}
		v.notes = append(v.notes, fmt.Sprintf("%s: each node is limited to %g cores", filepath.Base(s.dir), s.options.cpu))
	}
	if !dead {
		return v, nil
	}
	binary, err := filepath.Abs(s.options.petal)
	if err != nil {
		return fail(err)
	}
	if out, err := exec.CommandContext(ctx, binary, "demo", "kill", strconv.Itoa(deadNode), "--dir", dir).CombinedOutput(); err != nil {
		return fail(fmt.Errorf("killing node %d: %w: %s", deadNode, err, out))
	}
	return v, nil
}

// cpuPeriodMicros is the accounting period of a CPU budget. It is short, so that a throttled node is never
// stalled long enough to be declared down.
const cpuPeriodMicros = 25_000

// cpuGroups is a cgroup hierarchy with the cpu controller.
type cpuGroups struct {
	root string // where the hierarchy is mounted
	v2   bool
}

var errNoGroups = errors.New("a CPU budget for each node needs control groups with the cpu controller, version 1 or 2, and none is mounted; " +
	"the other pairs do not need them: select one with --only (make bench ONLY=)")

// findGroups looks for the cpu controller in mounts, which has the format of /proc/mounts. controllers
// returns the cgroup.controllers file of a version 2 hierarchy.
func findGroups(mounts string, controllers func(root string) string) (cpuGroups, error) {
	for line := range strings.Lines(mounts) {
		f := strings.Fields(line)
		if len(f) < 4 {
			continue
		}
		switch root, kind, options := f[1], f[2], strings.Split(f[3], ","); {
		case kind == "cgroup" && slices.Contains(options, "cpu"):
			return cpuGroups{root: root}, nil
		case kind == "cgroup2" && slices.Contains(strings.Fields(controllers(root)), "cpu"):
			return cpuGroups{root: root, v2: true}, nil
		}
	}
	return cpuGroups{}, errNoGroups
}

func groups() (cpuGroups, error) {
	mounts, err := os.ReadFile("/proc/mounts")
	if err != nil {
		return cpuGroups{}, err
	}
	return findGroups(string(mounts), func(root string) string {
		text, _ := os.ReadFile(filepath.Join(root, "cgroup.controllers"))
		return string(text)
	})
}

// budget returns the file names and contents that limit a group to the given number of cores.
func (g cpuGroups) budget(cores float64) [][2]string {
	quota := strconv.Itoa(int(cores * cpuPeriodMicros))
	if g.v2 {
		return [][2]string{{"cpu.max", fmt.Sprintf("%s %d", quota, cpuPeriodMicros)}}
	}
	return [][2]string{{"cpu.cfs_period_us", strconv.Itoa(cpuPeriodMicros)}, {"cpu.cfs_quota_us", quota}}
}

// hold limits a process to the given number of cores, by moving it into a new cgroup. pidFile contains the
// process ID. Call release after the process has exited, to remove the cgroup.
func (g cpuGroups) hold(pidFile, name string, cores float64) (release func(), err error) {
	pid, err := os.ReadFile(pidFile)
	if err != nil {
		return nil, err
	}
	explain := func(err error) error {
		return fmt.Errorf("cannot set a CPU budget: %w (this needs root and write access to %s)", err, g.root)
	}
	if g.v2 { // child groups get only the controllers that the root delegates
		if err := os.WriteFile(filepath.Join(g.root, "cgroup.subtree_control"), []byte("+cpu"), 0o644); err != nil {
			return nil, explain(err)
		}
	}
	group := filepath.Join(g.root, name)
	if err := os.Mkdir(group, 0o755); err != nil && !errors.Is(err, os.ErrExist) {
		return nil, explain(err)
	}
	release = func() { os.Remove(group) } // fails, and leaves the group, if it still has processes
	for _, f := range append(g.budget(cores), [2]string{"cgroup.procs", strings.TrimSpace(string(pid))}) {
		if err := os.WriteFile(filepath.Join(group, f[0]), []byte(f[1]), 0o644); err != nil {
			release()
			return nil, explain(err)
		}
	}
	return release, nil
}
