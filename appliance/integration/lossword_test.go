package integration

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"petal/tools/testenv"
)

// TestLostRangesInEveryListing gives up a node with a part of a striped disk. No listing may call that disk merely degraded.
func TestLostRangesInEveryListing(t *testing.T) {
	testenv.Long(t)
	d, token := startProxmoxCluster(t, "--scale", "3")
	const disk = "pve-fast.vm-100-disk-0"
	p := newLocalProxmox(t)
	p.do(fmt.Sprintf(`add_storage('fast', 'petal-nodes' => '%s', 'petal-token' => '%s', 'petal-scheme' => 'stripe');
		activate_volumes([vdisk_alloc('fast', 100, 'raw', undef, 65536)]);
		is_deeply(\@PVE::RESTEnvironment::WARNINGS, []);`, d.dashboard(1), token))
	d.play("kill", 3)
	eventually(t, healLimit, "n3 is given up", func() bool { return d.petal("cluster", "accept-loss", "n3", "--yes").status == 0 })
	eventually(t, healLimit, "the rest is served", func() bool {
		x, err := d.client().Disk(t.Context(), disk)
		return err == nil && x.Health.State == "degraded"
	})
	for command, want := range map[string]string{
		"disk list": "DATA LOST", "disk show " + disk: "DATA LOST", "status": "DATA LOST", "status --cluster": "DATA LOST",
		"disk list --json": `"data_lost": true`, "status --json": `"data_lost": true`,
	} {
		if o := d.petal(strings.Fields(command)...); !strings.Contains(o.stdout, want) {
			t.Errorf("petal %s does not say %s:\n%s%s", command, want, o.stdout, o.stderr)
		}
	}
	d.wantMetrics(`petal_disk_data_lost\{disk="`+disk+`"\} 1`, `petal_condition\{code="copy-damaged",severity="critical"\} 0`)
	p.do(`like(vdisk_list('fast', 100)->{fast}[0]{notes}, qr/DATA LOST/);
		activate_volumes(['fast:vm-100-disk-0']);
		like($PVE::RESTEnvironment::WARNINGS[0], qr/vm-100-disk-0: DATA LOST/);`)
	d.well("disk", "delete", disk, "--force") // n3 has only just gone down
	if out := d.well("disk", "trash", "list"); !strings.Contains(out, "DATA LOST") {
		t.Errorf("the trash:\n%s", out)
	}
}

// TestReceivedLossBesideKeptCopy checks a disk that has received lost blocks in links with a kept copy, which cannot fill them. The disk
// must not keep other disks from being copied, and clearing its loss must fail.
func TestReceivedLossBesideKeptCopy(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--scale", "3", "--size", "1MiB", "--unsupervised")
	d.awaitVoters(3)
	for _, name := range []string{"single", "cleared"} {
		d.well("disk", "create", name, "--open", "--size", "32MiB", "--scheme", "stripe")
	}
	d.play("kill", 3)
	eventually(t, healLimit, "n3 is given up", func() bool { return d.petal("cluster", "accept-loss", "n3", "--yes").status == 0 })
	d.refuses(1, 5, []string{"node n3", "--away-copies n3"}, "disk", "set", "cleared", "--clear-loss")
	stream := filepath.Join(t.TempDir(), "stream")
	d.well("snapshot", "create", "single", "--name", "lossy")
	eventually(t, healLimit, "the snapshot is sent", func() bool { return d.petal("snapshot", "send", "single@lossy", "--output", stream).status == 6 })
	d.refuses(1, 6, []string{"permanently lost"}, "snapshot", "receive", stream, "received", "--scheme", "mirror", "--open")
	d.play("start", 3)
	d.awaitVoters(3)
	eventually(t, healLimit, "a scrub has found the lost blocks", func() bool {
		return d.petal("cluster", "scrub", "now", "--wait").status == 6
	})

	d.well("disk", "copy", "demo", "copy", "--open")
	d.refuses(1, 5, []string{`disk "received"`}, "disk", "set", "received", "--clear-loss")
}
