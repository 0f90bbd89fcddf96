package integration

import (
	"fmt"
	"net"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"petal/tools/testenv"
)

// unitFamilies returns the address families that packaging/petal.service allows.
func unitFamilies(t *testing.T) (families []uint32) {
	t.Helper()
	unit, err := os.ReadFile("../../packaging/petal.service")
	if err != nil {
		t.Fatal(err)
	}
	known := map[string]uint32{"AF_UNIX": unix.AF_UNIX, "AF_INET": unix.AF_INET, "AF_INET6": unix.AF_INET6, "AF_NETLINK": unix.AF_NETLINK}
	for _, line := range regexp.MustCompile(`(?m)^RestrictAddressFamilies=(.*)`).FindAllSubmatch(unit, -1) {
		for _, name := range strings.Fields(string(line[1])) {
			if known[name] == 0 {
				t.Fatalf("the unit allows %s, which this test does not know", name)
			}
			families = append(families, known[name])
		}
	}
	return families
}

// restrictFamilies does to the processes that this test starts what RestrictAddressFamilies= does to a service.
// The filter belongs to the test's thread, which ends with the test.
func restrictFamilies(t *testing.T, families []uint32) {
	t.Helper()
	const load, equal, answer = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, unix.BPF_RET | unix.BPF_K
	const number, firstArgument = 0, 16 // offsets in struct seccomp_data, on a little-endian machine
	filter := []unix.SockFilter{{Code: load, K: number}, {Code: equal, K: unix.SYS_SOCKET, Jf: uint8(len(families) + 2)}, {Code: load, K: firstArgument}}
	for i, family := range families {
		filter = append(filter, unix.SockFilter{Code: equal, K: family, Jt: uint8(len(families) - i)})
	}
	filter = append(filter, unix.SockFilter{Code: answer, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EAFNOSUPPORT)},
		unix.SockFilter{Code: answer, K: unix.SECCOMP_RET_ALLOW})
	runtime.LockOSThread()
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		t.Fatal(err)
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if _, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(&program))); errno != 0 {
		t.Fatal(errno)
	}
}

// TestUnitAddresses runs a node with a wildcard portal under the systemd unit's socket restrictions. The
// cluster must learn the machine's addresses. If the unit forbids listing them, the status must report that.
func TestUnitAddresses(t *testing.T) {
	testenv.Long(t)
	if os.Getenv(ownNetwork) == "" {
		testenv.Lacks(t, "a portal at all addresses needs a network namespace (root, and CAP_SYS_ADMIN)")
	}
	start := func(t *testing.T, host string, families []uint32) *node {
		restrictFamilies(t, families)
		n := &node{dir: t.TempDir(), log: &syncBuffer{}}
		n.writeConfig(t, fmt.Sprintf("[[portal]]\nlisten = \"%s:%d\"\ngroup = 3\n[[brick]]\npath = %q\njournal = \"256MiB\"",
			host, freePort(t), n.dir+"/brick"))
		n.start(t)
		return n
	}
	without := func(family uint32) []uint32 {
		return slices.DeleteFunc(unitFamilies(t), func(f uint32) bool { return f == family })
	}
	t.Run("shipped", func(t *testing.T) {
		n := start(t, "0.0.0.0", unitFamilies(t))
		nodes, err := n.client().Nodes(t.Context())
		if st := n.status(t); err != nil || len(nodes[0].Portals) < 3 || len(st.Problems) > 0 {
			t.Errorf("the nodes are %+v (%v), and the problems %q", nodes, err, st.Problems)
		}
	})
	t.Run("without netlink", func(t *testing.T) {
		n := start(t, "0.0.0.0", without(unix.AF_NETLINK))
		eventually(t, healLimit, "the status names the cause", func() bool { return strings.Contains(fmt.Sprint(n.status(t).Problems), "AF_NETLINK") })
	})
	t.Run("without IPv6", func(t *testing.T) { // a kernel without IPv6 gives the same error
		n := start(t, "[::]", without(unix.AF_INET6))
		n.createDisk(t, "data", 1<<20)
		portals := n.status(t).Portals
		_, port, _ := net.SplitHostPort(portals[len(portals)-1].Listen)
		openDisk(t, "127.0.0.9:"+port, "iqn.2026-11.petal:data")
	})
}
