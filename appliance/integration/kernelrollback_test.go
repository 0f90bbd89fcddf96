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
	if o := d.petal("snapshot", "rollback", "demo@early", "--yes"); !strings.Contains(o.stderr, "in use by 1 session") {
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

// TestRollbackAfterLossOfQuorum keeps the host's portal closed for longer than a rollback waits for a host.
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

// TestHostReturnsAfterRollback lets a host stay away until the disk is rolled back, and then resend its writes.
// The command must warn of that, also beside a node that is down, and its advice must restore every byte.
func TestHostReturnsAfterRollback(t *testing.T) {
	testenv.Long(t)
	d, g := startAbsentHost(t)
	contents := func(name string) string { return d.well("disk", "export", name, "-") }
	early := contents("demo@early")
	endSession(t, d, g)
	d.play("kill", 4)
	eventually(t, healLimit, "n4 is missed", func() bool { return d.health(1).State == "degraded" })
	o := d.besideDeadNode("snapshot rollback demo@early --yes")
	for _, want := range []string{"without logging out", "were not checked (n4)", "roll back to demo@early"} {
		if o.status != 0 || !strings.Contains(o.stderr, want) {
			t.Errorf("the rollback does not warn with %q: %+v", want, o)
		}
	}
	g.must(t, "back && wait $writing && umount /run/fs && logout")
	if contents("demo") == early {
		t.Fatal("the host has not resent its writes")
	}
	d.well("snapshot", "rollback", "demo@early", "--yes")
	if contents("demo") != early {
		t.Error("the second rollback has not restored the snapshot's contents")
	}
}
