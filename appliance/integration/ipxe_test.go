package integration

import (
	"bytes"
	"context"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"petal/tools/testenv"
)

// bootSector copies itself to the second sector of its disk through the BIOS, and ends QEMU with the status 33.
var bootSector = []byte{
	0x31, 0xC0, // xor ax, ax
	0x8E, 0xC0, // mov es, ax
	0xB8, 0x01, 0x03, // mov ax, 0x0301: write one sector
	0xBB, 0x00, 0x7C, // mov bx, 0x7C00: from here
	0xB9, 0x02, 0x00, // mov cx, 2: cylinder 0, sector 2
	0xB6, 0x00, // mov dh, 0: head 0; dl has the drive
	0xCD, 0x13, // int 0x13
	0xB0, 0x10, // mov al, 16
	0xE6, 0xF4, // out 0xF4, al: isa-debug-exit
	510: 0x55, 0xAA,
}

// TestIPXE boots a virtual machine with the iPXE script of the manual. The first portal of the script is down.
func TestIPXE(t *testing.T) {
	testenv.Long(t)
	qemu, dir := testenv.Need(t, testenv.IPXE), t.TempDir()
	d := startDemo(t, t.TempDir(), "--size", "1MiB")
	d.well("disk", "import", "--open", "--format", "raw", fileWith(t, string(bootSector)+strings.Repeat("\x00", 8<<20-len(bootSector))), "web-boot")
	d.well("host", "add", "web", "--system", "linux", "--initiator", "iqn.2026-11.com.example:web", "--disk", "web-boot")
	host, err := d.client().Hosts().Script(t.Context(), "web")
	if err != nil {
		t.Fatal(err)
	}
	unused, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	unused.Close()
	// In QEMU's user network, the address 10.0.2.2 leads to this machine's 127.0.0.1.
	server := func(portal string) string {
		_, port, _ := net.SplitHostPort(portal)
		return "10.0.2.2::" + port + ":"
	}
	script := strings.NewReplacer("192.0.2.11:::", server(unused.Addr().String()), "192.0.2.12:::", server(relayFrom(t, "127.0.0.1", d.portal(1))),
		"SECRET", host.Secrets["iqn.2026-11.petal:web-boot"]).Replace(regexp.MustCompile("#!ipxe\n[^`]*").FindString(readPage(t, "hosts.md")))
	if err := os.WriteFile(filepath.Join(dir, "boot.ipxe"), []byte(script), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), bootLimit)
	defer cancel()
	vm := exec.CommandContext(ctx, qemu, "-accel", "tcg", "-nographic", "-no-reboot", "-boot", "order=n,strict=on,reboot-timeout=0",
		"-nic", "user,model=e1000,ipv6=off,bootfile=boot.ipxe,tftp="+dir, "-device", "isa-debug-exit,iobase=0xf4")
	if out, err := vm.CombinedOutput(); vm.ProcessState.ExitCode() != 33 {
		t.Fatalf("the boot sector has not run: %v\n%s\n%s", err, script, out)
	}
	image := filepath.Join(dir, "image")
	d.well("disk", "export", "web-boot", image)
	if data, err := os.ReadFile(image); err != nil || !bytes.Equal(data[512:1024], bootSector) {
		t.Errorf("the write of the boot sector is missing: %v", err)
	}
}
