package integration

import (
	"fmt"
	"strings"
	"testing"

	"petal/tools/testenv"
)

// TestKernelPaths runs fstrim and verified writes on a limited disk of a Linux host with dm-multipath, while its paths
// fall silent, are closed and lose their node. The files and the file system must be right afterwards.
func TestKernelPaths(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	root := needGuests(t)
	d := startCluster(t, t.TempDir(), "--size", "512MiB")
	d.awaitHealthy()
	d.well("disk", "set", "demo", "--bandwidth", "8MiB")
	g := startGuest(t, root, 1)
	g.startMultipath(t)
	g.must(t, `
		iscsiadm -m discovery -t sendtargets -p `+d.portal(1)+` &&
			setting 'node.conn[0].timeo.noop_out_interval' 2 && setting 'node.conn[0].timeo.noop_out_timeout' 2 && iscsiadm -m node --login || return
		await eval 'disk=$(echo /dev/mapper/3*); [ -b "$disk" ]' && await paths 4 && mkdir -p /run/fs || return
		head -c 12M /dev/urandom >/tmp/data
		# File N holds 4 MiB of the data, from an offset that depends on N. It reuses the space that was just trimmed.
		same() { dd if=/run/fs/$1 bs=1M iflag=direct status=none | cmp -n 4M - /tmp/data 0 $(($1 % 8))M; }
		writer() {
			local n
			for ((n = 0; ; n++)); do
				dd if=/tmp/data of=/run/fs/$n bs=1M skip=$((n % 8)) count=4 oflag=direct conv=fsync status=none || break
				if ((n >= 3)); then
					same $((n - 3)) && rm /run/fs/$((n - 3)) && sync -f /run/fs || break
				fi
				echo $((n + 1)) >/tmp/next && mv /tmp/next /tmp/written
				[ ! -e /tmp/enough ] || return 0
			done
			echo failed >/tmp/written
			return 1
		}
		trimmer() { until [ -e /tmp/enough ]; do fstrim /run/fs && echo >>/tmp/trims && { read -rt 0.3 <>/run/never || true; } || return; done; }
		more() { # files from now on
			local from=$(</tmp/written)
			await eval '[ "$(</tmp/written)" = failed ] || [ "$(</tmp/written)" -ge $(('$from' + '$1')) ]'
			[ "$(</tmp/written)" != failed ] || { cat /tmp/errors; return 1; }
		}`)
	systems := []struct{ name, mkfs, check string }{{"ext4", "mkfs.ext4 -q -F", "e2fsck -fn"}, {"xfs", "mkfs.xfs -q -f", "xfs_repair -n"}}
	rounds := 4
	if !testenv.Full() {
		systems, rounds = systems[:1], 1
	}
	for _, fs := range systems {
		g.must(t, fs.mkfs+` $disk && mount $disk /run/fs && rm -f /tmp/enough /tmp/trims && echo 0 >/tmp/written || return
			writer >>/tmp/errors 2>&1 & writing=$!
			trimmer >>/tmp/errors 2>&1 & trimming=$!
			more 4`)
		for round := range rounds {
			silent, killed := 1+round%4, 1+(round+2)%4
			// The node learns nothing of this failure, not even that the host has closed the connection.
			g.must(t, fmt.Sprintf("ip route add 127.0.0.%d/32 via 10.77.1.200 && await paths 3 && more 2", silent))
			d.killSessions(killed)
			g.must(t, fmt.Sprintf("more 1 && ip route del 127.0.0.%d/32 && await paths 4", silent))
			d.play("kill", killed)
			g.must(t, "await paths 3 && more 2")
			d.play("start", killed)
			g.must(t, "await paths 4 && more 1")
			d.awaitHealthy()
		}
		out := g.must(t, `touch /tmp/enough; wait $writing && wait $trimming || { cat /tmp/errors; return 1; }
			umount /run/fs && `+fs.check+` $disk >/tmp/check 2>&1 || { cat /tmp/check; return 1; }
			mount $disk /run/fs && last=$(</tmp/written) && for n in 1 2 3; do same $((last - n)) || return; done &&
				umount /run/fs && echo $last files, $(wc -l </tmp/trims) trims`)
		t.Logf("%s: %s", fs.name, out)
	}
}

// BenchmarkKernelFailover reports the longest write of a Linux host with dm-multipath and the default timeouts, while the node
// of one of its two paths fails. Each write consists of four commands, so that it uses both paths.
func BenchmarkKernelFailover(b *testing.B) {
	root := needGuests(b)
	d := startCluster(b, b.TempDir(), "--size", "64MiB", "--unsupervised")
	d.awaitHealthy()
	g := startGuest(b, root, 1)
	g.startMultipath(b)
	g.must(b, `iscsiadm -m discovery -t sendtargets -p `+d.portal(2)+` && login demo `+d.portal(2)+` && login demo `+d.portal(3)+` || return
		writer() { # prints the microseconds of each write
			until [ -e /tmp/enough ]; do
				local began=${EPOCHREALTIME/./}
				dd if=/tmp/data of=$disk bs=4M oflag=direct status=none && echo $((${EPOCHREALTIME/./} - began)) || return
			done
		}
		head -c 4M /dev/urandom >/tmp/data && await eval 'disk=$(echo /dev/mapper/3*); [ -b "$disk" ]'`)
	for b.Loop() {
		for _, f := range []struct{ fault, repair string }{{"kill", "start"}, {"pause", "resume"}, {"cut", "heal"}} {
			g.must(b, `await paths 2 && rm -f /tmp/enough /tmp/times || return
				writer >/tmp/times & writing=$!
				await test -s /tmp/times`)
			d.play(f.fault, 2)
			longest := g.must(b, "await paths 1 && touch /tmp/enough && wait $writing && echo $(($(sort -n /tmp/times | tail -1) / 1000))")
			b.Logf("%s: the longest write took %s ms", f.fault, strings.TrimSpace(longest))
			d.play(f.repair, 2)
			d.awaitHealthy()
		}
	}
}

// killSessions ends the sessions at one node.
func (d *demo) killSessions(node int) {
	d.t.Helper()
	sessions, err := d.clientOf(node).Sessions(d.t.Context())
	if err != nil {
		d.t.Fatal(err)
	}
	for _, s := range sessions {
		d.at(node, "session", "kill", s.ID) // the session may have ended by itself
	}
}
