package integration

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/placement"
	"petal/target/initiator"
	"petal/tools/testenv"
)

var growthRounds = flag.Int("rounds", 8, "TestNothingGrows: the least number of rounds between the two measurements")

const (
	cyclesInRound  = 250
	cyclesInWarmUp = 50 // for each of its rounds
	cyclesInOutage = 20 // of either
	demoSize       = 4 << 20
	baseSize       = 1 << 20
	backupKeep     = time.Minute // the shortest that a plan accepts
)

// churn is one run of TestNothingGrows.
type churn struct {
	*demo
	vault                    *vault
	cycles, outages, backups int
	lastBackup               time.Time
}

// TestNothingGrows creates, uses and deletes thousands of things with ever new names, while backups run and nodes fail. The node n1
// is cut off from the others at times, but never restarted. What it holds afterwards is compared with what it held after the first
// rounds, which fill the tables that have a limit. docs/planning.md states these limits.
func TestNothingGrows(t *testing.T) {
	testenv.Soak(t)
	until := testenv.Search(t, 20)
	t.Setenv("GODEBUG", fmt.Sprint("memprofilerate=", heapSampling))
	c := &churn{demo: startDemo(t, t.TempDir(), "--nodes", "3", "--size", fmt.Sprint(demoSize), "--scale", "2"), vault: newVault(t, nil)}
	c.awaitVoters(3)
	lasting := c.pid()
	c.well("disk", "create", "base", "--open", "--size", fmt.Sprint(baseSize))
	c.fill("demo", demoSize)
	c.fill("base", baseSize)
	c.well(c.vault.add("store")...)
	c.well("backup", "set", "demo,base", "--to", "store", "--every", "366d")
	c.awaitPlan(1, "store", "the first backup", backedUp)
	stored := c.storedBackups()

	c.touchAllBuckets()
	c.inParallel(2*labelLimit, func(i int) error { return c.visit(1, "base", fmt.Sprint("early", i), i%2 == 0) })
	for range len(outages) {
		c.round(cyclesInWarmUp)
	}
	c.backUpBoth(true) // the snapshots of the last backup then hold nothing of their own, as at the end
	state, before := c.state(), c.measure("before")
	for round := 0; round < *growthRounds || time.Now().Before(until); round++ {
		c.round(cyclesInRound)
	}
	c.expireBackups()
	t.Logf("%d cycles, %d backups of two disks, and %d failovers", c.cycles, c.backups, c.outages)
	c.compare(before, func() []holding { return c.measure("after") })
	c.compare(stored, c.storedBackups)
	c.compare(state, c.state)
	if c.pid() != lasting {
		t.Error("n1 has been restarted")
	}
}

// fill writes a whole disk, so that later writes do not change its space.
func (c *churn) fill(name string, size int) {
	disk, data := c.diskNamed(1, name), bytes.Repeat([]byte{1}, 1<<20)
	defer disk.Session.Logout(c.t.Context())
	for at := 0; at < size; at += len(data) {
		retryTimeouts(c.t, func() error { return disk.Write(c.t.Context(), uint64(at/512), data) })
	}
}

// touchAllBuckets makes the nodes allocate what they keep for each link and bucket of the lasting placement. Otherwise new disks would
// do that little by little.
func (c *churn) touchAllBuckets() {
	c.well("disk", "create", "wide", "--open", "--size", fmt.Sprint(placement.Buckets*placement.ChunkSize))
	disk := c.diskNamed(1, "wide")
	c.inParallel(placement.Buckets, func(i int) error {
		return c.insist(func() error { return disk.Write(c.t.Context(), uint64(i)*placement.ChunkSize/512, blockOf("wide")) })
	})
	disk.Session.Logout(c.t.Context())
	c.well("disk", "delete", "wide", "--force", "--permanently")
}

// The rounds take turns with these failures.
var outages = []struct {
	node, other int
	begin, end  func(*demo, int)
}{{2, 1, killed, started}, {1, 2, cut, healed}, {3, 1, killed, started}}

// round runs cycles beside backups, and then further ones while a node has failed under a verified load.
func (c *churn) round(cycles int) {
	began := time.Now()
	ctx, stop := context.WithCancel(c.t.Context())
	var backups sync.WaitGroup
	defer backups.Wait()
	defer stop()
	backups.Go(func() {
		for ctx.Err() == nil && !c.t.Failed() {
			c.backUpBoth(c.backups%3 == 0)
		}
	})
	c.run(cycles-cyclesInOutage, func(i int) error { return c.cycle(1, i, newDisks[i%len(newDisks)]) })
	stop()
	backups.Wait()

	x := outages[c.outages%len(outages)]
	c.outages++
	load := c.loadOn(x.node, x.other, "--size", fmt.Sprint(demoSize), lightLoad)
	x.begin(c.demo, x.node)
	c.awaitHealth(x.other, "the others take over", func(h api.Health) bool { return h.State == api.DiskDegraded && h.Served == 100 })
	c.run(cyclesInOutage, func(i int) error { return c.cycle(x.other, i, newDisks[i%2]) })
	x.end(c.demo, x.node)
	load.flows()
	load.finish()
	c.awaitHealthyAt(x.other)
	awaitLogin(c.t, c.urlAt(x.node))
	c.t.Logf("round %d took %v", c.outages, time.Since(began).Round(time.Second))
}

// run calls cycle with n numbers that it has never used.
func (c *churn) run(n int, cycle func(i int) error) {
	c.inParallel(n, func(i int) error { return cycle(c.cycles + i) })
	c.cycles += n
}

// The cycles take turns with these disks. The first two can be created while a node is down. The schemes and homes have no other
// disk, so their placements come and go too.
var newDisks = []api.NewDisk{
	{From: "base"}, {Size: baseSize}, {From: "base"}, {Size: baseSize, Scheme: "stripe"}, {From: "base"}, {Size: baseSize, Home: "n1"},
	{From: "base"}, {From: "base"}, {Size: baseSize, Scheme: "parity:2+1"}, {From: "base"}, {From: "base"},
}

// cycle takes a snapshot, makes a disk for a new host, uses both through a node, and deletes everything again.
func (c *churn) cycle(node, i int, disk api.NewDisk) error {
	ctx, admin, name := c.t.Context(), c.clientOf(node), fmt.Sprint("c", i)
	if disk.Name, disk.Initiators = name, []string{hostName(name)}; disk.From != "" {
		disk.From += "@" + name
	}
	abrupt := i%4 == 0 // the host does not log out, so its disk is deleted by force
	snapshot := func(of string) error {
		return snapshotPatiently(ctx, admin, api.NewSnapshots{Disks: []string{of}, Name: name})
	}
	for n, step := range []func() error{
		func() error { return c.visit(node, "base", name, false) },
		func() error { return snapshot("base") },
		func() error { _, err := admin.CreateDisk(ctx, disk); return err },
		func() error { return c.visit(node, name, name, abrupt) },
		func() error { return snapshot(name) },
		func() error { return c.knock(node, name) },
		func() error { _, err := admin.CreateAccess(ctx, api.NewAccess{Name: name, Role: "viewer"}); return err },
		func() error { return admin.RemoveAccess(ctx, name) },
		func() error { return admin.DeleteSnapshot(ctx, "base", name) },
		func() error {
			return admin.DeleteDisk(ctx, name, api.DeleteDisk{Snapshots: true, Force: abrupt, Permanently: true})
		},
	} {
		if err := c.insist(step); err != nil {
			return fmt.Errorf("step %d for %s: %w", n, name, err)
		}
	}
	return nil
}

// insist repeats a step that fails, because a node may be too slow or lose its lease at any time on a busy machine.
func (c *churn) insist(step func() error) error {
	err := step()
	for began := time.Now(); err != nil && time.Since(began) < healLimit && !c.t.Failed(); backOff(began) {
		unknown := api.IsKind(err, api.Unavailable)
		if err = step(); unknown && (api.IsKind(err, api.Exists) || api.IsKind(err, api.NotFound)) {
			return nil // the earlier attempt has taken effect
		}
	}
	return err
}

// dial logs in with a new ISID.
func (c *churn) dial(node int, disk, host string) (*initiator.Session, error) {
	return initiator.Dial(c.t.Context(), initiator.URL{Host: c.portal(node), Target: "iqn.2026-11.petal:" + disk}, initiator.Options{Name: hostName(host)})
}

// visit logs in, writes and reads a block, and logs out. If abrupt is true, it closes the connection instead.
func (c *churn) visit(node int, name, host string, abrupt bool) error {
	return c.insist(func() error {
		ctx := c.t.Context()
		s, err := c.dial(node, name, host)
		if err != nil {
			return err
		}
		defer s.Close()
		disk, err := initiator.OpenDisk(ctx, s)
		if err != nil {
			return err
		}
		block := blockOf(host)
		if err = cmp.Or(disk.Write(ctx, 0, block), disk.Read(ctx, 0, block)); err != nil || abrupt {
			return err
		}
		return s.Logout(ctx)
	})
}

// knock makes the connections that get no disk: a stranger's, one to a target that does not exist, a discovery, and a silent one.
func (c *churn) knock(node int, name string) error {
	for _, disk := range []string{name, name + "-absent"} {
		s, err := c.dial(node, disk, "stranger-"+name)
		if err == nil {
			s.Close()
			c.t.Errorf("a stranger has logged in to %s", disk)
		} else if _, refused := errors.AsType[*initiator.LoginError](err); !refused {
			return err
		}
	}
	if _, err := initiator.Discover(c.t.Context(), c.portal(node), initiator.Options{Name: hostName("seeker-" + name)}); err != nil {
		return err
	}
	silent, err := initiator.Connect(c.t.Context(), c.portal(node))
	if err == nil {
		silent.Close()
	}
	return err
}

// backUpBoth backs up the two lasting disks. It may run on any goroutine.
func (c *churn) backUpBoth(full bool) {
	var made api.Snapshot
	err := c.insist(func() (err error) {
		made, err = c.client().BackUpNow(c.t.Context(), "base", api.BackupNow{Full: full})
		return err
	})
	err = cmp.Or(err, c.insist(func() error {
		plans, err := c.client().BackupPlans(c.t.Context())
		if !slices.ContainsFunc(plans, func(x api.BackupPlan) bool { return x.Snapshot == made.Name }) {
			return fmt.Errorf("the plans are %+v, %v", plans, err)
		}
		return nil
	}))
	if err != nil {
		c.t.Errorf("backup %d: %v", c.backups, err)
	}
	c.backups, c.lastBackup = c.backups+1, time.Now()
}

// expireBackups waits until all backups have expired, begins a new chain, and lets the cluster delete them. The short retention needs
// an interval that is as short. If one of these begins meanwhile, the plan adds a backup, so all is repeated.
func (c *churn) expireBackups() {
	for range 10 {
		eventually(c.t, healLimit, "the retention time passes", func() bool { return time.Since(c.lastBackup) > backupKeep })
		began := time.Now()
		c.backUpBoth(true)
		c.well("backup", "set", "demo,base", "--to", "store", "--every", "1m", "--keep", "1m", "--delete-now")
		eventually(c.t, healLimit, "the expired backups are deleted", func() bool {
			backups, _ := filepath.Glob(filepath.Join(c.vault.store[0], "data", "*", "*", "*"))
			return len(backups) == 2 || time.Since(began) > backupKeep
		})
		c.well("backup", "set", "demo,base", "--to", "store", "--every", "366d", "--keep", "366d")
		if c.lastBackup = time.Now(); c.lastBackup.Truncate(backupKeep).Equal(began.Truncate(backupKeep)) {
			return
		}
	}
	c.t.Fatal("the expired backups are never deleted within an interval")
}
