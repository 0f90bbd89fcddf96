package integration

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"petal/tools/testenv"
)

// guest is a separate host with a real Linux kernel: User-mode Linux, which boots in seconds, with Debian's
// open-iscsi, multipath-tools and sg3-utils. A shell on its console runs commands, and keeps variables,
// functions and background jobs between them. The guest reaches the nodes' portals at their usual addresses
// in 127.0.0.0/8.
type guest struct {
	shell
	spare   shell // on a second console; it answers while the first shell is stuck in a script
	cmd     *exec.Cmd
	address net.IP // at which other guests reach it
	again   func() // boots the kernel with the same arguments
}

// shell is a shell that accepts commands for the duration of a test.
type shell struct {
	name   string // the host's name; for a guest, also its initiator's
	input  io.Writer
	output *bufio.Reader
	from   *os.File // the source of output
}

// These limits keep a test from hanging; a quiet machine needs seconds.
const (
	bootLimit  = 5 * time.Minute
	guestLimit = 5 * time.Minute // for a script
	awaitLimit = 3 * time.Minute // for an await in it
)

// gaveUp starts the line that await prints on a timeout. That line fails the test, whatever the script does
// next.
const gaveUp = "await gave up: "

// ownNetwork is set in a process that has its own network namespace.
const ownNetwork = "PETAL_TEST_NETWORK"

// moveToOwnNetwork re-executes the process in a new network namespace with only a loopback interface. Its
// ports and the guests' addresses then conflict with nothing, and disappear with the last process. It returns
// if it lacks the permission.
func moveToOwnNetwork() error {
	if os.Getenv(ownNetwork) != "" || os.Geteuid() != 0 {
		return nil
	}
	runtime.LockOSThread() // the namespace is this thread's
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		runtime.UnlockOSThread()
		return nil
	}
	if err := linkUp("lo", nil); err != nil {
		return err
	}
	return syscall.Exec("/proc/self/exe", os.Args, append(os.Environ(), ownNetwork+"=1"))
}

// linkUp brings an interface up, with a /24 address if one is given.
func linkUp(name string, address net.IP) error {
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(socket)
	request, err := unix.NewIfreq(name)
	if err != nil {
		return err
	}
	if address != nil {
		for _, set := range []struct {
			what    uint
			address net.IP
		}{{unix.SIOCSIFADDR, address}, {unix.SIOCSIFNETMASK, net.IPv4(255, 255, 255, 0)}} {
			if err := request.SetInet4Addr(set.address.To4()); err != nil {
				return err
			}
			if err := unix.IoctlIfreq(socket, set.what, request); err != nil {
				return fmt.Errorf("address of %s: %w", name, err)
			}
		}
	}
	request.SetUint16(unix.IFF_UP | unix.IFF_RUNNING)
	if err := unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, request); err != nil {
		return fmt.Errorf("%s up: %w", name, err)
	}
	return nil
}

// makeTap makes a network interface whose other end is a guest's.
func makeTap(name string, address net.IP) error {
	tun, err := os.OpenFile("/dev/net/tun", os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer tun.Close()
	request, err := unix.NewIfreq(name)
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
	if err := unix.IoctlIfreq(int(tun.Fd()), unix.TUNSETIFF, request); err != nil {
		return fmt.Errorf("a tap of /dev/net/tun: %w", err)
	}
	if err := unix.IoctlSetInt(int(tun.Fd()), unix.TUNSETPERSIST, 1); err != nil {
		return err
	}
	if err := linkUp(name, address); err != nil {
		return err
	}
	// Guests speak to the nodes' loopback addresses, and to each other.
	conf := "/proc/sys/net/ipv4/conf/" + name
	return errors.Join(os.WriteFile(conf+"/route_localnet", []byte("1"), 0), os.WriteFile(conf+"/forwarding", []byte("1"), 0))
}

// needGuests returns the directory of the guests' root file system, or skips the test with a visible message
// if guests cannot run.
func needGuests(t testing.TB) string {
	t.Helper()
	switch _, err := os.Stat("/dev/net/tun"); {
	case os.Geteuid() != 0:
		testenv.Lacks(t, "a guest with a Linux kernel needs root, for its network")
	case err != nil:
		testenv.Lacks(t, "a guest with a Linux kernel needs /dev/net/tun (modprobe tun): %v", err)
	case os.Getenv(ownNetwork) == "":
		testenv.Lacks(t, "a guest with a Linux kernel needs a network namespace (CAP_SYS_ADMIN)")
	}
	return testenv.Need(t, testenv.Guest)
}

// guestSetup is the script that sets up a newly booted guest. The root file system is read-only and shared by
// all guests.
const guestSetup = `
export PATH=/usr/sbin:/usr/bin HOME=/root LC_ALL=C LIBMOUNT_FORCE_MOUNT2=always
mount -t proc proc /proc; mount -t sysfs sys /sys; mkdir -p /dev/shm /dev/pts
mount -t tmpfs tmpfs /run; mount -t tmpfs tmpfs /tmp
cp -a /etc /tmp/etc; mount --bind /tmp/etc /etc
cp -a /var /tmp/var; mount --bind /tmp/var /var
mkdir -p /run/lock /run/udev; ln -sfn /proc/self/fd /dev/fd
ip() { busybox ip "$@"; }
ip addr add $address/24 dev eth0; ip link set eth0 up
echo 1 >/proc/sys/net/ipv4/conf/eth0/route_localnet
ip route add 127.0.0.0/8 via $gateway # the guest has no loopback of its own
ip route add 10.77.0.0/16 via $gateway # other guests
/usr/lib/systemd/systemd-udevd --daemon
modprobe -a iscsi_tcp sd_mod sg
echo "InitiatorName=$initiator" >/etc/iscsi/initiatorname.iscsi
iscsid
( (stty raw -echo; echo ready; cat | bash) <>/dev/tty1 >&0 2>&0 &) # the spare shell
mkfifo /run/never # reading it is a pause without a process, which is expensive here
# await COMMAND: until what the kernel or a daemon brings about is there. $awaited has its output.
await() {
	local last=$((SECONDS + await_seconds))
	awaited=/run/awaited.$BASHPID
	until "$@" >"$awaited" 2>&1; do
		if ((SECONDS > last)); then
			echo "` + gaveUp + `$* (after $await_seconds s); it said last:" $(tail -c 400 "$awaited") >&2
			return 1
		fi
		read -rt 0.1 <>/run/never || true
	done
}
# login TARGET PORTAL: makes the disk of LUN 0 /dev/TARGET, for a short name of the target
login() {
	iscsiadm -m node -T "iqn.2026-11.petal:$1" -p "$2" --login || return
	local path="/dev/disk/by-path/ip-$2-iscsi-iqn.2026-11.petal:$1-lun-0"
	await test -b "$path"
	ln -sf "$(readlink -f "$path")" "/dev/$1"
}
logout() { iscsiadm -m node --logoutall=all && udevadm settle; } # or the next login may find an old link
# setting NAME VALUE: for all sessions that begin later
setting() { iscsiadm -m node -o update -n "$1" -v "$2"; }
# paths N: whether multipathd has that many active paths
paths() { [ "$(multipathd show paths format %t | grep -c active)" = "$1" ]; }
`

// startGuest boots a guest, number 1 to 200. The options are further arguments for its kernel, such as mem=1G.
func startGuest(t testing.TB, root string, number int, options ...string) *guest {
	t.Helper()
	gateway, address := net.IPv4(10, 77, byte(number), 1), net.IPv4(10, 77, byte(number), 2)
	g := &guest{shell: shell{name: fmt.Sprintf("iqn.2026-11.petal.test:host%d", number)}, address: address}
	tap := fmt.Sprintf("guest%d", number)
	if err := makeTap(tap, gateway); err != nil {
		t.Fatal(err)
	}
	args := append([]string{"mem=320M", "rootfstype=hostfs", "rootflags=" + root, "ro", "eth0=tuntap," + tap, "loglevel=1"}, options...)
	args = append(args, "con0=fd:0,fd:1", "con1=fd:3")
	g.boot(t, root, nil, append(args, "init=/bin/bash", "--", "-c", `"stty raw -echo; echo; echo started; cat | bash"`)...)
	t.Cleanup(func() {
		if t.Failed() {
			text, err := g.describe(time.Minute)
			t.Logf("the kernel and the threads of %s (error: %v):\n%s", g.name, err, text)
		}
		g.kill()
	})
	g.must(t, fmt.Sprintf("address=%v gateway=%v initiator=%s await_seconds=%.0f\n%s", address, gateway, g.name, awaitLimit.Seconds(), guestSetup))
	if out, err := g.spare.await("ready", guestLimit); err != nil {
		t.Fatalf("the guest's spare shell does not start: %v\n%s", err, out)
	}
	return g
}

// boot starts a kernel with the given arguments, and waits for its shell.
func (g *guest) boot(t testing.TB, root string, log io.Writer, args ...string) {
	t.Helper()
	dir := t.TempDir()
	g.again = func() { g.boot(t, root, log, args...) }
	g.cmd = exec.Command(filepath.Join(root, "usr/bin/linux.uml"), append([]string{"uml_dir=" + dir + "/", "con=null"}, args...)...)
	g.cmd.Env = []string{"HOME=" + dir, "TMPDIR=" + memoryDir(dir)}
	if shim := filepath.Join(filepath.Dir(root), "xstate.so"); unix.Access(shim, unix.R_OK) == nil { // see tools/test/guest-xstate.c
		g.cmd.Env = append(g.cmd.Env, "LD_PRELOAD="+shim)
	}
	g.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	g.cmd.Stderr = log
	input, err := g.cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	output, err := g.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	g.input, g.from, g.output = input, output.(*os.File), bufio.NewReader(output)
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		t.Fatal(err)
	}
	ours, theirs := os.NewFile(uintptr(pair[0]), "console"), os.NewFile(uintptr(pair[1]), "console")
	t.Cleanup(func() { ours.Close() })
	defer theirs.Close()
	g.spare, g.cmd.ExtraFiles = shell{name: g.name, input: ours, from: ours, output: bufio.NewReader(ours)}, []*os.File{theirs}
	if err := g.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	if err := hasten(g.cmd.Process.Pid); err != nil {
		t.Log("the guest will be slow: ", err)
	}
	// The kernel has set up its timers once its shell runs, or after a minute if the boot hangs.
	kernel := g.cmd.Process
	repeat := sync.OnceFunc(func() { go repeatSignals(kernel) })
	defer time.AfterFunc(time.Minute, repeat).Stop()
	if out, err := g.await("started", bootLimit); err != nil {
		t.Fatalf("the guest does not start: %v\n%s", err, out)
	}
	repeat()
}

// describe returns the end of the kernel's messages, and the state, CPU time and command line of each thread of a program.
func (g *guest) describe(limit time.Duration) (string, error) {
	_, text, err := g.spare.do(`dmesg | tail -60
		for thread in /proc/[0-9]*/task/*; do
			mapfile -d '' command <$thread/cmdline && ((${#command[@]})) && read -ra s <$thread/stat || continue
			echo "${s[*]:0:3} parent=${s[3]} faults=${s[9]} user=${s[13]}0ms system=${s[14]}0ms: ${command[*]}"
		done`, limit)
	return text, err
}

// TestStuckGuest checks that a guest tells what it is doing when a script does not end.
func TestStuckGuest(t *testing.T) {
	testenv.Long(t)
	g := startGuest(t, needGuests(t), 1)
	fmt.Fprintln(g.input, `echo -n spinner >/proc/$$/comm; echo spinning; while :; do :; done`)
	if out, err := g.await("spinning", guestLimit); err != nil {
		t.Fatal(out, err)
	}
	if text, err := g.describe(guestLimit); err != nil || !strings.Contains(text, "(spinner) R") || !strings.Contains(text, "iscsi: registered transport") {
		t.Fatalf("error %v:\n%s", err, text)
	}
}

// guestsOn counts the guests of all tests that are pinned to a CPU.
func guestsOn(cpu int) (guests int) {
	processes, _ := os.ReadDir("/proc")
	for _, p := range processes {
		pid, _ := strconv.Atoi(p.Name())
		name, _ := os.ReadFile("/proc/" + p.Name() + "/comm")
		group, _ := unix.Getpgid(pid)
		var set unix.CPUSet
		if string(name) == "linux.uml\n" && group == pid && unix.SchedGetaffinity(pid, &set) == nil && set.Count() == 1 && set.IsSet(cpu) {
			guests++
		}
	}
	return guests
}

// hasten pins a guest and its child processes to the CPU with the fewest guests, and raises their priority. The guest's kernel and
// programs alternate at every system call and page fault. Waking another CPU for each switch would dominate
// their run time, and on a busy machine each switch would queue behind the nodes' threads.
func hasten(pid int) error {
	if err := unix.Setpriority(unix.PRIO_PGRP, pid, -15); err != nil {
		return err // pinning without priority is worse than no pinning
	}
	os.WriteFile(fmt.Sprintf("/proc/%d/autogroup", pid), []byte("-5"), 0) // its session's priority, if the kernel has those
	var allowed, one unix.CPUSet
	if err := unix.SchedGetaffinity(0, &allowed); err != nil {
		return err
	}
	var cpus []int
	for cpu := 0; len(cpus) < allowed.Count(); cpu++ {
		if allowed.IsSet(cpu) {
			cpus = append(cpus, cpu)
		}
	}
	rand.Shuffle(len(cpus), func(i, j int) { cpus[i], cpus[j] = cpus[j], cpus[i] }) // two tests may choose at the same time
	one.Set(slices.MinFunc(cpus, func(a, b int) int { return guestsOn(a) - guestsOn(b) }))
	return unix.SchedSetaffinity(pid, &one)
}

// restart shuts a guest with systemd down, and boots it as a new process. On a reboot, the kernel would execute itself
// again, which does not always succeed.
func (g *guest) restart(t testing.TB) {
	t.Helper()
	fmt.Fprintln(g.input, "systemctl poweroff")
	if out, err := g.await("=never=", bootLimit); err != io.EOF {
		t.Fatalf("the guest does not power off: %v\n%s", err, out)
	}
	g.kill()
	g.again()
}

// startMultipath starts multipathd with the settings that petal ships, on a host that combines all disks with several paths.
func (g *guest) startMultipath(t testing.TB) {
	t.Helper()
	conf, err := os.ReadFile("../../packaging/multipath/petal.conf")
	if err != nil {
		t.Fatal(err)
	}
	g.must(t, "mkdir -p /etc/multipath/conf.d && cat >/etc/multipath/conf.d/petal.conf <<'END'\n"+string(conf)+"\nEND")
	g.must(t, `printf 'defaults {\n\tfind_multipaths yes\n}\n' >/etc/multipath.conf && modprobe -a dm-multipath dm-service-time && multipathd`)
}

// kill simulates a power failure.
func (g *guest) kill() {
	if g.cmd.ProcessState == nil { // once the process has been reaped, its ID may be reused
		syscall.Kill(-g.cmd.Process.Pid, syscall.SIGKILL)
		g.cmd.Wait()
	}
}

// memoryDir returns the directory for the mapped file that backs a guest's memory.
func memoryDir(other string) string {
	var fs unix.Statfs_t
	if err := unix.Statfs("/dev/shm", &fs); err == nil && fs.Bavail*uint64(fs.Bsize) > 1<<30 {
		return "/dev/shm"
	}
	return other
}

// await reads until a line that begins with a word, which it returns last.
func (s *shell) await(word string, limit time.Duration) (string, error) {
	s.from.SetReadDeadline(time.Now().Add(limit))
	var text strings.Builder
	for {
		line, err := s.output.ReadString('\n')
		text.WriteString(line)
		if err != nil || strings.HasPrefix(line, word) {
			return text.String(), err
		}
	}
}

// do runs a script, as a function so that it can return.
func (s *shell) do(script string, limit time.Duration) (status int, output string, err error) {
	const end = "=end="
	go fmt.Fprintf(s.input, "_do() {\n%s\n}\n_do </dev/null 2>&1\nprintf '\\n%s %%d\\n' $?\n", script, end)
	output, err = s.await(end, limit)
	if err != nil {
		return 0, output, err
	}
	output, last, _ := strings.Cut(output, "\n"+end)
	_, err = fmt.Sscan(last, &status)
	return status, strings.TrimSpace(output), err
}

// run runs a script and returns its status and all that it printed.
func (s *shell) run(t testing.TB, script string) (status int, output string) {
	t.Helper()
	status, output, err := s.do(script, guestLimit)
	if _, what, ok := strings.Cut(output, gaveUp); ok {
		what, _, _ = strings.Cut(what, "\n")
		s.fail(t, gaveUp+what, script, output)
	} else if err != nil {
		s.fail(t, err.Error(), script, output)
	}
	return status, output
}

// must is run for scripts of which every command has to succeed.
func (s *shell) must(t testing.TB, script string) string {
	t.Helper()
	status, output := s.run(t, script)
	if status != 0 {
		s.fail(t, fmt.Sprint("status ", status), script, output)
	}
	return output
}

// fail fails the test because of a script. The first line has the key information, because summaries show
// only that line.
func (s *shell) fail(t testing.TB, why, script, output string) {
	t.Helper()
	words := strings.Join(strings.Fields(output), " ")
	t.Fatalf("%s: %s; the output ends with %q\n%s\n%s", s.name, why, words[max(0, len(words)-200):], strings.TrimSpace(script), output)
}
