package integration

import (
	"bytes"
	byteorder "encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/target/iscsi"
	"petal/tools/testenv"
)

// TestPostgres lets PostgreSQL judge a cluster that is upgraded from the last release, and then meets each of judgeEvents under
// pgbench's load. After a power failure, the disks, the clones of a snapshot and a restored backup must each hold a sound database
// with all its commits. In make soak, such rounds are repeated with the events in random order.
func TestPostgres(t *testing.T) {
	testenv.Long(t)
	layouts := []struct {
		name    string
		options [2][]string // of the two disks
	}{
		{"mirror", [2][]string{{"--scheme", "mirror"}, {"--scheme", "mirror"}}},
		{"home", [2][]string{{"--home", "n1"}, {"--home", "n3"}}}, // their partners are n2 and n4
		{"parity", [2][]string{{"--scheme", "parity:2+1"}, {"--scheme", "parity:2+1"}}},
	}
	seed, end := *soakSeed, testenv.Search(t, 60)
	if seed == 0 && testenv.Soaking() {
		seed = uint64(time.Now().UnixNano())
	}
	t.Logf("seed %d", seed)
	for i, layout := range layouts {
		t.Run(layout.name, func(t *testing.T) {
			if i > 0 {
				testenv.Soak(t)
			}
			until := time.Now().Add(time.Until(end) / time.Duration(len(layouts)-i))
			j := newJudge(t, layout.options, seed+uint64(i))
			j.resume()
			j.during("the upgrade", func(*judge, int) { j.upgrade() })
			events, rng := slices.Clone(judgeEvents), rand.New(rand.NewPCG(seed, uint64(i)))
			for j.round(events); time.Now().Before(until) && !t.Failed(); j.round(events) {
				rng.Shuffle(len(events), func(a, b int) { events[a], events[b] = events[b], events[a] })
				j.attach("")
				j.g.must(t, "mounts && start")
				j.resume()
			}
		})
	}
}

// A judgeEvent happens to a node while the database is in use. It waits until the cluster shows its effect, and then for commits.
type judgeEvent struct {
	name   string // NODE stands for the node
	happen func(j *judge, node int)
}

var judgeEvents = []judgeEvent{
	{"NODE dies, and a snapshot and a backup are made", (*judge).nodeDies},
	{"NODE flaps", (*judge).nodeFlaps},
	{"the drive of NODE hangs", (*judge).driveHangs},
	{"NODE is slow", (*judge).nodeSlows},
	{"the drive of NODE fails for seconds", (*judge).driveFails},
	{"all nodes die", (*judge).allDie},
	{"the drive of NODE fails for good", (*judge).driveDies},
}

// eventCommits is the number of commits that must be acknowledged during each fault, and again after it.
const eventCommits = 100

// judge is the run of TestPostgres for one layout.
type judge struct {
	*database
	vault  *vault
	turn   uint64 // selects the node of the next event
	backup string // the snapshot that nodeDies has backed up
	// The commits that were acknowledged before nodeDies began its snapshot and its backup.
	beforeSnapshot, beforeBackup []int64
}

// newJudge starts a cluster of the last release, with a database, a schedule of snapshots and a full backup. The seed selects
// which disk has which file system, and the node of the first event.
func newJudge(t *testing.T, options [2][]string, seed uint64) *judge {
	needGuests(t)
	testenv.Need(t, testenv.Strace)
	vault := newVault(t, nil) // its directory must outlive the cluster
	d := startDemoOf(t, testenv.Need(t, testenv.Petal04), t.TempDir(), "--nodes", "4", "--size", "1MiB", "--unsupervised")
	d.dropDemoDisk()
	for i, name := range databaseDisks {
		d.well(append([]string{"disk", "create", name, "--open", "--size", "512MiB"}, options[i]...)...)
	}
	systems := [][2]string{{"ext4", "xfs"}, {"xfs", "ext4"}}[seed%2]
	t.Logf("the data is on %s, and the WAL on %s", systems[0], systems[1])
	portals := []string{d.portal(1), d.portal(2), d.portal(3), d.portal(4)}
	j := &judge{database: newDatabase(t, d, portals, systems), vault: vault, turn: seed}
	d.well("snapshot", "schedule", "set", "often", "data,wal", "--every", "1m", "--keep-last", "1")
	d.well(j.vault.add("vault")...)
	d.well("backup", "set", "data,wal", "--to", "vault", "--every", "1m")
	d.awaitPlan(1, "vault", "the first backup", backedUp)
	return j
}

// resume starts the load.
func (j *judge) resume() {
	j.g.must(j.t, "chores >>/tmp/log 2>&1 &")
	j.startClients("--client", "4", "--rate", fmt.Sprint(commitRate), "--time", "1000000")
	j.awaitCommits(eventCommits)
}

// round lets the events happen and a snapshot expire, cuts the power of all machines, and examines the database and its copies.
func (j *judge) round(events []judgeEvent) {
	t, d := j.t, j.d
	scheduled := func() (names []string) {
		for _, s := range good(d.client().Snapshots(t.Context(), ""))(t) {
			if s.Labels["schedule"] != "" {
				names = append(names, s.Name)
			}
		}
		return names
	}
	var oldest []string
	eventually(t, healLimit, "the schedule has made a snapshot", func() bool { oldest = scheduled(); return len(oldest) > 0 })
	if good(d.client().Disk(t.Context(), "data"))(t).Parity != nil {
		j.during("the disks are sealed", func(*judge, int) { j.seal() })
	}
	for _, e := range events {
		j.during(e.name, e.happen)
	}
	j.during("a snapshot has expired", func(*judge, int) {
		eventually(t, healLimit, "snapshot "+oldest[0]+" expires", func() bool { return !slices.Contains(scheduled(), oldest[0]) })
	})

	j.crash(1, 2, 3, 4) // that also empties the caches of the nodes
	j.awaitWell()
	for _, name := range databaseDisks {
		d.well("snapshot", "clone", name+"@kept", "clone-"+name, "--open")
		j.restore(name)
		d.well("target", "create", "iqn.2026-11.petal:restored-"+name)
		d.well("target", "map", "iqn.2026-11.petal:restored-"+name, "restored-"+name, "--open")
	}
	all := j.commits()
	last := all[len(all)-1:]
	for _, x := range []struct {
		prefix           string
		wanted, unwanted []int64
	}{{"clone-", j.beforeSnapshot, last}, {"restored-", j.beforeBackup, last}, {"", all, nil}} {
		began := time.Now()
		if findings := j.examine(x.prefix, x.wanted, x.unwanted); len(findings) > 0 {
			t.Fatalf("disks %sdata and %[1]swal: %s", x.prefix, strings.Join(findings, "\n"))
		}
		t.Logf("%3.0f s: disks %sdata and %[2]swal are sound, and have all %d commits", time.Since(began).Seconds(), x.prefix, len(x.wanted))
	}
	d.well("scrub", "now", "--wait")
	if s := good(d.client().Scrub(t.Context()))(t); s.Read == 0 || s.Mended+s.Lost+s.Differing+s.Unmended > 0 {
		t.Errorf("the scrub: %+v", s)
	}
	for _, name := range databaseDisks {
		for _, prefix := range []string{"clone-", "restored-"} {
			d.well("target", "delete", "iqn.2026-11.petal:"+prefix+name, "--force")
			d.well("disk", "delete", prefix+name, "--snapshots", "--permanently")
		}
		d.well("snapshot", "delete", name+"@kept")
	}
}

// restore restores the backup of a disk. It resumes, as the command advises, if an overloaded machine has made the node unavailable.
func (j *judge) restore(name string) {
	eventually(j.t, healLimit, "the backup of "+name+" is restored", func() bool {
		j.awaitWell()
		o := j.d.petal(j.vault.restore(name+"@"+j.backup, "restored-"+name)...)
		if o.status == 7 {
			j.t.Logf("the restore was interrupted:\n%s", o.stderr)
		} else if o.status != 0 {
			j.t.Fatalf("petal backup restore: %+v", o)
		}
		return o.status == 0
	})
}

// during lets an event happen to the next node. Afterwards the cluster must be well, and the host must have all its paths, commit, and
// have discarded blocks of both disks.
func (j *judge) during(name string, happen func(*judge, int)) {
	node, began, before := 1+int(j.turn%4), time.Now(), len(j.commits())
	j.turn++
	j.g.must(j.t, "discarded=($(discards 0) $(discards 1))")
	happen(j, node)
	j.awaitWell()
	j.awaitPaths()
	j.awaitCommits(eventCommits)
	j.g.must(j.t, `await eval '! complaints && (($(discards 0) > discarded[0] && $(discards 1) > discarded[1]))'`)
	j.t.Logf("%3.0f s, %4d commits: %s", time.Since(began).Seconds(), len(j.commits())-before, strings.Replace(name, "NODE", fmt.Sprint("n", node), 1))
}

func (j *judge) awaitWell() {
	j.t.Helper()
	for began := time.Now(); ; backOff(began) {
		o := j.d.petal("cluster", "wait", "--timeout", "30s") // the status of a node that has just paused may be out of date
		if o.status == 0 {
			return
		}
		if time.Since(began) > healLimit {
			j.t.Fatalf("the cluster is not well within %v:\n%s%s", healLimit, o.stderr, j.d.petal("cluster", "status").stdout)
		}
	}
}

// neighbour returns a node that an event does not affect.
func neighbour(node int) int { return node%4 + 1 }

// awaitMissed waits until a disk lacks the copies of a node, and the database commits without them.
func (j *judge) awaitMissed(node int) {
	j.t.Helper()
	name := fmt.Sprint("n", node)
	eventually(j.t, healLimit, "a disk is degraded because of "+name, func() bool {
		disks, _ := j.d.clientOf(neighbour(node)).Disks(j.t.Context())
		return slices.ContainsFunc(disks, func(x api.Disk) bool {
			return x.Health.State == "degraded" && strings.Contains(strings.Join(x.Health.Why, " "), name)
		})
	})
	j.awaitCommits(eventCommits)
}

func (j *judge) upgrade() {
	release := func() uint32 { return j.d.status().Cluster.Release }
	old := release()
	for node := 1; node <= 4; node++ {
		j.awaitWell()
		j.awaitPaths()
		stopped(j.d, node)
		j.awaitMissed(node)
		j.d.play("start", node)
	}
	eventually(j.t, healLimit, "the cluster has a newer release", func() bool { return release() > old })
}

func (j *judge) seal() {
	for _, name := range databaseDisks {
		j.d.well("disk", "seal", name)
		eventually(j.t, healLimit, name+" has sealed data", func() bool { return good(j.d.client().Disk(j.t.Context(), name))(j.t).Parity.Sealed > 0 })
	}
}

func (j *judge) nodeDies(node int) {
	j.d.play("kill", node)
	j.awaitMissed(node)
	j.beforeSnapshot = j.commits()
	j.d.want(neighbour(node), "", "snapshot", "create", "data,wal", "--name", "kept")
	j.awaitCommits(eventCommits)
	j.beforeBackup = j.commits()
	o := j.d.at(neighbour(node), "backup", "now", "data", "--json")
	var plan api.BackupPlan
	if err := json.Unmarshal([]byte(o.stdout), &plan); err != nil || o.status != 0 {
		j.t.Fatalf("petal backup now: %+v", o)
	}
	j.backup = plan.Snapshot
	j.d.play("start", node)
}

// nodeFlaps cuts a node off twice, and does not let it catch up in between.
func (j *judge) nodeFlaps(node int) {
	awaitDown := func(want bool) {
		eventually(j.t, healLimit, fmt.Sprintf("n%d is down: %t", node, want), func() bool {
			return (j.d.nodes(neighbour(node))[node-1].State == api.NodeDown) == want
		})
	}
	for range 2 {
		cut(j.d, node)
		awaitDown(true)
		j.awaitCommits(eventCommits)
		healed(j.d, node)
		awaitDown(false)
	}
}

// nodeSlows lets a node run for only a small part of the time, in pauses that are shorter than its lease.
func (j *judge) nodeSlows(node int) {
	pid := j.d.pidOf(node)
	heal := alternate(j.t, fmt.Sprint("kill -STOP ", pid), 1.2, fmt.Sprint("kill -CONT ", pid), 0.1)
	defer heal()
	eventually(j.t, healLimit, "the status says that the node keeps pausing", func() bool {
		st, _ := j.d.clientOf(neighbour(node)).Status(j.t.Context())
		return slices.ContainsFunc(st.Conditions, func(c api.Condition) bool {
			return c.Subject.Name == fmt.Sprint("n", node) && strings.Contains(c.Message, "keeps pausing")
		})
	})
	j.awaitCommits(eventCommits)
}

func (j *judge) allDie(int) {
	j.d.play("kill", 1, 2, 3, 4)
	j.g.must(j.t, "await paths 0")
	j.d.play("start", 1, 2, 3, 4)
}

func (j *judge) driveHangs(node int) {
	defer j.d.slowDown(node, time.Hour)()
	j.awaitMissed(node)
}

// breakDrive makes the reads and writes of a node's drive fail, until its brick has failed and the database commits without it.
func (j *judge) breakDrive(node int) (path string) {
	withoutAsyncIO(j.t) // for this node only
	j.restart(node)
	good(0, os.Unsetenv("PETAL_ASYNC_IO"))(j.t)
	j.awaitWell()
	j.awaitPaths()
	brick := func() api.Brick { return good(j.d.clientOf(node).Status(j.t.Context()))(j.t).Bricks[0] }
	path = brick().Path
	files := append(journalFiles(path), good(filepath.Glob(filepath.Join(path, "data", "*")))(j.t)...)
	defer inject(j.t, j.d.pidOf(node), writeCalls+",pread64,preadv,preadv2", "error=EIO", files...)()
	eventually(j.t, healLimit, "the brick has failed", func() bool { return brick().State == "failed" })
	j.awaitMissed(node)
	return path
}

func (j *judge) restart(node int) {
	stopped(j.d, node)
	j.d.play("start", node)
}

func (j *judge) driveFails(node int) {
	j.breakDrive(node)
	j.restart(node)
}

func (j *judge) driveDies(node int) {
	old := j.breakDrive(node)
	good(0, erase(old))(j.t)
	j.d.want(node, "", "brick", "replace", old, "--with", filepath.Join(filepath.Dir(old), fmt.Sprint("drive", j.runs)), "--force")
	j.awaitWell()
	j.restart(node) // driveHangs needs the asynchronous I/O that breakDrive has turned off
}

// TestPostgresFindsLostWrites checks the judge of TestPostgres. A relay between the host and petal acknowledges and drops the write of an
// index page, and then that of a commit's WAL. A wrong balance and a damaged page exercise the other checks.
func TestPostgresFindsLostWrites(t *testing.T) {
	testenv.Long(t)
	needGuests(t)
	d := startDemo(t, t.TempDir(), "--size", "1MiB")
	for _, name := range databaseDisks {
		d.well("disk", "create", name, "--open", "--size", "512MiB")
	}
	var lossy lossyPath
	portals := []string{relayWith(t, "127.0.0.1", d.portal(1), lossy.forward), relayWith(t, "127.0.0.1", d.portal(1), lossy.forward)}
	db := newDatabase(t, d, portals, [2]string{"ext4", "xfs"})
	commit := func(lost *lostWrite) {
		lossy.Store(lost)
		db.startClients("--transactions", "1")
		<-db.clients.ended
	}
	id := func() []byte { return byteorder.LittleEndian.AppendUint64(nil, uint64(db.nextID())) }
	commit(nil)
	good(db.query("UPDATE pgbench_tellers SET tbalance = tbalance + 1 WHERE tid = 1"))(t)
	good(db.query("CHECKPOINT"))(t)
	// The file is a catalog of template1, which only pg_checksums reads.
	db.g.must(t, "echo damage | dd of=$PGDATA/base/1/1259 bs=1 seek=4000 conv=notrunc,fsync")
	commit(&lostWrite{"data", append([]byte{16, 0}, id()...)}) // in an index, a key follows the length of its entry
	good(db.query("CHECKPOINT"))(t)
	commit(&lostWrite{"wal", id()})
	db.crash()
	lossy.Store(nil)
	all := db.commits()
	wantWords(t, strings.Join(db.examine("", all, all[:1]), "\n"), "pg_amcheck: ", "lacks matching index tuple",
		fmt.Sprintf("missing commits: 1 of 3, first %v", all[2:]), "pg_checksums: ", "balances: 1 are wrong", "later commits: ")
}

// lostWrite selects the writes to a disk that contain some bytes.
type lostWrite struct {
	disk string
	with []byte
}

// lossyPath drops the writes that its value selects.
type lossyPath struct{ atomic.Pointer[lostWrite] }

// forward passes an initiator's PDUs on. It replaces a selected write by TEST UNIT READY, which the target then acknowledges.
func (p *lossyPath) forward(to io.Writer, from io.Reader) {
	var w iscsi.Writer
	var disk string
	r := iscsi.NewReader(from, 1<<20)
	r.MaxData = iscsi.MaxDataSegmentField
	for {
		next, err := r.Next()
		if err != nil {
			return
		}
		h := *next
		data, err := r.Data()
		if err != nil {
			return
		}
		switch lost := p.Load(); {
		case h.Opcode() == iscsi.OpLoginRequest:
			pairs, _ := iscsi.ParseText(data)
			if target, ok := iscsi.Lookup(pairs, "TargetName"); ok {
				disk = strings.TrimPrefix(target, "iqn.2026-11.petal:")
			}
		case h.Opcode() == iscsi.OpSCSICommand && lost != nil && lost.disk == disk && bytes.Contains(data, lost.with):
			c := h.SCSICommand()
			clear(c.CDB())
			c.SetWrite(false)
			c.SetExpectedLength(0)
			data = nil
		}
		if w.AppendBytes(&h, data); w.Flush(to) != nil {
			return
		}
	}
}
