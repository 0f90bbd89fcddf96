package integration

import (
	"strings"
	"testing"

	"petal/target"
	"petal/tools/testenv"
)

// startAbsentHost starts a Linux host that has the disk demo mounted through n2, and then loses its network while it writes. The snapshot
// demo@early has only the directory "early". In the guest, the function "back" ends the outage, and the job $writing waits for that.
func startAbsentHost(t *testing.T) (*demo, *guest) {
	root := needGuests(t)
	d := startCluster(t, t.TempDir(), "--size", "64MiB")
	d.awaitHealthy()
	g := startGuest(t, root, 1)
	g.must(t, "iscsiadm -m discovery -t sendtargets -p "+d.portal(2)+" && setting node.session.timeo.replacement_timeout 3600 && login demo "+d.portal(2))
	g.must(t, "mkfs.ext4 -q -F /dev/demo && mkdir -p /run/fs && mount /dev/demo /run/fs && mkdir /run/fs/early && umount /run/fs")
	d.well("snapshot", "create", "demo", "--name", "early")
	g.must(t, `back() { ip route del 127.0.0.2/32; }
		mount /dev/demo /run/fs && mkdir /run/fs/before{1..50} && sync && ip route add 127.0.0.2/32 via 10.77.1.200 || return
		{ mkdir /run/fs/before50/during && sync; } & writing=$!`)
	return d, g
}

// endSession lets n2 notice that the host of startAbsentHost is away.
func endSession(t *testing.T, d *demo, g *guest) {
	d.killSessions(2)
	eventually(t, healLimit, "the session has ended", func() bool { return d.nodeOf(g.name, 2) == 0 })
}

// refusesRollback asks for a rollback five seconds before the host of startAbsentHost returns. The host must keep all its files.
func refusesRollback(t *testing.T, d *demo, g *guest) {
	t.Helper()
	g.must(t, `{ sleep 5; back; } & outage=$!`)
	if o := d.petal("snapshot", "rollback", "demo@early", "--yes"); o.status == 0 || !strings.Contains(o.stderr, "in use by") {
		t.Errorf("the rollback is not refused: %+v", o)
	}
	g.must(t, `wait $outage && wait $writing && umount /run/fs && e2fsck -fn /dev/demo &&
		mount /dev/demo /run/fs && ls -d /run/fs/before{1..50} /run/fs/*/during`)
}

func TestRollbackDuringOutage(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	d, g := startAbsentHost(t)
	endSession(t, d, g)
	refusesRollback(t, d, g)
}

// TestRollbackAfterLossOfQuorum keeps the host's portal closed for longer than a host is expected back.
func TestRollbackAfterLossOfQuorum(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	d, g := startAbsentHost(t)
	awaitPortal := func(closed bool) {
		eventually(t, healLimit, "the portal of n2 follows its quorum", func() bool {
			st, err := d.clientOf(2).Status(t.Context())
			return err == nil && (st.Portals[0].State == "closed") == closed
		})
	}
	d.play("cut", 2)
	awaitPortal(true)
	g.must(t, "sleep "+target.ReconnectWithin.String()) // the length of the fault
	d.play("heal", 2)
	awaitPortal(false)
	refusesRollback(t, d, g)
}

// TestRollbackAfterLongOutage lets a host stay away for longer than it is expected back.
func TestRollbackAfterLongOutage(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	d, g := startAbsentHost(t)
	endSession(t, d, g)
	eventually(t, healLimit, "n2 no longer expects the host", func() bool {
		o := d.petal("snapshot", "rollback", "demo@early", "--yes")
		if o.status == 0 {
			t.Fatal("the disk was rolled back")
		}
		return strings.Contains(o.stderr, "without logging out")
	})
	g.must(t, `back && wait $writing && umount /run/fs && e2fsck -fn /dev/demo && logout`)
	d.well("snapshot", "rollback", "demo@early", "--yes")
}
