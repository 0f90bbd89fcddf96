package setup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/appliance/offline"
	"petal/cluster/mounts"
	"petal/cluster/phrase"
)

// Machine is the computer to set up. Setup changes it only by writing files and running programs. It runs them through the
// function in the field run, so that tests can substitute their own function.
type Machine struct {
	DryRun bool // report the steps as progress, but do not run them

	root string // prefix for the paths of files that setup reads and writes; empty except in tests
	run  func(ctx context.Context, input string, words ...string) (output string, err error)
}

// Local returns the machine that this process runs on.
func Local() *Machine { return &Machine{run: runProgram} }

// runProgram runs a program and returns its standard output. The error contains its standard error. The name
// "petal" means this executable.
func runProgram(ctx context.Context, input string, words ...string) (string, error) {
	name := words[0]
	if name == "petal" {
		self, err := os.Executable()
		if err != nil {
			return "", err
		}
		name = self
	}
	var out, stderr boundedText
	cmd := exec.CommandContext(ctx, name, words[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(input), &out, &stderr
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	cmd.WaitDelay = time.Second // a child of the program may keep the output open
	if err := cmd.Run(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		text := strings.TrimSpace(stderr.String())
		if words[0] != "petal" {
			return "", fmt.Errorf("%s: %s", strings.Join(words, " "), cmp.Or(text, err.Error()))
		}
		text = text[strings.LastIndex("\n"+text, "\npetal: "):] // skip the log lines
		text, hint, _ := strings.Cut(strings.TrimPrefix(text, "petal: "), "\nhint: ")
		return "", config.WithHint(errors.New(cmp.Or(text, err.Error())), hint)
	}
	return out.String(), nil
}

// boundedText collects the output of a program, and fails if the program prints without end.
type boundedText struct{ strings.Builder }

func (b *boundedText) Write(p []byte) (int, error) {
	if b.Len() > 16<<20 {
		return 0, errors.New("the output is too long")
	}
	return b.Builder.Write(p)
}

// inspect collects the facts that are relevant for the options.
func (m *Machine) inspect(ctx context.Context, o *Options) (*facts, error) {
	f := &facts{user: "petal", uuid: newUUID, adopts: o.Replace != "", member: offline.Member(m.root + config.DefaultDir)}
	if _, err := m.run(ctx, "", "id", "-u", f.user); err != nil {
		return nil, config.WithHint(errors.New("there is no user petal"), "install petal's package first, or see `Install` in docs/administration.md")
	}
	var errs [3]error
	if len(o.Hosts) == 0 || o.Nodes == "" && o.Role != RoleSingle { // setup may have to suggest an address
		f.addresses, errs[2] = config.OwnAddresses(false)
	}
	f.config, errs[0] = m.readFile(config.DefaultFile)
	f.fstab, errs[1] = m.readFile(fstab)
	if err := errors.Join(errs[:]...); err != nil {
		return nil, err
	}
	f.systemd, f.kept = m.exists("/run/systemd/system"), m.exists(keptConfig)
	f.nextCopy = freeName(keptConfig, m.exists)
	if err := m.keysOf().inspectKey(ctx, f, o.Encryption); err != nil {
		return nil, err
	}
	if conf, err := config.Parse(config.DefaultFile, f.config); err == nil {
		f.bricks = slices.DeleteFunc(conf.Bricks, func(b config.Brick) bool {
			return !strings.HasPrefix(f.config, headerPrefix) && !m.exists(filepath.Join(b.Path, "super"))
		})
	}
	st, err := m.node(f.config).Status(ctx)
	f.running, f.name = err == nil, st.Node
	if f.systemd && !f.running { // a service that is still starting does not respond yet, but counts as running
		text, _ := m.run(ctx, "", "systemctl", "show", "--property=ActiveState,Job", "petal")
		unit := parseSandbox(text) // it has a job while it waits for another unit
		f.running = !slices.Contains([]string{"inactive", "failed"}, unit["ActiveState"]) || unit["Job"] != ""
	}
	f.unused = m.unused(ctx, f)
	for _, b := range f.bricks {
		if m.onSystemDisk(b.Path) {
			f.onSystem = append(f.onSystem, b.Path)
		}
	}
	_, err = exec.LookPath("mkfs.xfs")
	f.xfs = err == nil
	if o.Dir != "" {
		names, err := os.ReadDir(m.root + o.Dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		for _, n := range names {
			if n.Name() != "lost+found" && n.Name() != offline.RequestFile {
				f.entries = append(f.entries, n.Name())
			}
		}
		f.inMemory = mounts.CheckDurable(m.root + o.Dir)
		above := filepath.Dir(o.Dir)
		for above != "/" && !m.exists(above) {
			above = filepath.Dir(above)
		}
		if above != config.DefaultDir { // skip DefaultDir, because setup makes the service's user its owner
			if _, err := m.run(ctx, "", "runuser", "-u", f.user, "--", "test", "-x", above); err != nil {
				f.inaccessible = above
			}
		}
		return f, nil
	}
	f.devices, err = m.devices(ctx)
	return f, err
}

// node returns a client for the node whose petal.toml has the given text.
func (m *Machine) node(text string) *api.Client {
	socket := config.DefaultSocket
	if conf, err := config.Parse(config.DefaultFile, text); err == nil {
		socket = conf.Admin.Socket
	}
	return api.NewClient(m.root + socket)
}

// devices returns the block devices with their signatures.
func (m *Machine) devices(ctx context.Context) ([]device, error) {
	all, err := m.listDevices(ctx)
	m.readSignatures(ctx, all)
	return all, err
}

// listDevices returns the block devices, without reading from them.
func (m *Machine) listDevices(ctx context.Context) ([]device, error) {
	text, err := m.run(ctx, "", "lsblk", "--json", "--bytes", "--paths", "--output", "NAME,KNAME,TYPE,SIZE,SERIAL,MODEL,MOUNTPOINT")
	if err != nil {
		return nil, err
	}
	all, err := parseDevices(text)
	if err != nil {
		return nil, fmt.Errorf("lsblk: %w", err)
	}
	return all, nil
}

// oneDevice returns the device with the given path or serial number. It reads from no other device, because that could hang.
func (m *Machine) oneDevice(ctx context.Context, name string) (*device, error) {
	all, err := m.listDevices(ctx)
	if err != nil {
		return nil, err
	}
	found, err := findDevice(all, name)
	if err != nil {
		return nil, err
	}
	only := []device{*found}
	m.readSignatures(ctx, only)
	return &only[0], nil
}

// apply runs the steps, and calls progress before each one. If a step fails after the node was stopped, apply
// starts the node again.
func (m *Machine) apply(ctx context.Context, steps []step, progress func(string)) error {
	stopped := false
	for _, s := range steps {
		stopped = stopped || slices.Equal(s.run, stopNode)
		if err := m.runStep(ctx, s, progress); err != nil {
			if stopped {
				m.run(context.WithoutCancel(ctx), "", "systemctl", "start", "petal") // if this fails, the node's log has the reason
			}
			return addHint(err, "then run the same `petal setup` command again; it continues from this step")
		}
	}
	return nil
}

// runStep reports a step and runs it. The function progress may be nil if the step has nothing to report.
func (m *Machine) runStep(ctx context.Context, s step, progress func(string)) error {
	if s.description != "" {
		progress(s.description)
	}
	switch {
	case m.DryRun:
		return nil
	case s.call != nil:
		return s.call(ctx, m, progress)
	case s.writes.path != "":
		return m.writeFile(ctx, s.writes, s.input)
	}
	output, err := m.run(ctx, s.input, s.run...)
	switch {
	case err != nil && s.hint != "":
		return config.WithHint(err, s.hint)
	case err != nil && !s.mayFail:
		return err
	case s.reports:
		for line := range strings.Lines(output) {
			progress(strings.TrimSpace(line))
		}
	}
	return nil
}

// addHint appends a hint to the one that the error may already have.
func addHint(err error, hint string) error {
	if first := phrase.HintOf(err); first != "" {
		hint = first + "; " + hint
	}
	return config.WithHint(err, hint)
}

// readFile returns the contents of a file, or "" if it does not exist.
func (m *Machine) readFile(path string) (string, error) {
	text, err := os.ReadFile(m.root + path)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return string(text), err
}

func (m *Machine) exists(path string) bool {
	_, err := os.Stat(m.root + path)
	return err == nil
}

func (m *Machine) onSystemDisk(dir string) bool { return m.sameFileSystem("/", dir) }

func (m *Machine) sameFileSystem(a, b string) bool {
	var x, y syscall.Stat_t
	return syscall.Stat(m.root+a, &x) == nil && syscall.Stat(m.root+b, &y) == nil && x.Dev == y.Dev
}

// RealPath resolves symbolic links such as those below /dev/disk. It returns a serial number unchanged.
func RealPath(name string) string {
	if real, err := filepath.EvalSymlinks(name); err == nil && filepath.IsAbs(name) {
		return real
	}
	return name
}

// newUUID returns a random UUID (RFC 9562, version 4).
func newUUID() string {
	var b [16]byte
	rand.Read(b[:])
	b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}

// awaitServing waits until hosts can reach the node.
func awaitServing(ctx context.Context, node *api.Client) error {
	poll := time.Tick(100 * time.Millisecond)
	for {
		st, err := node.Status(ctx)
		closed := slices.IndexFunc(st.Portals, func(p api.Portal) bool { return p.State != "listening" })
		switch {
		case err != nil:
		case closed < 0 && st.State != "suspended":
			return nil
		case closed >= 0 && st.Portals[closed].Error != "":
			return config.WithHint(fmt.Errorf("the node does not listen at %s: %s", st.Portals[closed].Listen, st.Portals[closed].Error),
				"run `petal setup` again with another --portal")
		}
		select {
		case <-poll:
		case <-ctx.Done():
			return config.WithHint(errors.Join(errors.New("the node is not serving yet"), err),
				"`petal status` or `journalctl -u petal` shows the reason; then run `petal setup` again")
		}
	}
}

// If the service is started before setup, it creates a node with a brick on the system drive. Setup
// discards such a node if it has never been used.

// These commands run in a separate process, because a process that opens the node's files must give up root.
var (
	checkUnused   = []string{"petal", "setup", "--unused-node", "check"}
	discardUnused = []string{"petal", "setup", "--unused-node", "discard"}
)

// unused reports whether the service created the node by itself and the node holds nothing. In case of doubt it
// returns false. The step that discards the node checks again after the node has stopped.
func (m *Machine) unused(ctx context.Context, f *facts) bool {
	conf, err := config.Parse(config.DefaultFile, f.config)
	if err != nil || f.member || strings.HasPrefix(f.config, headerPrefix) || conf.Node.Dir != config.DefaultDir ||
		len(conf.Bricks) != 1 || len(f.bricks) != 1 || f.bricks[0].Path != DefaultBrick || slices.Contains(strings.Fields(f.fstab), DefaultBrick) {
		return false
	}
	if f.running {
		return holdsNothing(ctx, m.node(f.config))
	}
	_, err = m.run(ctx, "", checkUnused...)
	return err == nil
}

// holdsNothing is like offline.CheckUnused for a running node.
func holdsNothing(ctx context.Context, node *api.Client) bool {
	st, errStatus := node.Status(ctx)
	tokens, errTokens := node.AccessTokens(ctx)
	groups, errGroups := node.Groups(ctx)
	chap, errCHAP := node.DiscoveryCHAP(ctx)
	return errors.Join(errStatus, errTokens, errGroups, errCHAP) == nil && st.Disks+st.Targets+len(tokens)+len(groups) == 0 && chap.User == ""
}

// discards reports whether the unused node is to be discarded because the options put the data elsewhere.
func (o *Options) discards(f *facts) bool {
	return f.unused && !o.keep && (len(o.Disks) > 0 || o.Dir != "" && o.Dir != DefaultBrick)
}
