package integration

import (
	"fmt"
	"strings"
	"testing"

	"petal/tools/testenv"
)

// thinTools are shell functions for a guest that has the disk as /dev/n1 and /dev/n3, through two nodes.
//
// The pool has about 40 MiB, so writes in flight make its figures vary by several percent, and its three
// bricks do not fill up at the same moment. The host therefore writes each block only once, relies on the
// reported figures instead of counting, and does not expect a particular write to be the first to fail.
const thinTools = `
tur() { sg_raw $1 0 0 0 0 0 0; }
# no_udev: stops udevd, whose probes would take unit attentions away. On a busy machine it can ignore a request to exit.
no_udev() { udevadm control --exit; ! grep -qs udev /proc/[0-9]*/comm; }
calm() { await tur /dev/n1; await tur /dev/n3; }
warned() { local s=$(tur $1 2>&1); echo "$s"; [[ $s = *"soft threshold"* ]]; }
# told DEVICE: waits for the unit attention of a threshold and prints it
told() { await warned $1 && cat $awaited; }
both() { sg_logs -p 0xc /dev/n1 >/tmp/n1 && sg_logs -p 0xc /dev/n3 >/tmp/n3 && cat /tmp/n3 && cmp /tmp/n1 /tmp/n3; }
at=0 # the next new place, in MiB
# put COUNT: writes so many MiB to new places through node 1
put() { ((at += $1)); dd if=/tmp/data of=/dev/n1 bs=1M seek=$((at - $1)) count=$1 oflag=direct status=none; }
# below PERCENT: whether less of the pool is available. If not, it writes a little more.
below() {
	local s=$(sg_logs -p 0xc /dev/n1 2>&1); echo "$s"
	[[ $s =~ percentage:\ ([0-9]+) ]] || return
	local left=${BASH_REMATCH[1]}
	((left >= $1)) || return 0
	put $((left > 50 ? 8 : 1))
	return 1
}
# raw: writes 1 MiB at the last place through node 3
raw() { sg_raw -s 1m -i /tmp/data /dev/n3 2a 0 0 $(printf '%x %x' $((at >> 5)) $((at << 3 & 255))) 0 0 8 0 0; }
# refused COMMAND TEXT: whether a write to a new place fails with these words
refused() { ((++at)); $1 >/tmp/said 2>&1; grep "$2" /tmp/said; }
yes petal | head -c 8M >/tmp/data
`

// TestKernelThin follows a pool from empty to full and back with sg3_utils. The host writes through
// one node and listens at another.
func TestKernelThin(t *testing.T) {
	testenv.Long(t)
	root := needGuests(t)
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "1GiB", "--scale", "3", "--set", `brick.journal="256MiB"`, "--set", `brick.capacity="352MiB"`)
	d.awaitHealthy()
	g := startGuest(t, root, 1)
	g.must(t, "iscsiadm -m discovery -t sendtargets -p "+d.portal(1)+" && login demo "+d.portal(1)+
		" && mv /dev/demo /dev/n1 && login demo "+d.portal(3)+" && mv /dev/demo /dev/n3")
	g.must(t, thinTools+"udevadm settle; await no_udev; calm")
	const used = `await eval 'both | grep "Used LBA mapping threshold resource count: %d$"' && cat /tmp/n3` // another LOG SENSE could meet a unit attention
	sgSteps(t, []sgStep{
		{g, fmt.Sprintf(used, 0), 0, `(?s)Available LBA mapping threshold resource count: 4\d\n.*percentage: 100 %`},
		{g, "sg_wr_mode -p 0x1c,2 --contents=0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,80,0,0,0,0,0,0,4 " +
			"--mask=0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,80,0,0,0,ff,ff,ff,ff /dev/n1", 0, ""},
		{g, "tur /dev/n3", sgUnitAttention, "Mode parameters changed"},
		{g, "sg_modes -p 0x1c,2 /dev/n3", 0, "81 02 00 00 00 00 00 04"},
		{g, "put 4 && told /dev/n3", 0, "Info fld=0x10"},
		{g, fmt.Sprintf(used, 4), 0, ""},
		{g, "await below 16 && told /dev/n3", 0, "Info fld=0x20"},
	})
	for node := 1; node <= 3; node++ {
		eventually(t, healLimit, "each node logs the warning", func() bool { return strings.Contains(d.logOf(node), "a brick is running out of space") })
	}
	sgSteps(t, []sgStep{
		{g, "tur /dev/n3", 0, ""}, // the condition is reported only once
		{g, "await below 1 && told /dev/n3", 0, "Info fld=0x28"},
	})
	eventually(t, healLimit, "cluster status warns", func() bool {
		o := d.petal("cluster", "status")
		return strings.Contains(o.stdout+o.stderr, "more than 95% full")
	})
	sgSteps(t, []sgStep{
		{g, `await refused "put 1" "No space left on device"`, 0, ""},
		{g, `await refused raw "Data Protect" && cat /tmp/said`, 0, "Space allocation failed write protect"},
		{g, "dd if=/tmp/data of=/dev/n1 bs=1M skip=1 count=4 oflag=direct && cmp -i 1M:0 -n 4M /tmp/data /dev/n3", 0, ""},
		{g, "blkdiscard -f -l 256M /dev/n1 && await raw", 0, ""},
	})
}
