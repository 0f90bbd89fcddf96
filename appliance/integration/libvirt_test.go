package integration

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// cutSection returns a section of a page, and the page without it.
func cutSection(t *testing.T, page, heading string) (section, rest string) {
	t.Helper()
	before, section, found := strings.Cut(page, "\n## "+heading+"\n")
	if !found {
		t.Fatalf("the page has no section %q", heading)
	}
	section, after, _ := strings.Cut(section, "\n## ")
	return section, before + "\n## " + after
}

// libvirtSetup starts libvirtd with only its drivers for storage and secrets, because a guest has no hypervisor.
// Without one, each driver has its own URI.
const libvirtSetup = `
cd /tmp && mkdir drivers && ln -s /usr/lib/*/libvirt/connection-driver/libvirt_driver_{storage,secret}.so drivers/ &&
	ln -sfn /proc/self/fd/0 /dev/stdin && rm -rf /var/run && ln -s /run /var/run || return
LIBVIRT_DRIVER_DIR=/tmp/drivers libvirtd >libvirtd.log 2>&1 &
daemon=$!
virsh() {
	local driver=storage
	[[ $1 != secret-* ]] || driver=secret
	command virsh -c $driver:///system "$@"
}
await eval '[ -S /run/libvirt/libvirt-sock ] || ! kill -0 $daemon' && virsh pool-list`

// TestLibvirt runs the section on libvirt in docs/hosts.md with Debian's libvirtd, in a guest.
func TestLibvirt(t *testing.T) {
	testenv.Long(t)
	needGuests(t)
	root := testenv.Need(t, testenv.Libvirt)
	d := startDemo(t, t.TempDir(), "--size", "16MiB", "--scale", "5", "--port", "3260") // virsh pool-define-as takes no port
	g := startGuest(t, root, 1)
	t.Cleanup(func() {
		if t.Failed() {
			_, log := g.run(t, "cat /tmp/libvirtd.log")
			t.Log(log)
		}
	})
	g.must(t, libvirtSetup)
	r := newReaderAt(t, d)
	r.at["the host"], r.words["192.0.2.11"] = &g.shell, "127.0.0.1"
	section, _ := cutSection(t, readPage(t, "hosts.md"), "libvirt")
	use, removal, _ := strings.Cut(section, "To remove the pool")
	r.follow(use)

	g.must(t, `virsh vol-info --pool vms --bytes unit:0:0:1 | grep 'Capacity: *2147483648 bytes' &&
		echo through-libvirt | dd of=$(virsh vol-path --pool vms unit:0:0:1) conv=fsync`)
	r.do("petal-1", "petal disk export vm2 - | head -c 15 | grep through-libvirt\n")
	r.follow(removal)
	if _, left := g.run(t, "ls /sys/class/iscsi_session"); left != "" {
		t.Errorf("sessions are left: %s", left)
	}
}

// TestLibvirtOnFullDrive refreshes a pool of the type iscsi-direct while a drive is over the first threshold. libvirt logs in
// for each refresh, and stops the pool at any unit attention but 29/00. Many LUNs make each session long enough to get one.
func TestLibvirtOnFullDrive(t *testing.T) {
	testenv.Long(t)
	needGuests(t)
	root := testenv.Need(t, testenv.Libvirt)
	d := startDemo(t, t.TempDir(), "--size", "1GiB", "--port", "3260", "--set", `brick.journal="256MiB"`, "--set", `brick.capacity="352MiB"`)
	const target = "iqn.2026-11.petal:demo"
	for i := range 30 {
		d.well("disk", "create", fmt.Sprint("vm", i), "--open", "--size", "1MiB", "--target", target)
	}
	disk, lba := d.disk(1), uint64(0)
	eventually(t, healLimit, "the drive is 80% full", func() bool {
		if disk.Write(t.Context(), lba, bytes.Repeat([]byte{1}, 1<<20)) == nil { // it does no harm if the drive fills up
			lba += 1 << 20 / 512
		}
		return slices.ContainsFunc(d.status().Conditions, func(c api.Condition) bool { return c.Code == "brick-filling" })
	})
	g := startGuest(t, root, 1)
	g.must(t, libvirtSetup)
	g.must(t, `virsh pool-create-as vms iscsi-direct --source-host 127.0.0.1 --source-dev `+target+` --source-initiator iqn.2026-11.example:kvm &&
		(for i in {1..50}; do virsh pool-refresh vms || exit; done) && virsh vol-list vms | grep unit:0:0:30`)
}
