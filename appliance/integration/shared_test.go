package integration

import (
	"fmt"
	"strings"
	"testing"

	"petal/tools/testenv"
)

// sharing is a cluster of three nodes and its hosts, whose administrator follows a chapter of
// docs/hosts.md. Every host has paths to all nodes.
type sharing struct {
	*reader
	d            *demo
	root         string
	host1, host2 *guest
	disk         string   // the device of the shared disk
	sections     []string // the remaining sections of the chapter, each with its heading
}

// sharingSetup stands in for systemd, and for what the packages do when they are installed.
const sharingSetup = `
cd /tmp && echo $host >/proc/sys/kernel/hostname && echo sanlock:x:100: >>/etc/group && mkdir -p /etc/modules-load.d || return
busybox syslogd -O /tmp/syslog && await test -S /dev/log || return # or daemons write to the console, into what commands print
systemctl() {
	case "$*" in
	"restart o2cb") /etc/init.d/o2cb start ;;
	"restart wdmd sanlock") . /etc/default/sanlock && wdmd && await test -S /run/wdmd/wdmd.sock &&
		sanlock daemon $sanlock_opts && await sanlock client status ;;
	"restart lvmlockd") mkdir -p /run/lvm && lvmlockd && await test -S /run/lvm/lvmlockd.socket ;;
	*) false ;;
	esac
}
`

// startSharing follows the page until two hosts have the disk, and opens it at a chapter.
func startSharing(t *testing.T, chapter string) *sharing {
	t.Helper()
	testenv.Long(t)
	s := &sharing{root: needGuests(t)}
	s.d = startDemo(t, t.TempDir(), "--nodes", "3", "--size", "64MiB", "--scale", "3", "--unsupervised")
	s.d.awaitHealthy()
	s.reader = newReaderAt(t, s.d)
	s.words["iqn.2026-11.com.example:"] = "iqn.2026-11.petal.test:"
	s.host1, s.host2 = s.boot(1), s.boot(2)
	s.follow(s.chapter("Share a disk"))
	s.disk = "/dev/mapper/3" + s.words["WWID"]
	s.awaitPaths(3, s.host1, s.host2)
	s.sections = strings.Split(s.chapter(chapter), "\n### ")[1:]
	t.Cleanup(func() {
		if !t.Failed() && len(s.sections) > 0 {
			t.Errorf("nobody has followed this section:\n%s", s.sections[0])
		}
	})
	return s
}

// boot starts a host that has multipath set up.
func (s *sharing) boot(number int) *guest {
	s.t.Helper()
	g, name := startGuest(s.t, s.root, number), fmt.Sprintf("host%d", number)
	g.must(s.t, "host="+name+sharingSetup)
	g.startMultipath(s.t)
	s.at[name] = &g.shell
	s.words[fmt.Sprintf("192.0.2.2%d", number)] = g.address.String()
	return g
}

// chapter returns the text below a heading of the second level.
func (s *sharing) chapter(heading string) string {
	s.t.Helper()
	_, text, found := strings.Cut(readPage(s.t, "hosts.md"), "\n## "+heading+"\n")
	if !found {
		s.t.Fatalf("the page has no chapter %q", heading)
	}
	text, _, _ = strings.Cut(text, "\n## ")
	return text
}

// next follows the next section, which has to have this heading.
func (s *sharing) next(heading string) {
	s.t.Helper()
	if len(s.sections) == 0 || !strings.HasPrefix(s.sections[0], heading+"\n") {
		s.t.Fatalf("the next section is not %q: %.40q", heading, s.sections)
	}
	s.follow(s.sections[0])
	s.sections = s.sections[1:]
}

// awaitPaths waits until each host uses n paths.
func (s *sharing) awaitPaths(n int, hosts ...*guest) {
	s.t.Helper()
	for _, g := range hosts {
		g.must(s.t, fmt.Sprintf("await paths %d", n))
	}
}

// TestSharedFencing preempts a host that writes through all nodes. The disk must not change once the command
// has returned, and the host must stay fenced when nodes restart.
func TestSharedFencing(t *testing.T) {
	testenv.Long(t)
	s := startSharing(t, "Fencing")
	const each = "for path in /dev/disk/by-path/*petal:shared-lun-0; do "
	sum := "dd if=" + s.disk + " bs=1M count=3 iflag=direct status=none | sha256sum"
	write := "dd if=/dev/urandom of=" + s.disk + " bs=4k count=1 oflag=direct"
	s.next("Register")
	s.host2.must(t, write)
	s.host1.must(t, `n=0; `+each+`
			(while dd if=/dev/urandom of=$path bs=4k count=256 seek=$((n * 256)) oflag=direct status=none; do touch wrote$n; done 2>error$n) &
			await test -e wrote$n -o -s error$n; ((++n))
		done; ! grep . error?`)
	// The disk is read right after the answer, before the rest of the section is typed.
	s.host2.must(t, `sg_persist() { command sg_persist "$@" && if [ $2 = --preempt-abort ]; then `+sum+` >fenced; fi; }`)
	s.next("Take over")
	fenced := s.host2.must(t, "cat fenced")
	if out := s.host1.must(t, "wait; cat error?"); strings.Count(out, "Invalid exchange") != 3 {
		t.Errorf("not all three writers have met a reservation conflict:\n%s", out)
	}
	shutOut := func(when string) {
		t.Helper()
		s.host1.must(t, each+"! dd if=/dev/urandom of=$path bs=4k count=1 oflag=direct || echo $path >>landed; done; ! cat landed && ! "+write)
		for _, g := range []*guest{s.host1, s.host2} {
			if now := g.must(t, sum); now != fenced {
				t.Fatalf("%s, %s reads %s, and at the takeover the disk had %s", when, g.name, now, fenced)
			}
		}
	}
	shutOut("after the takeover")
	s.d.play("kill", 1, 2, 3)
	s.d.play("start", 1, 2, 3)
	for _, g := range []*guest{s.host1, s.host2} {
		g.must(t, each+"await sg_turs $path; done")
	}
	s.awaitPaths(3, s.host1, s.host2)
	shutOut("after a restart of all nodes")
	s.host2.must(t, write)
	s.next("Let the host in again")
	s.host1.must(t, write)
}

// TestSharedLocks checks that a sanlock lease and a logical volume have one owner at a time, even while a
// node fails, and that a dead host's volume passes to the other host.
func TestSharedLocks(t *testing.T) {
	testenv.Long(t)
	s := startSharing(t, "sanlock and lvmlockd")
	s.next("Start sanlock")
	s.next("Run a program on one host at a time")
	leased := "sanlock client command -r jobs:nightly:" + s.disk + ":1048576 -c "
	const free = `await eval '! sanlock client status | grep -q "^r "'`
	refused := sgStep{s.host2, leased + "/bin/touch ran; ! test -e ran", 0, "acquire done -243"} // the lease's owner is alive
	s.host2.must(t, free)
	s.host1.must(t, "mkfifo hold; "+leased+`/bin/bash -c 'touch held; read <hold' >/dev/null & await test -e held`)
	sgSteps(t, []sgStep{refused})
	s.d.play("kill", 2)
	s.awaitPaths(2, s.host1, s.host2)
	sgSteps(t, []sgStep{
		refused,
		{s.host1, "echo >hold && wait $! && " + free, 0, ""},
		{s.host2, leased + "/bin/touch ran && test -e ran && " + free, 0, ""},
	})
	s.d.play("start", 2)
	s.awaitPaths(3, s.host1, s.host2)
	s.next("Leave the lockspace")

	const (
		activate = "lvchange --activate ey pool/db"
		write    = "head -c 1M /dev/urandom >data && dd if=data of=/dev/pool/db bs=1M oflag=direct status=none && sha256sum <data"
		read     = "dd if=/dev/pool/db bs=1M count=1 iflag=direct status=none | sha256sum"
	)
	s.next("Share a volume group")
	sum := s.host1.must(t, write)
	sgSteps(t, []sgStep{{s.host2, activate, 5, "LV locked by other host"}})
	s.next("Move a volume")
	sgSteps(t, []sgStep{{s.host2, read, 0, sum}, {s.host1, activate, 5, "LV locked by other host"}})
	sum = s.host2.must(t, write)
	s.host2.kill()
	sgSteps(t, []sgStep{{s.host1, "until " + activate + "; do sleep 5; done; " + read, 0, sum}})
}
