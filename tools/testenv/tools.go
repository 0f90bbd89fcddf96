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
	From   Level  // the lowest level at which tests may use the tool
}

// Sources has the source of each tool. A package whose service would claim drives or ports is never installed; a
// script unpacks it.
var Sources = map[Tool]Source{
	Axe:         {Debian: "npm", Check: "./axe.sh || command -v npm", Script: "./axe.sh", From: LevelCI},
	Busybox:     {Debian: "busybox", Check: "command -v busybox", From: LevelTest},
	Chromium:    {Debian: "chromium-driver", Check: "command -v chromedriver", From: LevelCI},
	Compiler:    {Debian: "gcc libc6-dev", Check: "test -e /usr/include/stdlib.h && command -v cc", From: LevelCI},
	CSIModules:  {Script: "go -C ../../appliance/csi list -deps -test -tags guest ./... >/dev/null && true", From: LevelCI},
	Debian13:    {Script: "RELEASE=trixie ./guest.sh", From: LevelLong},
	Debootstrap: {Debian: "debootstrap", Check: "command -v debootstrap", From: LevelLong},
	Fio: {Debian: "gcc make pkg-config libiscsi-dev", Check: "pkg-config libiscsi && command -v make && command -v cc",
		Script: "./fio.sh", From: LevelCI},
	Guest:          {Script: "./guest.sh", From: LevelCI},
	IPXE:           {Debian: "qemu-system-x86 ipxe-qemu", Check: "command -v qemu-system-x86_64", From: LevelLong},
	Kubernetes:     {Script: "./kubelet.sh", From: LevelLong},
	Libiscsi:       {Debian: "libiscsi-bin", Check: "command -v iscsi-test-cu", From: LevelTest},
	Libvirt:        {Script: "MORE='libvirt-daemon libvirt-clients libvirt-daemon-driver-storage-iscsi-direct' ./guest.sh", From: LevelLong},
	Losetup:        {Debian: "mount", Check: "command -v losetup", From: LevelTest},
	Machine:        {Debian: "debootstrap e2fsprogs", Check: "command -v debootstrap && command -v debugfs", Script: "./machine.sh", From: LevelLong},
	MinIO:          {Script: "./conda.sh minio minio-server=2025.01.20.14.49.07", From: LevelLong},
	Mkfs:           {Debian: "xfsprogs e2fsprogs", Check: "command -v mkfs.ext4 >/dev/null && command -v mkfs.xfs", From: LevelCI},
	Netfilter:      {Debian: "nftables", Check: "command -v nft", From: LevelLong},
	Packages:       {Script: "./packages.sh", From: LevelLong},
	Perl:           {Debian: "perl", Check: "perl -MJSON::PP -e 1 && command -v perl", From: LevelTest},
	Petal01:        {Script: "./released.sh 46ce3d5", From: LevelLong},
	Petal02:        {Script: "./released.sh 430552f", From: LevelLong},
	Petal03:        {Script: "./released.sh bb2eeb9c", From: LevelLong},
	Petal04:        {Script: "./released.sh 02d70c5a", From: LevelCI},
	PostgreSQL:     {Script: "MORE='postgresql-15 dash' ./guest.sh", From: LevelLong},
	PowerShell:     {Script: "./conda.sh pwsh powershell=7.6.6", From: LevelCI},
	Prometheus:     {Script: "./prometheus.sh", From: LevelCI},
	QEMU:           {Debian: "qemu-utils qemu-block-extra", Check: "ls /usr/lib*/{,*/}qemu/block-iscsi.so | grep -q . && command -v qemu-img", From: LevelCI},
	Script:         {Debian: "bsdutils", Check: "command -v script", From: LevelTest},
	Strace:         {Debian: "strace", Check: "command -v strace", From: LevelTest},
	TrafficControl: {Debian: "iproute2", Check: "command -v tc", From: LevelTest},
	Weed:           {Script: "./conda.sh weed seaweedfs=4.18", From: LevelLong},
}

// Need returns the path of a tool. It leaves the test to the tool's level. If the tool is missing, it ends the test as Lacks does.
func Need(t testing.TB, tool Tool) string {
	t.Helper()
	leaveTo(t, Sources[tool].From)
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
