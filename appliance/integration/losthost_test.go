package integration

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"petal/target"
	"petal/target/initiator"
	"petal/tools/testenv"
)

// TestLostHostSurvivesRestart kills the node of a host, which stays away. The host would resend its writes to LUN 0,
// so a new disk with the same name must get another one.
func TestLostHostSurvivesRestart(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	d := startCluster(t, t.TempDir(), "--size", "64MiB")
	awaitRecord := func(disk string, has bool) {
		eventually(t, healLimit, "n2 has updated its hosts of "+disk, func() bool {
			text, _ := os.ReadFile(filepath.Join(d.dir, "n2", "attached-hosts.json"))
			return strings.Contains(string(text), hostName(disk)) == has
		})
	}
	for _, disk := range []string{"data", "forced", "early"} {
		d.well("disk", "create", disk, "--open", "--size", "64MiB")
		awaitLogin(t, d.urlOf(disk, 2))
		host, err := initiator.Dial(t.Context(), initiator.URL{Host: d.portal(2), Target: "iqn.2026-11.petal:" + disk}, initiator.Options{Name: hostName(disk)})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(host.Close)
		awaitRecord(disk, true)
	}
	killed := time.Now()
	d.play("kill", 2)
	d.well("disk", "delete", "forced", "--force")
	wantOtherLUN := func(disk string) {
		d.well("disk", "create", disk, "--open", "--size", "64MiB")
		export, err := d.client().Target(t.Context(), "iqn.2026-11.petal:"+disk)
		if err != nil || len(export.LUNs) != 1 || export.LUNs[0].Number == 0 {
			t.Errorf("the new disk %s is exported as %+v (%v)", disk, export.LUNs, err)
		}
	}
	d.well("snapshot", "create", "early@one")
	for _, command := range []string{"snapshot rollback early@one --yes", "disk resize early 32MiB --shrink"} {
		if o := d.besideDeadNode(command); o.status == 0 || !strings.Contains(o.stderr, "a node that is down (n2)") {
			t.Errorf("%s has status %d beside the hosts of n2:\n%s", command, o.status, o.stderr)
		}
	}
	if took := time.Since(killed); took < target.ReconnectWithin {
		t.Fatalf("the hosts of n2 have had only %v to reach another node", took)
	}
	d.well("target", "unmap", "iqn.2026-11.petal:early", "0")
	if o := d.petal("snapshot", "rollback", "early@one", "--yes"); o.status == 0 {
		t.Error("a disk was rolled back after it had been unmapped beside the hosts of n2")
	}
	d.well("disk", "delete", "early", "--snapshots")
	wantOtherLUN("early")
	d.play("start", 2)
	d.awaitHealthy()
	if o := d.petal("disk", "delete", "data"); o.status == 0 {
		t.Fatal("the disk of a host that has not logged out was deleted")
	}
	d.well("target", "unmap", "iqn.2026-11.petal:data", "0", "--force")
	d.well("disk", "delete", "data")
	wantOtherLUN("data")
	awaitRecord("data", false)
	awaitRecord("forced", false)
}

// besideDeadNode runs a command that asks all nodes for their sessions. It repeats the command until a dead node
// is known to be down, and its hosts have had the time to reach another.
func (d *demo) besideDeadNode(command string) (o outcome) {
	d.t.Helper()
	eventually(d.t, healLimit, "the node is known to be down", func() bool {
		o = d.petal(strings.Fields(command)...)
		return !strings.Contains(o.stderr, "did not answer") && !strings.Contains(o.stderr, "has just gone down")
	})
	return o
}
