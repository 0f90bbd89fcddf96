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
	for _, disk := range []string{"data", "forced"} {
		d.well("disk", "create", disk, "--size", "64MiB")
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
	d.well("disk", "create", "idle", "--size", "64MiB")
	d.well("snapshot", "create", "idle@one")
	for _, command := range []string{
		"snapshot rollback idle@one --yes", "disk delete idle --snapshots",
		"target rename iqn.2026-11.petal:demo iqn.2026-11.petal:other", "target unmap iqn.2026-11.petal:other 0",
	} {
		if o := d.besideDeadNode(command); o.status != 0 || !strings.Contains(o.stderr, "were not checked (n2)") {
			t.Errorf("%s has status %d, and does not warn of the hosts of n2:\n%s", command, o.status, o.stderr)
		}
		if took := time.Since(killed); took < target.ReconnectWithin {
			t.Fatalf("%s has left the hosts of n2 only %v to reach another node", command, took)
		}
	}
	d.play("start", 2)
	d.awaitHealthy()
	d.well("disk", "delete", "data")
	d.well("disk", "create", "data", "--size", "64MiB")
	export, err := d.client().Target(t.Context(), "iqn.2026-11.petal:data")
	if err != nil || len(export.LUNs) != 1 || export.LUNs[0].Number == 0 {
		t.Errorf("the new disk is exported as %+v (%v)", export.LUNs, err)
	}
	awaitRecord("data", false)
	awaitRecord("forced", false)
}

// besideDeadNode runs a command that asks all nodes for their sessions. It repeats the command until a dead node is known to be down.
func (d *demo) besideDeadNode(command string) (o outcome) {
	d.t.Helper()
	eventually(d.t, healLimit, "the node is known to be down", func() bool {
		o = d.petal(strings.Fields(command)...)
		return !strings.Contains(o.stderr, "did not answer")
	})
	return o
}
