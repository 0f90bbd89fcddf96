package demo

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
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
	"time"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/cluster/mounts"
	"petal/cluster/phrase"
)

const (
	startTimeout = 60 * time.Second // recovery takes at most 3 s, but formatting may take longer on a slow drive
	stopTimeout  = 30 * time.Second // longer than node.drain_timeout
)

// Node is a process that runs `petal node serve`. It reports through NOTIFY_SOCKET when it is ready.
//
//	start --> READY=1 --> ... --> SIGTERM --> exited
//	   \--> exited before READY: its last message is the error
type Node struct {
	Portal    string // address for hosts
	Dashboard string // address of the API and the dashboard

	demo        *Demo // nil if another process runs the demo
	index       int
	dir         string
	peers       string // address for other nodes
	incarnation uint64 // of the process that this demo has started

	cmd    *exec.Cmd
	notify *net.UnixConn
	ready  chan struct{} // closed at READY=1
	exited chan struct{} // closed when the process has ended
}

func newNode(d *Demo, index, port int) *Node {
	address := func(network int) string { return fmt.Sprintf("127.0.%d.%d:%d", network, index, port) }
	return &Node{demo: d, index: index, dir: nodeDir(d.Dir, index), Portal: address(0), peers: address(1), Dashboard: address(2)}
}

func nodeDir(dir string, index int) string { return filepath.Join(dir, "n"+strconv.Itoa(index)) }

func (n *Node) Client() *api.Client { return api.NewClient(n.Socket()) }

func (n *Node) file() string   { return filepath.Join(n.dir, "petal.toml") }
func (n *Node) Socket() string { return filepath.Join(n.dir, "admin.sock") }
func (n *Node) log() string    { return filepath.Join(n.dir, "log") }

func (n *Node) write() error {
	if err := os.MkdirAll(n.dir, 0o700); err != nil {
		return err
	}
	return os.WriteFile(n.file(), n.config(), 0o600)
}

// nodeEnvironment lets a node keep its data in memory, where many systems have their temporary directory, and its backups
// on the same file system.
func nodeEnvironment() []string { return append(os.Environ(), mounts.ThrowawayVariable+"=1") }

// runOffline runs a petal command on the node's directory while the node is stopped.
func (n *Node) runOffline(ctx context.Context, args ...string) error {
	if err := n.write(); err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "/proc/self/exe", append(args, "--config", n.file())...)
	cmd.Args[0] = os.Args[0]
	cmd.Env = nodeEnvironment()
	text, err := cmd.CombinedOutput()
	if err != nil {
		text, hint := lastError(text)
		return config.WithHint(fmt.Errorf("node %d: petal %s: %s", n.index, strings.Join(args[:2], " "), cmp.Or(text, err.Error())), hint)
	}
	return nil
}

func (n *Node) start() error {
	if err := n.write(); err != nil {
		return err
	}
	// Ctrl-C at the terminal must reach only the demo. If the demo is killed, its nodes stop.
	return n.launch(os.O_TRUNC, &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM})
}

// launch starts the node's process. mode is os.O_TRUNC or os.O_APPEND, and applies to its log file.
func (n *Node) launch(mode int, attr *syscall.SysProcAttr) error {
	log, err := os.OpenFile(n.log(), os.O_CREATE|os.O_WRONLY|mode, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	// An abstract socket leaves no file behind, and its name does not depend on the length of the directory's
	// path.
	address := fmt.Sprintf("@petal-demo-%d-%d", os.Getpid(), n.index)
	if n.notify, err = net.ListenUnixgram("unixgram", &net.UnixAddr{Name: address, Net: "unixgram"}); err != nil {
		return err
	}
	n.ready, n.exited = make(chan struct{}), make(chan struct{})
	n.cmd = exec.Command("/proc/self/exe", "serve", "--config", n.file())
	n.cmd.Args[0] = os.Args[0]
	n.cmd.Stderr = log
	n.cmd.Env = append(nodeEnvironment(), "NOTIFY_SOCKET="+address)
	n.cmd.SysProcAttr = attr
	started := make(chan error)
	go n.run(started)
	go n.listen()
	return <-started
}

// run starts the process and waits for it, on one locked thread. That is necessary because Linux sends the
// parent-death signal when the thread that forked exits.
func (n *Node) run(started chan<- error) {
	runtime.LockOSThread()
	err := n.cmd.Start()
	started <- err
	if err == nil {
		n.cmd.Wait()
	}
	n.notify.Close()
	close(n.exited)
}

func (n *Node) listen() {
	buf := make([]byte, 4096)
	var once sync.Once
	for {
		size, err := n.notify.Read(buf)
		if err != nil {
			return
		}
		for line := range strings.Lines(string(buf[:size])) {
			if strings.TrimSpace(line) == "READY=1" {
				once.Do(func() { close(n.ready) })
			}
		}
	}
}

func (n *Node) config() []byte {
	text := fmt.Sprintf(`# written by petal demo at each start
[node]
name = "n%d"
dir = %q
[[portal]]
listen = %q
[admin]
socket = %q
listen = %q
[[brick]]
path = %q
`, n.index, n.dir, n.Portal, n.Socket(), n.Dashboard, filepath.Join(n.dir, "brick"))
	conf, nodes := n.demo.conf, int64(len(n.demo.Nodes))
	if nodes > 1 { // the nodes share one machine and one drive
		text += fmt.Sprintf(`journal = "%s"
[cluster]
listen = %q
plain = %v
[time]
scale = %v
[cache]
size = "%s"
`, phrase.CompactSize(config.MinJournal), n.peers, conf.Plain, conf.Scale, phrase.CompactSize(uint64(max(config.MinCache,
			config.DefaultCache()/nodes&^(1<<20-1)))))
	}
	for _, key := range conf.Settings {
		text = withSetting(text, key)
	}
	return []byte(text)
}

// withSetting writes TABLE.KEY=VALUE into the text of a configuration, replacing an existing value of the key.
func withSetting(text, setting string) string {
	keyOf := func(line string) string {
		key, _, _ := strings.Cut(line, "=")
		return strings.TrimSpace(key)
	}
	table, line, _ := strings.Cut(setting, ".")
	out, inside, found := "", false, false
	for old := range strings.Lines(text) {
		if strings.HasPrefix(old, "[") {
			if inside = strings.Trim(old, "[]\n") == table; inside {
				old, found = old+line+"\n", true
			}
		} else if inside && keyOf(old) == keyOf(line) {
			continue
		}
		out += old
	}
	if !found {
		out += "[" + table + "]\n" + line + "\n"
	}
	return out
}

// waitServing waits until the node is ready and has a lease. If the parameter others is true, it also waits until
// the node knows that all other nodes are up. Without that wait, an initiator that logs in early would get a unit
// attention when the node learns of the other nodes.
func (n *Node) waitServing(ctx context.Context, others bool) error {
	return n.waitUntil(ctx, func(c api.Cluster) bool { return c.Lease && (!others || c.Up == c.Nodes) })
}

// waitUntil waits until the node is ready, and its view of the cluster satisfies done.
func (n *Node) waitUntil(ctx context.Context, done func(api.Cluster) bool) error {
	ready, problem := n.ready, "is not ready"
	timeout := time.After(startTimeout)
	var poll <-chan time.Time
	for {
		select {
		case <-ready:
			ready, problem = nil, "has no lease from the cluster"
			timeout, poll = time.After(startTimeout), time.Tick(20*time.Millisecond)
		case <-poll:
		case <-n.exited:
			return n.failure()
		case <-ctx.Done():
			return config.WithHint(fmt.Errorf("interrupted while node %d was starting", n.index), "nothing was lost")
		case <-timeout:
			return config.WithHint(fmt.Errorf("node %d %s after %v", n.index, problem, startTimeout), "see "+n.log())
		}
		st, err := n.Client().Status(ctx)
		if at := slices.IndexFunc(st.Conditions, func(c api.Condition) bool { return c.Code == "address-unavailable" }); at >= 0 {
			return config.WithHint(fmt.Errorf("node %d: %s", n.index, st.Conditions[at].Message),
				"stop the program that uses the port, or choose another --port")
		}
		if err == nil && done(st.Cluster) {
			n.incarnation = st.Incarnation
			return nil
		}
	}
}

// failure returns the error that the node printed before it ended without becoming ready.
func (n *Node) failure() error {
	log, _ := os.ReadFile(n.log())
	text, hint := lastError(log)
	return config.WithHint(fmt.Errorf("node %d did not start: %s", n.index, cmp.Or(text, "it ended: "+n.cmd.ProcessState.String())),
		cmp.Or(hint, "see "+n.log()))
}

// lastError finds the last error, with its hint, that petal has printed in a log.
func lastError(log []byte) (text, hint string) {
	for line := range bytes.Lines(log) {
		if s, ok := bytes.CutPrefix(line, []byte("petal: ")); ok {
			text = string(bytes.TrimSpace(s))
		}
		if s, ok := bytes.CutPrefix(line, []byte("hint: ")); ok {
			hint = string(bytes.TrimSpace(s))
		}
	}
	return text, hint
}

// stop stops the node, even if its original process was killed and another one was started.
func (n *Node) stop() {
	if n.cmd == nil || n.cmd.Process == nil {
		return
	}
	n.cmd.Process.Signal(syscall.SIGTERM)
	n.cmd.Process.Signal(syscall.SIGCONT) // it may be paused
	select {
	case <-n.exited:
	case <-time.After(stopTimeout):
		n.cmd.Process.Kill()
		<-n.exited
	}
	if pid := n.successor(); pid != 0 {
		endProcess(pid)
	}
}

// successor returns the process ID of the node's successor, which is a process that `petal demo start` has
// started in place of the original one. It takes the ID from the node's pid file. It returns 0 if that
// process does not serve this directory, or if it is the process that n itself has started.
func (n *Node) successor() int {
	text, err := os.ReadFile(filepath.Join(n.dir, "pid"))
	if err != nil {
		return 0
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || pid <= 1 || n.cmd != nil && n.cmd.Process != nil && pid == n.cmd.Process.Pid {
		return 0
	}
	line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if err != nil || !bytes.Contains(line, []byte("\x00"+n.file()+"\x00")) {
		return 0
	}
	return pid
}

// awaitSuccessorEnd waits until a successor has started and ended. It returns the successor's incarnation, or 0 if
// it ended before it reported one.
func (n *Node) awaitSuccessorEnd(ctx context.Context) (incarnation uint64) {
	poll := time.Tick(successorPoll)
	for {
		select {
		case <-poll:
		case <-ctx.Done():
			return 0
		}
		p, err := n.open()
		if err != nil {
			continue
		}
		defer p.close()
		for client := n.Client(); ctx.Err() == nil && !p.wait(successorPoll); {
			if incarnation == 0 {
				st, _ := client.Status(ctx)
				incarnation = st.Incarnation
			}
		}
		return incarnation
	}
}

// successorPoll is the polling interval of awaitSuccessorEnd. At this interval the demo checks whether a dead
// node was restarted. While the new process runs, awaitSuccessorEnd checks at the same interval whether the demo
// is ending.
const successorPoll = 100 * time.Millisecond

// endProcess stops a process that is not a child of the demo. It sends SIGTERM, waits, and then
// sends SIGKILL.
func endProcess(pid int) {
	p, err := openProcess(pid)
	if err != nil {
		return
	}
	defer p.close()
	p.signal(syscall.SIGTERM)
	p.signal(syscall.SIGCONT)
	if !p.wait(stopTimeout) {
		p.signal(syscall.SIGKILL)
		p.wait(killTimeout)
	}
}
