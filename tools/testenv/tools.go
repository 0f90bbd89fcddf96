package testenv

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Tool is something outside the repository that a test needs. Its value is the name of its constant, by which the
// runner finds its uses in the source.
type Tool string

// The tools. The comments say what Need returns, unless that is the path of the program.
const (
	Axe            Tool = "Axe" // the script axe-core
	Busybox        Tool = "Busybox"
	Chromium       Tool = "Chromium"
	Compiler       Tool = "Compiler"
	CSIModules     Tool = "CSIModules" // nothing; the Go modules of the Kubernetes driver are in the module cache
	Debian13       Tool = "Debian13"   // like Guest, with the packages of that release
	Debootstrap    Tool = "Debootstrap"
	Fio            Tool = "Fio"        // with the engine libiscsi
	Guest          Tool = "Guest"      // the root file system of a Linux host
	IPXE           Tool = "IPXE"       // qemu-system-x86_64, whose network cards boot with iPXE
	Kubernetes     Tool = "Kubernetes" // the directory that kubelet.sh describes
	Libiscsi       Tool = "Libiscsi"
	Libvirt        Tool = "Libvirt" // like Guest, with libvirtd
	Losetup        Tool = "Losetup"
	Machine        Tool = "Machine" // the image of a Debian with systemd
	MinIO          Tool = "MinIO"
	Mkfs           Tool = "Mkfs" // mkfs.xfs; mkfs.ext4 is installed too
	Netfilter      Tool = "Netfilter"
	Packages       Tool = "Packages" // the directory with petal's packages
	Perl           Tool = "Perl"
	Petal01        Tool = "Petal01"
	Petal02        Tool = "Petal02"
	Petal03        Tool = "Petal03"
	Petal04        Tool = "Petal04"
	PostgreSQL     Tool = "PostgreSQL" // like Guest, with PostgreSQL 15
	PowerShell     Tool = "PowerShell"
	Prometheus     Tool = "Prometheus" // the directory with prometheus and promtool
	QEMU           Tool = "QEMU"
	Script         Tool = "Script"
	Strace         Tool = "Strace"
	TrafficControl Tool = "TrafficControl"
	Weed           Tool = "Weed"
)

// Source says where a tool comes from. Its shell commands run in tools/test.
type Source struct {
	Debian string // the packages to install if Check fails
	Check  string // prints the path of the program that these packages provide
	Script string // prints the path of a tool in the cache directory, and creates it first if "fetch" is appended
	Long   bool   // make test does not need the tool
}

// Sources has the source of each tool. A package whose service would claim drives or ports is never installed; a
// script unpacks it.
var Sources = map[Tool]Source{
	Axe:            {Debian: "npm", Check: "./axe.sh || command -v npm", Script: "./axe.sh"},
	Busybox:        {Debian: "busybox", Check: "command -v busybox"},
	Chromium:       {Debian: "chromium-driver", Check: "command -v chromedriver"},
	Compiler:       {Debian: "gcc libc6-dev", Check: "test -e /usr/include/stdlib.h && command -v cc"},
	CSIModules:     {Script: "go -C ../../appliance/csi list -deps -test -tags guest ./... >/dev/null && true"},
	Debian13:       {Script: "RELEASE=trixie ./guest.sh", Long: true},
	Debootstrap:    {Debian: "debootstrap", Check: "command -v debootstrap", Long: true},
	Fio:            {Debian: "gcc make pkg-config libiscsi-dev", Check: "pkg-config libiscsi && command -v make && command -v cc", Script: "./fio.sh"},
	Guest:          {Script: "./guest.sh"},
	IPXE:           {Debian: "qemu-system-x86 ipxe-qemu", Check: "command -v qemu-system-x86_64", Long: true},
	Kubernetes:     {Script: "./kubelet.sh", Long: true},
	Libiscsi:       {Debian: "libiscsi-bin", Check: "command -v iscsi-test-cu"},
	Libvirt:        {Script: "MORE='libvirt-daemon libvirt-clients libvirt-daemon-driver-storage-iscsi-direct' ./guest.sh", Long: true},
	Losetup:        {Debian: "mount", Check: "command -v losetup"},
	Machine:        {Debian: "debootstrap e2fsprogs", Check: "command -v debootstrap && command -v debugfs", Script: "./machine.sh", Long: true},
	MinIO:          {Script: "./conda.sh minio minio-server=2025.01.20.14.49.07", Long: true},
	Mkfs:           {Debian: "xfsprogs e2fsprogs", Check: "command -v mkfs.ext4 >/dev/null && command -v mkfs.xfs"},
	Netfilter:      {Debian: "nftables", Check: "command -v nft", Long: true},
	Packages:       {Script: "./packages.sh", Long: true},
	Perl:           {Debian: "perl", Check: "perl -MJSON::PP -e 1 && command -v perl"},
	Petal01:        {Script: "./released.sh 46ce3d5", Long: true},
	Petal02:        {Script: "./released.sh 430552f", Long: true},
	Petal03:        {Script: "./released.sh bb2eeb9c", Long: true},
	Petal04:        {Script: "./released.sh 02d70c5a"},
	PostgreSQL:     {Script: "MORE='postgresql-15 dash' ./guest.sh", Long: true},
	PowerShell:     {Script: "./conda.sh pwsh powershell=7.6.6"},
	Prometheus:     {Script: "./prometheus.sh"},
	QEMU:           {Debian: "qemu-utils qemu-block-extra", Check: "ls /usr/lib*/{,*/}qemu/block-iscsi.so | grep -q . && command -v qemu-img"},
	Script:         {Debian: "bsdutils", Check: "command -v script"},
	Strace:         {Debian: "strace", Check: "command -v strace"},
	TrafficControl: {Debian: "iproute2", Check: "command -v tc"},
	Weed:           {Script: "./conda.sh weed seaweedfs=4.18", Long: true},
}

// Need returns the path of a tool. If the tool is missing, it ends the test as Lacks does.
func Need(t testing.TB, tool Tool) string {
	t.Helper()
	path, err := tool.find("")
	if err != nil {
		Lacks(t, "%v; make deps installs it", err)
	}
	return path
}

// Fetch creates the tool if it has a script, and returns an error if it is still missing. It may use the network and
// take minutes. It does not install Debian packages.
func (tool Tool) Fetch() error {
	_, err := tool.find(" fetch")
	return err
}

// MissingPackages returns the Debian packages that must be installed for the tool.
func (tool Tool) MissingPackages() []string {
	if _, err := shell(Sources[tool].Check); err != nil {
		return strings.Fields(Sources[tool].Debian)
	}
	return nil
}

func (tool Tool) find(argument string) (string, error) {
	source := Sources[tool]
	path, err := shell(source.Check)
	if err != nil {
		return "", fmt.Errorf("%s is missing (apt install %s)", tool, source.Debian)
	}
	if source.Script != "" {
		if path, err = shell(source.Script + argument); err != nil {
			return "", fmt.Errorf("%s is missing: %w", tool, err)
		}
	}
	return path, nil
}

// shell runs a command in tools/test, and returns its output.
func shell(command string) (string, error) {
	var complaint strings.Builder
	cmd := exec.Command("bash", "-c", command)
	cmd.Dir, cmd.Stderr = scripts, &complaint
	out, err := cmd.Output()
	if err != nil {
		return "", errors.New(cmp.Or(strings.TrimSpace(complaint.String()), err.Error()))
	}
	return strings.TrimSpace(string(out)), nil
}

// scripts is the directory tools/test. It is found before a test can change its working directory.
var scripts = func() string {
	dir, _ := os.Getwd()
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "tools", "testenv")); err == nil {
			break
		}
	}
	return filepath.Join(dir, "tools", "test")
}()
