package integration

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"petal/tools/testenv"
)

// ocfs2Load makes a host create numbered files in a directory that all hosts share, so that the directory's
// locks and blocks move between hosts. A file's contents are derived from its name. All hosts append to one
// log, under a lock because OCFS2 does not make appends from several hosts atomic.
const ocfs2Load = `
contents() { printf -v text "$1,%.0s" {1..1000}; }
work() {
	local n dir=/run/srv/shared/files
	mkdir -p $dir || return
	for ((n = 1; ; n++)); do
		[ ! -e enough ] || return 0
		contents $host-$n && echo $text >$dir/new-$host && sync $dir/new-$host && mv $dir/new-$host $dir/$host-$n && sync $dir &&
			{ flock 9 && echo $host-$n >>/run/srv/shared/log; } 9>>/run/srv/shared/lock && echo $n >>synced || return
		sleep 1 # a light load
	done
}
more() { # files from now on
	local want=$(($(wc -l <synced) + $1))
	until [ -e failed ] || [ $(wc -l <synced) -ge $want ]; do sleep 1; done
	! cat failed 2>/dev/null
}
# has ROOT HOST N: the host's files up to N are there, and whole
has() {
	local n found
	for ((n = 1; n <= $3; n++)); do
		contents $2-$n && read -r found <$1/files/$2-$n && [ "$found" = $text ] || { echo "wrong: $2-$n"; return 1; }
	done
}
: >synced
{ work 2>errors || mv errors failed; } >/dev/null &
`

// TestSharedFiles runs three hosts on one OCFS2 file system. The third host is added, a snapshot is taken,
// and a host and a node fail, all while the others keep working.
func TestSharedFiles(t *testing.T) {
	testenv.Long(t)
	s := startSharing(t, "OCFS2")
	s.next("Make the file system")
	hosts := []*guest{s.host1, s.host2}
	for _, g := range hosts {
		g.must(t, ocfs2Load)
	}
	synced(t, hosts)

	host3 := s.boot(3)
	s.next("Add a host")
	host3.must(t, ocfs2Load)
	hosts = append(hosts, host3)
	files := synced(t, hosts)
	for _, g := range hosts {
		hasFiles(t, g, "shared", files)
	}
	s.wantJournals(0, 1, 2)

	files = synced(t, hosts)
	s.next("Back up")
	s.wantClean(s.host1, "/dev/mapper/3"+s.words["WWID"])
	s.next("Read the clone")
	hasFiles(t, s.host1, "backup", files)
	s.next("Remove the clone")

	s.next("When a host or a node dies")
	last := synced(t, hosts)[2]
	host3.kill()
	s.d.play("kill", 3)
	hosts = hosts[:2]
	replayed := regexp.MustCompile(`End replay journal \(node 2, slot 2\)`)
	eventually(t, guestLimit, "a host has replayed the journal of the dead one", func() bool {
		return replayed.MatchString(s.host1.must(t, "sleep 1; dmesg") + s.host2.must(t, "dmesg"))
	})
	files = append(synced(t, hosts), last)
	s.wantJournals(0, 1)
	for _, g := range hosts {
		g.must(t, "touch enough; wait; ! cat failed")
	}
	const all = "cd /run/srv/shared && sha256sum log files/* | sha256sum; cd /tmp"
	if a, b := s.host1.must(t, all), s.host2.must(t, all); a != b {
		t.Errorf("the hosts see different files: %s and %s", a, b)
	}
	for _, g := range hosts {
		hasFiles(t, g, "shared", files)
		g.must(t, "[ $(grep -c ^$host- /run/srv/shared/log) = $(wc -l <synced) ] && umount /run/srv/shared")
	}
	s.wantClean(s.host2, s.disk)
}

// synced waits until each host has created more files, and returns how many of them are durable.
func synced(t *testing.T, hosts []*guest) (files []int) {
	t.Helper()
	for _, g := range hosts {
		n, err := strconv.Atoi(g.must(t, "more 2 && wc -l <synced"))
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, n)
	}
	return files
}

// hasFiles checks that a host finds the files of host1, host2 and so on in a mounted file system.
func hasFiles(t *testing.T, g *guest, mounted string, files []int) {
	t.Helper()
	for i, n := range files {
		g.must(t, fmt.Sprintf("has /run/srv/%s host%d %d", mounted, i+1, n))
	}
}

// wantJournals checks that the disk lists the given hosts, by OCFS2 node number, as journal owners.
func (s *sharing) wantJournals(hosts ...int) {
	s.t.Helper()
	want := "Slot# Node#"
	for _, n := range hosts {
		want += fmt.Sprintf(" %d %d", n, n)
	}
	s.host1.must(s.t, fmt.Sprintf(`await eval '[ "$(echo $(debugfs.ocfs2 -R slotmap %s))" = "%s" ]'`, s.disk, want))
}

// wantClean runs a full file system check, which must find nothing to repair.
func (s *sharing) wantClean(g *guest, device string) {
	s.t.Helper()
	// Each finding is a question that begins with its name in brackets.
	out := g.must(s.t, "fsck.ocfs2 -f -n "+device)
	if !strings.Contains(out, "All passes succeeded") || regexp.MustCompile(`\[[A-Z_]+\]`).MatchString(out) {
		s.t.Errorf("fsck.ocfs2 finds fault with %s:\n%s", device, out)
	}
}
