package integration

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// thinTools are shell functions for a guest that has the disk as /dev/n1 and /dev/n3, through two nodes.
const thinTools = `
tur() { sg_raw $1 0 0 0 0 0 0; }
calm() { await tur /dev/n1; await tur /dev/n3; }
# told DEVICE: waits for the unit attention of a threshold and prints it
told() { local s; until s=$(tur $1 2>&1); [[ $s = *"soft threshold"* ]]; do busybox usleep 50000; done; echo "$s"; }
# put FROM COUNT: writes so many MiB through node 1
put() { dd if=/tmp/data of=/dev/n1 bs=1M seek=$1 count=$2 oflag=direct status=none; }
both() { sg_logs -p 0xc /dev/n1 >/tmp/n1 && sg_logs -p 0xc /dev/n3 >/tmp/n3 && cmp /tmp/n1 /tmp/n3; }
yes petal | head -c 64M >/tmp/data
`

// TestKernelThin follows a pool from empty to full and back with sg3_utils. The host writes through
// one node and listens at another.
func TestKernelThin(t *testing.T) {
	root := needGuests(t)
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "1GiB", "--scale", "3", "--set", `brick.journal="256MiB"`, "--set", `brick.capacity="352MiB"`)
	d.awaitHealthy()
	g := startGuest(t, root, 1)
	has := func(script string, texts ...string) string {
		t.Helper()
		_, out := g.run(t, script)
		for _, text := range texts {
			if !strings.Contains(out, text) {
				t.Fatalf("%s: no %q in\n%s", script, text, out)
			}
		}
		return out
	}
	g.must(t, "iscsiadm -m discovery -t sendtargets -p "+d.portal(1)+" && login demo "+d.portal(1)+" && mv /dev/demo /dev/n1 && login demo "+d.portal(3)+" && mv /dev/demo /dev/n3")
	g.must(t, thinTools+"udevadm settle; udevadm control --exit; calm") // its probes would take unit attentions away
	out := has("await both; cat /tmp/n3", "Used LBA mapping threshold resource count: 0", "percentage: 100 %")
	available, _ := strconv.Atoi(regexp.MustCompile(`count: (\d+)`).FindStringSubmatch(out)[1])
	if available < 16 || available > 64 {
		t.Fatalf("the test needs 16 to 64 MiB:\n%s", out)
	}

	g.must(t, "sg_wr_mode -p 0x1c,2 --contents=0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,80,0,0,0,0,0,0,4 --mask=0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,80,0,0,0,ff,ff,ff,ff /dev/n1")
	has("tur /dev/n3", "Mode parameters changed")
	has("sg_modes -p 0x1c,2 /dev/n3", "81 02 00 00 00 00 00 04")
	has("put 0 4 && told /dev/n3", "Info fld=0x10")
	has("await both; cat /tmp/n3", "Used LBA mapping threshold resource count: 4")

	has(fmt.Sprintf("put 4 %d && told /dev/n3", available*87/100-4), "Info fld=0x20")
	for node := 1; node <= 3; node++ {
		eventually(t, healLimit, "each node logs the warning", func() bool { return strings.Contains(d.logOf(node), "a brick fills up") })
	}
	g.must(t, "tur /dev/n3") // once

	has("for ((at = 4; ; at += 8)); do put $at 8 || break; done", "No space left on device")
	has("told /dev/n3", "Info fld=0x28")
	if o := d.petal("cluster", "status"); !strings.Contains(o.stdout+o.stderr, "more than 95 % full") {
		t.Errorf("cluster status:\n%s%s", o.stdout, o.stderr)
	}
	const far = "sg_raw -s 1m -i /tmp/data /dev/n3 2a 0 0 10 0 0 0 8 0 0" // 1 MiB at 512 MiB
	has("await eval 'sg_logs -p 0xc /dev/n3 | grep \"percentage: 0 %\"'; calm; "+far, "Data Protect", "Space allocation failed write protect")
	g.must(t, "put 0 4 && cmp -n 4M /tmp/data /dev/n3")
	g.must(t, "blkdiscard -f -l 256M /dev/n1 && await "+far)
}
