package integration

import (
	"bufio"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"petal/tools/testenv"
)

// database is PostgreSQL in a guest, with its data and its WAL on two multipath disks. Its clients run outside the guest.
type database struct {
	t       *testing.T
	d       *demo
	root    string    // of the guest, and of the clients
	portals []string  // one for each path
	systems [2]string // the file systems of the data and of the WAL
	g       *guest
	clients *pgbench // the latest run
	runs    int64

	mu           sync.Mutex
	acknowledged []int64 // the IDs of the commits that clients have seen succeed, in that order
}

// databaseDisks are the disks of the data and of the WAL. The names of their copies have a prefix.
var databaseDisks = [2]string{"data", "wal"}

const (
	postgresPrograms = "/usr/lib/postgresql/15/bin"
	commitRate       = 100 // per second
)

// postgresSettings make PostgreSQL depend on its disks. It has few buffers, writes rewritten tables without WAL, and deletes its WAL
// files, so that their blocks are discarded and reused.
const postgresSettings = `
listen_addresses = '*'
unix_socket_directories = '/tmp'
shared_buffers = 4MB
wal_level = minimal
max_wal_senders = 0
wal_recycle = off
max_wal_size = 32MB
autovacuum = off
jit = off
max_parallel_workers_per_gather = 0
log_checkpoints = off
`

// postgresShell defines the guest's functions. $disks has the two devices, and $systems their file systems.
const postgresShell = `
echo postgres:x:100:100::/tmp:/bin/bash >>/etc/passwd && mount -t tmpfs tmpfs /dev/shm && mkdir /run/data /run/wal && cd /tmp || return
export PATH=` + postgresPrograms + `:$PATH PGDATA=/run/data/pg PGHOST=/tmp PGUSER=postgres
pg() { setpriv --reuid 100 --regid 100 --clear-groups "$@"; }
mounts() { mount -t ${systems[0]} -o discard ${disks[0]} /run/data && mount -t ${systems[1]} -o discard ${disks[1]} /run/wal; }
unmounts() { umount /run/data /run/wal && echo 3 >/proc/sys/vm/drop_caches; }
start() { pg pg_ctl start --silent --timeout $await_seconds --log /tmp/log || { cat /tmp/log; return 1; }; }
stop() { pg pg_ctl stop --silent --timeout $await_seconds; }
make_ext4() { mkfs.ext4 -q -F $1; }
make_xfs() { mkfs.xfs -q -f $1; }
check_ext4() { e2fsck -fn $1; }
check_xfs() { xfs_repair -n $1; }
# discards N: the number of discards that disk N has completed
discards() { local device=$(readlink -f ${disks[$1]}) stat; read -a stat </sys/block/${device##*/}/stat && echo ${stat[11]}; }
# A checkpoint keeps the WAL from repairing a lost write, and an empty page cache makes PostgreSQL read the block again.
chores() {
	while psql -q -v ON_ERROR_STOP=1 -c 'VACUUM FULL pgbench_history' -c 'VACUUM pgbench_accounts, commits' -c CHECKPOINT &&
		fstrim /run/data && fstrim /run/wal && echo 1 >/proc/sys/vm/drop_caches; do
		read -rt 4 <>/run/never
	done
	echo "ERROR: the chores have ended"
}
complaints() { { cat /tmp/log; dmesg; } | grep -E 'WARNING: |ERROR: |PANIC: |EXT4-fs (error|warning)|XFS .*([Cc]orrupt|error)|error, dev dm-'; }
`

// newDatabase boots a guest, and creates the file systems and pgbench's tables on databaseDisks. It leaves PostgreSQL running.
func newDatabase(t *testing.T, d *demo, portals []string, systems [2]string) *database {
	db := &database{t: t, d: d, root: testenv.Need(t, testenv.PostgreSQL), portals: portals, systems: systems}
	db.boot()
	db.attach("")
	db.g.must(t, `make_${systems[0]} ${disks[0]} && make_${systems[1]} ${disks[1]} && mounts && chown postgres /run/data /run/wal &&
		pg initdb --data-checksums --waldir /run/wal/pg --wal-segsize 1 --auth trust --no-sync >/dev/null &&
		echo "`+postgresSettings+`" >>$PGDATA/postgresql.conf && echo host all all 10.77.0.0/16 trust >>$PGDATA/pg_hba.conf && sync && start &&
		pgbench --initialize --init-steps dtGvp --scale 2 --quiet && psql -c 'CREATE EXTENSION amcheck; CREATE TABLE commits (id bigint PRIMARY KEY)'`)
	return db
}

func (db *database) boot() {
	db.g = startGuest(db.t, db.root, 1)
	db.g.startMultipath(db.t)
	db.g.must(db.t, fmt.Sprintf("systems=(%s %s)\n%s", db.systems[0], db.systems[1], postgresShell))
}

// attach logs in to the two disks whose names have the prefix, and out of all others.
func (db *database) attach(prefix string) {
	db.g.must(db.t, `if [ -n "$disks" ]; then await multipath -F && logout && iscsiadm -m node -o delete; fi && disks=()`)
	for _, name := range databaseDisks {
		for _, portal := range db.portals {
			awaitLogin(db.t, "iscsi://"+portal+"/iqn.2026-11.petal:"+prefix+name+"/0")
			db.g.must(db.t, fmt.Sprintf("iscsiadm -m node -o new -T iqn.2026-11.petal:%s -p %s", prefix+name, portal))
		}
		db.g.must(db.t, "disks+=(/dev/mapper/3"+good(db.d.client().Disk(db.t.Context(), prefix+name))(db.t).WWID+")")
	}
	db.g.must(db.t, `setting 'node.conn[0].timeo.noop_out_interval' 2 && setting 'node.conn[0].timeo.noop_out_timeout' 2 &&
		iscsiadm -m node --login && await test -b ${disks[0]} -a -b ${disks[1]}`)
	db.awaitPaths()
}

func (db *database) awaitPaths() {
	db.g.must(db.t, fmt.Sprint("await paths ", len(databaseDisks)*len(db.portals)))
}

// client returns the command for a program of PostgreSQL that runs on this machine, and connects to the guest.
func (db *database) client(program string, args ...string) *exec.Cmd {
	cmd := command(db.t, postgresPrograms+"/"+program, args...)
	cmd.SysProcAttr.Chroot, cmd.Dir, cmd.Env = db.root, "/", []string{"PGHOST=" + db.g.address.String(), "PGUSER=postgres"}
	return cmd
}

// query returns the rows of a query, or its error.
func (db *database) query(sql string) (string, error) {
	out, err := db.client("psql", "--no-align", "--tuples-only", "--command", sql).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%w: %s", err, ends(string(out)))
	}
	return strings.TrimSpace(string(out)), err
}

// pgbench is a run of that program.
type pgbench struct {
	cmd   *exec.Cmd
	ended chan struct{}
	said  syncBuffer // all but its acknowledgements
}

// nextID returns the ID of the first commit of the next run's first client.
func (db *database) nextID() int64 { return (db.runs+1)*1e12 + 1 }

// startClients runs pgbench's own transaction, which in addition inserts a unique ID into the table commits. After the server has
// acknowledged the commit, the function debug prints that ID.
func (db *database) startClients(args ...string) {
	builtin := string(good(db.client("pgbench", "--show-script", "tpcb-like").CombinedOutput())(db.t))
	body, _, found := strings.Cut(builtin, "END;")
	if !found {
		db.t.Fatalf("pgbench's transaction has no end:\n%s", builtin)
	}
	args = append(args, "--no-vacuum", "--protocol", "prepared", "--scale", "2", "--file", "-", "--define", fmt.Sprint("next=", db.nextID()))
	p := &pgbench{cmd: db.client("pgbench", args...), ended: make(chan struct{})}
	p.cmd.Stdin = strings.NewReader(body + `\set id :next + :client_id * 1000000000
		INSERT INTO commits VALUES (:id);
		END;
		\set next debug(:id) - :id + :next + 1
`)
	lines := bufio.NewScanner(good(p.cmd.StderrPipe())(db.t))
	good(0, p.cmd.Start())(db.t)
	db.clients, db.runs = p, db.runs+1
	db.t.Cleanup(p.kill)
	go func() {
		defer close(p.ended)
		for lines.Scan() {
			_, number, _ := strings.Cut(lines.Text(), "): int ")
			if id, err := strconv.ParseInt(number, 10, 64); err == nil {
				db.mu.Lock()
				db.acknowledged = append(db.acknowledged, id)
				db.mu.Unlock()
			} else {
				fmt.Fprintln(&p.said, lines.Text())
			}
		}
		p.cmd.Wait()
	}()
}

func (p *pgbench) kill() {
	p.cmd.Process.Kill()
	<-p.ended
}

// commits returns the commits that have been acknowledged so far.
func (db *database) commits() []int64 {
	db.mu.Lock()
	defer db.mu.Unlock()
	return slices.Clip(db.acknowledged)
}

// awaitCommits waits for n further commits. It fails the test if a client has seen an error.
func (db *database) awaitCommits(n int) {
	db.t.Helper()
	n += len(db.commits())
	eventually(db.t, healLimit, "commits are acknowledged", func() bool {
		if said := db.clients.said.String(); said != "" {
			_, log := db.g.run(db.t, "tail -20 /tmp/log")
			db.t.Fatalf("pgbench: %s\n%s", said, log)
		}
		return len(db.commits()) >= n
	})
}

// crash kills the guest without a shutdown, together with the given nodes, and starts them all again. Neither PostgreSQL nor the
// kernel may have reported an error before.
func (db *database) crash(nodes ...int) {
	if _, said := db.g.run(db.t, "complaints"); said+db.clients.said.String() != "" {
		db.t.Fatalf("the host has seen errors:\n%s\n%s", said, db.clients.said.String())
	}
	db.g.kill()
	if len(nodes) > 0 {
		db.d.play("kill", nodes...)
		db.d.play("start", nodes...)
	}
	db.clients.kill()
	db.boot()
}

// wrongBalances counts the accounts, tellers and branches whose balance is not the sum of their history, and the transactions that
// are only in one of the tables pgbench_history and commits.
const wrongBalances = `SELECT
	(SELECT count(*) FROM pgbench_accounts FULL JOIN (SELECT aid, sum(delta) FROM pgbench_history GROUP BY aid) h USING (aid)
		WHERE abalance IS DISTINCT FROM coalesce(sum, 0)) +
	(SELECT count(*) FROM pgbench_tellers t WHERE tbalance <> (SELECT coalesce(sum(delta), 0) FROM pgbench_history WHERE tid = t.tid)) +
	(SELECT count(*) FROM pgbench_branches b WHERE bbalance <> (SELECT coalesce(sum(delta), 0) FROM pgbench_history WHERE bid = b.bid)) +
	abs((SELECT count(*) FROM pgbench_history) - (SELECT count(*) FROM commits))`

// examine recovers the crashed database on the disks whose names have the prefix, and returns what is wrong with it. It must have the
// wanted commits, and lack the unwanted ones. The disks are unmounted after the recovery, so the checks read every block from petal.
func (db *database) examine(prefix string, wanted, unwanted []int64) (findings []string) {
	db.attach(prefix)
	check := func(what, script string) bool {
		status, out := db.g.run(db.t, script)
		if status != 0 {
			findings = append(findings, fmt.Sprintf("%s: status %d\n%s", what, status, ends(out)))
		}
		return status == 0
	}
	if !check("recovery", "rm -f /tmp/log && mounts && start && stop && unmounts && cat /tmp/log && grep -q 'automatic recovery' /tmp/log") {
		return findings
	}
	check("the data's file system", "check_${systems[0]} ${disks[0]}")
	check("the WAL's file system", "check_${systems[1]} ${disks[1]}")
	check("pg_checksums", "mounts && pg pg_checksums --check")
	if !check("start", "start") {
		return findings
	}
	check("pg_amcheck", "pg_amcheck --heapallindexed --parent-check")
	if wrong, err := db.query(wrongBalances); wrong != "0" {
		findings = append(findings, fmt.Sprintf("balances: %s are wrong (%v)", wrong, err))
	}
	rows, err := db.query("SELECT id FROM commits")
	present := map[string]bool{}
	for id := range strings.FieldsSeq(rows) {
		present[id] = true
	}
	has := func(id int64) bool { return present[strconv.FormatInt(id, 10)] }
	if missing := slices.DeleteFunc(slices.Clone(wanted), has); len(missing) > 0 || err != nil {
		findings = append(findings, fmt.Sprintf("missing commits: %d of %d, first %v (%v)", len(missing), len(wanted), missing[:min(len(missing), 5)], err))
	}
	if slices.ContainsFunc(unwanted, has) {
		findings = append(findings, "later commits: the copy is not of the time when it was made")
	}
	check("the logs", "stop && unmounts && ! complaints")
	return findings
}
