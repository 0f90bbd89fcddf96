// Command benchtab implements `make bench`. It starts petal and other iSCSI targets on loopback ports, with
// their data on the same file system. It runs the standard jobs alternately on petal and on one other target,
// and prints a table.
//
//	pair                     where an acknowledged write is
//	petal  / tgtd            on stable storage (WCE=0)
//	petal  / tgtd            in a volatile cache (WCE=1)
//	petal  / gotgt           in a volatile cache (gotgt has no other mode)
//	petal  / petal-through   in a volatile cache; on stable storage
//
// With --nodes N, the first of each pair is a cluster of N nodes with a mirrored disk, accessed through one
// node:
//
//	cluster        / petal   the cost of the second copy and the network
//	cluster-plain  / petal   the same without TLS between the nodes
//	cluster-home   / cluster the disk has a home, which is the node that the host uses
//	cluster        / tgtd
//	cluster        / ceph    an RBD image with two copies on four OSDs, behind tgtd; skipped if Ceph is not installed
//	cluster-dead   / cluster one node is dead, and sessions are spread evenly over the others. Every node is limited
//	                         to --cpu, because otherwise the survivors would inherit the dead node's CPU time.
//	eight nodes    / four    every node has a session, a CPU budget and a drive of fixed speed (scale.go)
//
// With --before BINARY, the only peer is an identical setup that runs BINARY, an earlier build of petal.
//
// The standard jobs read from memory. The first pair is therefore repeated with two more workloads (workload.go):
// reads that miss all caches, and writes that last for minutes.
//
// These rules keep the comparison fair:
//
//   - The whole region is written once before measuring, so no job measures first allocation.
//   - CPU time includes the kernel's threads, which do the write-back for a target that uses the page cache.
//   - Jobs alternate between the targets in rounds, and the order changes. A ratio is the median of the
//     rounds' ratios.
//   - WCE is read from the disks. If strace is installed, it verifies that tgtd calls fdatasync for each
//     write while WCE is 0.
//   - tgtd gets the same large burst lengths as petal, unless --stock-tgtd is set.
//   - Ceph runs without the RBD cache, so acknowledged writes are durable. Its debug logs are off, its OSD
//     files are fully written in advance, and its CPU time includes the monitor, the OSDs and tgtd.
//
// Below each table, the results are compared with petal's goals (judge.go). The load generator runs on the
// same machine and competes equally with both targets for the cores.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"petal/target/initiator/load"
)

type options struct {
	petal, gotgt string
	before       string
	dir          string
	time         time.Duration
	sustain      time.Duration
	rounds       int
	size         int64
	port         int
	quick        bool
	json         bool
	stock        bool
	subject      string
	only         string
	jobs         string
	keep         bool
	nodes        int
	cpu          float64
}

func parse(args []string) (*options, error) {
	o := &options{}
	f := flag.NewFlagSet("benchtab", flag.ContinueOnError)
	f.StringVar(&o.petal, "petal", "bin/petal", "the petal binary")
	f.StringVar(&o.before, "before", "", "an earlier petal binary, to compare with instead of the other targets")
	f.StringVar(&o.gotgt, "gotgt", "", "a gotgt binary (default: built from target/peers/gotgt)")
	f.StringVar(&o.dir, "dir", ".cache/bench", "where the servers' data go; must be on the file system to be measured")
	f.DurationVar(&o.time, "time", 10*time.Second, "time measured for each job on each server, all rounds together")
	f.DurationVar(&o.sustain, "sustain", 3*time.Minute, "time of the sustained writes on each server")
	f.IntVar(&o.rounds, "rounds", 5, "rounds")
	f.Int64Var(&o.size, "size", 1<<30, "bytes of the region, a multiple of 1 MiB")
	f.IntVar(&o.port, "port", 13260, "first of three TCP ports on 127.0.0.1")
	f.IntVar(&o.nodes, "nodes", 1, "measure a cluster of this many nodes instead of a single node")
	f.Float64Var(&o.cpu, "cpu", 0.125, "cores that each node may use in the pairs with a dead node and with eight nodes")
	f.BoolVar(&o.quick, "quick", false, "a short run: 256 MiB, 2 rounds, 2 s per job, 10 s of sustained writes")
	f.BoolVar(&o.json, "json", false, "print JSON in place of the tables")
	f.BoolVar(&o.stock, "stock-tgtd", false, "leave tgtd's negotiation defaults")
	f.StringVar(&o.subject, "subject", "petal", "the target that is compared with the others: petal, tgtd or gotgt")
	f.StringVar(&o.only, "only", "", "run only the pairs whose name contains this")
	f.StringVar(&o.jobs, "jobs", "", "run only the jobs whose name contains this")
	f.BoolVar(&o.keep, "keep", false, "leave the servers' data and logs in place")
	if err := f.Parse(args); err != nil {
		return nil, err
	}
	if f.NArg() > 0 {
		return nil, fmt.Errorf("unexpected argument %q", f.Arg(0))
	}
	if o.quick {
		o.time, o.sustain, o.rounds, o.size = 2*time.Second, 10*time.Second, 2, 256<<20
	}
	if o.nodes < 1 || o.nodes > 16 || o.nodes == 2 || o.nodes == 3 || o.cpu <= 0 {
		return nil, fmt.Errorf("--nodes must be 1 or 4 to 16, and --cpu positive")
	}
	if o.time <= 0 || o.sustain <= 0 || o.rounds < 1 || o.size < 1<<20 || o.size%(1<<20) != 0 {
		return nil, fmt.Errorf("--time, --sustain, --rounds and --size must be positive, and --size a multiple of 1 MiB")
	}
	return o, nil
}

// pair is one comparison.
type pair struct {
	Name      string       `json:"name"`
	Workload  workload     `json:"workload,omitempty"`
	WriteBack bool         `json:"write_back"`
	Subject   string       `json:"subject"`
	Peer      string       `json:"peer"`
	Held      bool         `json:"held,omitempty"` // each node on both sides has a CPU budget
	Notes     []string     `json:"notes,omitempty"`
	Left      string       `json:"left_out,omitempty"` // why it was not run
	Verdicts  []string     `json:"verdicts,omitempty"`
	Result    *load.Result `json:"result,omitempty"`
	Scaling   []scaling    `json:"scaling,omitempty"` // the result of eight nodes beside four, in place of Result
}

// newPair returns a pair in write-through mode.
func newPair(w workload, subject, peer string) *pair {
	return &pair{Name: cmp.Or(string(w), "write-through") + ": " + subject + " / " + peer, Workload: w, Subject: subject, Peer: peer}
}

// caches reports whether the subject (0) or the peer (1) runs with write-back.
func (p *pair) caches(side int) bool {
	return p.WriteBack && (side == 0 || !strings.HasSuffix(p.Peer, through))
}

func pairs(o *options) []*pair {
	all := []*pair{
		newPair(standard, o.subject, "tgtd"),
		{Name: "write-back: " + o.subject + " / tgtd", Subject: o.subject, Peer: "tgtd", WriteBack: true},
		{Name: "write-back: " + o.subject + " / gotgt", Subject: o.subject, Peer: "gotgt", WriteBack: true},
		{Name: "write-back: " + o.subject + " / " + o.subject + through, Subject: o.subject, Peer: o.subject + through, WriteBack: true},
	}
	if o.nodes > 1 {
		all = []*pair{
			newPair(standard, "cluster", "petal"),
			newPair(standard, "cluster-plain", "petal"),
			newPair(standard, "cluster-home", "cluster"),
			newPair(standard, "cluster", "tgtd"),
			newPair(standard, "cluster", "ceph"),
			{Name: "write-through: cluster-dead / cluster", Subject: "cluster-dead", Peer: "cluster", Held: true},
		}
	}
	if o.before != "" {
		subject := all[0].Subject
		all = []*pair{newPair(standard, subject, subject+earlier)}
	}
	first := all[0]
	if o.before != "" && o.nodes > 1 {
		all = append(all, newPair(standard, "cluster-home", "cluster-home"+earlier))
	}
	all = append(all, newPair(fromDrive, first.Subject, first.Peer), newPair(sustained, first.Subject, first.Peer))
	if o.before == "" && o.nodes > 1 {
		all = append(all, newPair(fromDrive, "cluster-home", "petal"), newPair(oneDisk, "eight nodes", "four"), newPair(manyHomes, "eight nodes", "four"))
	}
	return slices.DeleteFunc(all, func(p *pair) bool {
		return !strings.Contains(p.Name, o.only) || p.Peer == p.Subject || p.Peer == "gotgt"+through || !p.hasJobs(o)
	})
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "benchtab:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	if o.dir, err = filepath.Abs(o.dir); err != nil {
		return err
	}
	if err := os.MkdirAll(o.dir, 0o700); err != nil {
		return err
	}
	m := machine(o.dir)
	list := pairs(o)
	if len(list) == 0 {
		return fmt.Errorf("no pair has %q in its name and a job with %q in its name", o.only, o.jobs)
	}
	var failed error
	for i, p := range list {
		if err := p.run(ctx, o); err != nil {
			if ctx.Err() != nil { // the finished pairs are still printed
				list, failed = list[:i], err
				break
			}
			// Continue with the other pairs; the exit code reports the failure.
			p.Left = err.Error()
			fmt.Fprintf(os.Stderr, "%s: %v\n", p.Name, err)
			if failed == nil && fails(err, len(list)) {
				failed = fmt.Errorf("%s was not measured: %w", p.Name, err)
			}
		}
	}
	if o.json {
		e := json.NewEncoder(os.Stdout)
		e.SetIndent("", "  ")
		err = e.Encode(struct {
			Machine []string `json:"machine"`
			Pairs   []*pair  `json:"pairs"`
		}{m, list})
	} else {
		err = writeTables(os.Stdout, m, list)
	}
	return errors.Join(err, failed)
}

// fails reports whether err, the error of one pair, makes the whole run fail. pairs is the number of pairs in
// the run. A peer that is not installed fails the run only if there is no other pair.
func fails(err error, pairs int) bool {
	return pairs == 1 || !errors.Is(err, errNotInstalled)
}

// run starts the two servers, loads them, and stops them.
func (p *pair) run(ctx context.Context, o *options) error {
	if p.Peer == "ceph" {
		if err := cephInstalled(); err != nil {
			return err
		}
	}
	dir, err := os.MkdirTemp(o.dir, "pair-")
	if err != nil {
		return err
	}
	if !o.keep {
		defer os.RemoveAll(dir)
	}
	if p.Workload.scales() {
		return p.runScaling(ctx, o, dir)
	}
	c := p.config(o)
	p.Notes = append(p.Notes, p.describe(c))
	for i, name := range []string{p.Subject, p.Peer} {
		s, err := start(ctx, name, &setting{
			options: o, dir: filepath.Join(dir, name), port: o.port + i, size: c.Size,
			writeBack: p.caches(i), held: p.Held, uncached: p.Workload == fromDrive,
		})
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		defer s.stop()
		c.URLs, c.PIDs = append(c.URLs, s.url), append(c.PIDs, s.pid)
		if p.Held {
			c.Portals = append(c.Portals, s.portals)
		}
		p.Notes = append(p.Notes, s.notes...)
	}
	r, err := load.Run(ctx, c)
	if err != nil {
		return err
	}
	p.Result = &r
	p.Verdicts = p.verdicts(o.nodes)
	for i, d := range r.Disks {
		if d.WriteCache != p.caches(i) {
			return fmt.Errorf("%s reports WCE=%t, want %t", d.URL, d.WriteCache, p.caches(i))
		}
		if d.ErrorCount > 0 {
			return fmt.Errorf("%s: %d I/O errors, the first: %s", d.URL, d.ErrorCount, d.Errors[0].Error)
		}
	}
	return nil
}
