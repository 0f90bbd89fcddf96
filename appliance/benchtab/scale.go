package main

// This file compares eight nodes with four on one machine. These rules make the comparison fair:
//
//   - Every node has the same CPU budget and a drive of the same speed, which control groups enforce. The budgets
//     together leave a part of the machine to the load generator and the kernel.
//   - Every node has the same number of commands in flight and the same amount of data, so both grow with the cluster.
//   - Both clusters run at the same time. If they took turns, eight nodes would run on a machine that is twice as
//     busy, and would get less done in each second of CPU time.
//   - The load does not pause between rounds, and writes are measured only after destaging has begun.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"petal/target/initiator/load"
)

const (
	homesPerNode  = 4               // disks of each node in the workload manyHomes
	nodesShare    = 0.6             // the part of the machine's cores that the budgets may add up to
	cachedPart    = 16              // cached reads use a sixteenth of each disk
	destageWarmup = 3 * time.Second // a brick destages records that are 2 s old
)

// With the default CPU budget, a node with the fast drive should be limited by its CPU, and one with the slow drive by that drive.
var (
	fastDrive = driveSpeed{"fast drive", 10_000, 100 << 20}
	slowDrive = driveSpeed{"slow drive", 300, 4 << 20}
)

// scaleJob is a load on every node.
type scaleJob struct {
	load.Job // Depth counts the commands of all sessions of a node
	drive    driveSpeed
	cached   bool
}

// scaleJobs returns the jobs that --jobs selects. Cached reads come first, while the caches are primed. Small writes
// come last, because destaging them would slow the next job.
func scaleJobs(o *options) []scaleJob {
	read := load.Job{Name: "4k read", BlockSize: 4 << 10, Depth: 128, ReadPercent: 100}
	large := load.Job{Name: "64k write", BlockSize: 64 << 10, Depth: 32}
	small := load.Job{Name: "4k write", BlockSize: 4 << 10, Depth: 128}
	jobs := []scaleJob{{read, fastDrive, true}}
	for _, j := range []load.Job{read, large, small} {
		jobs = append(jobs, scaleJob{Job: j, drive: fastDrive}, scaleJob{Job: j, drive: slowDrive})
	}
	return slices.DeleteFunc(jobs, func(j scaleJob) bool { return !strings.Contains(j.String(), o.jobs) })
}

func (j scaleJob) String() string {
	if j.cached {
		return j.Name + ", cached"
	}
	return j.Name + ", " + j.drive.name
}

// scaleRig holds the two clusters and their control groups.
type scaleRig struct {
	cpu, drives hierarchy
	device      string  // MAJOR:MINOR
	budget      float64 // cores of each node
	clusters    [2]scaleCluster
}

type scaleCluster struct {
	*setting
	*server
	pids      []int    // by node
	sessions  []string // URLs; each node has equally many
	diskBytes int64
	completed []atomic.Uint64 // commands of the current job, by session
}

// runScaling starts both clusters, runs the jobs on them, and stops them.
func (p *pair) runScaling(ctx context.Context, o *options, dir string) error {
	r := &scaleRig{budget: min(o.cpu, nodesShare*float64(runtime.NumCPU())/(8+4))}
	var errs [3]error
	r.cpu, errs[0] = groups(cpuController)
	r.drives, errs[1] = groups(driveController)
	r.device, errs[2] = blockDevice(o.dir)
	if err := errors.Join(errs[:]...); err != nil {
		return err
	}
	nodeBytes := max(o.size>>23&^(homesPerNode-1), homesPerNode) << 20 // an eighth of --size, in whole MiB for each disk
	p.Notes = append(p.Notes, fmt.Sprintf("Both clusters run at the same time, for %d rounds of %v without a pause. "+
		"Each node may use %.3g cores, and has a cache of %s and %d MiB of the disks. In each direction, the fast drive completes %d requests or "+
		"%d MiB a second, and the slow drive %d or %d MiB", o.rounds, o.time/time.Duration(o.rounds), r.budget, minCache, nodeBytes>>20,
		fastDrive.requests, fastDrive.bytes>>20, slowDrive.requests, slowDrive.bytes>>20))
	for i, nodes := range []int{8, 4} {
		c := &r.clusters[i]
		c.setting = &setting{options: o, dir: filepath.Join(dir, strconv.Itoa(nodes)), port: o.port + i, size: int64(nodes) * nodeBytes, uncached: true}
		if err := c.start(ctx, nodes); err != nil {
			return err
		}
		defer c.stop()
		if err := c.prepare(ctx, nodes, p.Workload); err != nil {
			return err
		}
	}
	if err := r.hold(); err != nil {
		return err
	}
	defer r.limit(float64(runtime.NumCPU()), fastDrive) // the nodes destage their journals when they stop
	for _, j := range scaleJobs(o) {
		samples, err := r.measure(ctx, o, j)
		if err != nil {
			return fmt.Errorf("%s: %w", j, err)
		}
		s := newScaling(j, r.budget, samples)
		p.Scaling, p.Verdicts = append(p.Scaling, s), append(p.Verdicts, s.verdict())
	}
	return nil
}

func (c *scaleCluster) start(ctx context.Context, nodes int) (err error) {
	if err := os.MkdirAll(c.dir, 0o700); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	c.server, err = startPetal(ctx, c.setting, nodes)
	return err
}

// prepare creates the disks, fills them, and reads their cached part through every session.
func (c *scaleCluster) prepare(ctx context.Context, nodes int, w workload) error {
	binary, err := filepath.Abs(c.options.petal)
	if err != nil {
		return err
	}
	for i := range nodes {
		text, err := os.ReadFile(c.nodeFile(i, "pid"))
		if err != nil {
			return err
		}
		pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
		if err != nil {
			return err
		}
		c.pids = append(c.pids, pid)
		url := strings.Replace(c.url, "127.0.0.1", fmt.Sprintf("127.0.0.%d", i+1), 1)
		if w == oneDisk {
			c.sessions, c.diskBytes = append(c.sessions, url), c.size
			continue
		}
		c.diskBytes, c.env = c.size/int64(nodes*homesPerNode), []string{"PETAL_ADMIN=" + c.nodeFile(i, "admin.sock")}
		for range homesPerNode {
			name := fmt.Sprint("disk", len(c.sessions))
			if _, err := c.run(ctx, fmt.Sprintf("%s disk create %s --size %dB --home n%d --open", binary, name, c.diskBytes, i+1)); err != nil {
				return err
			}
			c.sessions = append(c.sessions, strings.Replace(url, ":demo/", ":"+name+"/", 1))
		}
	}
	c.completed = make([]atomic.Uint64, len(c.sessions))
	part := c.size / int64(len(c.sessions))
	brief := []load.Job{{ReadPercent: 100}} // a run needs a job
	if err := c.load(ctx, func(session int) load.Config {
		return load.Config{Jobs: brief, Time: 1, Fill: true, Offset: int64(session) * part % c.diskBytes, Size: part}
	}); err != nil {
		return err
	}
	return c.load(ctx, func(int) load.Config {
		return load.Config{Jobs: brief, Time: 1, Prime: true, Size: c.diskBytes / cachedPart}
	})
}

// load runs a load in all sessions at once. It returns when all have ended, and ends the others if one fails.
func (c *scaleCluster) load(ctx context.Context, config func(session int) load.Config) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var running sync.WaitGroup
	errs := make([]error, len(c.sessions))
	for i, url := range c.sessions {
		conf := config(i)
		conf.URLs, conf.Overwrite, conf.Completed = []string{url}, true, &c.completed[i]
		running.Go(func() {
			r, err := load.Run(ctx, conf)
			if len(r.Disks) > 0 && r.Disks[0].ErrorCount > 0 {
				errs[i] = fmt.Errorf("%s: %d I/O errors, the first: %s", url, r.Disks[0].ErrorCount, r.Disks[0].Errors[0].Error)
			}
			if err != nil {
				cancel(err)
			}
		})
	}
	running.Wait()
	return cmp.Or(cmp.Or(errs...), context.Cause(ctx))
}

// hold moves each node into its control groups.
func (r *scaleRig) hold() error {
	for i := range r.clusters {
		c := &r.clusters[i]
		for node := range c.pids {
			for _, g := range []hierarchy{r.cpu, r.drives} {
				release, err := g.hold(c.nodeFile(node, "pid"), c.groupName(node), nil)
				if err != nil {
					return err
				}
				c.after = append(c.after, release)
			}
		}
	}
	return nil
}

// limit sets the CPU budget and the drive's speed of every node.
func (r *scaleRig) limit(cores float64, drive driveSpeed) error {
	for _, c := range r.clusters {
		for node := range c.pids {
			name := c.groupName(node)
			if err := cmp.Or(r.cpu.set(name, r.cpu.budget(cores)), r.drives.set(name, r.drives.throttle(r.device, drive))); err != nil {
				return err
			}
		}
	}
	return nil
}

// errMeasured ends the load of a job.
var errMeasured = errors.New("the job has been measured")

// measure runs a job on both clusters. It returns a sample from the start of the first round, and one from the end of
// each round.
func (r *scaleRig) measure(ctx context.Context, o *options, j scaleJob) ([]scaleSample, error) {
	if err := r.limit(r.budget, j.drive); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var running sync.WaitGroup
	var errs [2]error
	for i := range r.clusters {
		c := &r.clusters[i]
		c.completed = make([]atomic.Uint64, len(c.sessions))
		conf := load.Config{Jobs: []load.Job{j.Job}, Time: 24 * time.Hour}
		conf.Jobs[0].Depth /= len(c.sessions) / len(c.pids)
		if j.cached {
			conf.Size = c.diskBytes / cachedPart
		}
		running.Go(func() {
			errs[i] = c.load(ctx, func(int) load.Config { return conf })
			cancel(errs[i])
		})
	}
	samples, err := r.rounds(ctx, o, j)
	// Without limits, the commands in flight complete before the load generator gives up on them.
	err = cmp.Or(err, r.limit(float64(runtime.NumCPU()), fastDrive))
	cancel(errMeasured)
	running.Wait()
	for _, loadErr := range errs {
		if loadErr != errMeasured {
			err = cmp.Or(err, loadErr)
		}
	}
	return samples, err
}

// rounds waits until every session has completed a command and the warm-up is over, and then takes the samples.
func (r *scaleRig) rounds(ctx context.Context, o *options, j scaleJob) (samples []scaleSample, err error) {
	sleep := func(d time.Duration) {
		select {
		case <-ctx.Done():
		case <-time.After(d):
		}
	}
	for _, c := range r.clusters {
		for i := range c.completed {
			for c.completed[i].Load() == 0 && ctx.Err() == nil {
				sleep(10 * time.Millisecond)
			}
		}
	}
	if sleep(warmup); j.ReadPercent < 100 {
		sleep(destageWarmup - warmup)
	}
	for ctx.Err() == nil {
		s, err := r.sample()
		if samples = append(samples, s); err != nil || len(samples) > o.rounds {
			return samples, err
		}
		sleep(o.time / time.Duration(o.rounds))
	}
	return nil, context.Cause(ctx)
}
