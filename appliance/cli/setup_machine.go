package cli

import (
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
)

// machine is where setup looks and acts: all that it does, it does by programs.
type machine struct {
	root string // in front of the files that it reads; empty but in tests
	run  func(ctx context.Context, input string, words ...string) (output string, err error)
}

// runProgram returns the standard output of a program. The error is what it said.
func runProgram(ctx context.Context, input string, words ...string) (string, error) {
	name := words[0]
	if name == "petal" {
		self, err := os.Executable()
		if err != nil {
			return "", err
		}
		name = self
	}
	var out, said strings.Builder
	cmd := exec.CommandContext(ctx, name, words[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(input), &out, &said
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	if err := cmd.Run(); err != nil {
		text := strings.TrimSpace(said.String())
		if words[0] != "petal" {
			return "", fmt.Errorf("%s: %s", strings.Join(words, " "), or(text, err.Error()))
		}
		text = text[strings.LastIndex("\n"+text, "\npetal: "):] // the log is before it
		text, hint, _ := strings.Cut(strings.TrimPrefix(text, "petal: "), "\nhint: ")
		return "", hinted{errors.New(or(text, err.Error())), hint}
	}
	return out.String(), nil
}

// look collects the facts that matter for a wish.
func (m *machine) look(ctx context.Context, w *wish) (*findings, error) {
	f := &findings{user: "petal", uuid: newUUID, member: offline.Member(m.root + config.DefaultDir)}
	if _, err := m.run(ctx, "", "id", "-u", f.user); err != nil {
		return nil, hinted{errors.New("there is no user petal"), "install petal's package first, or see `Install` in docs/administration.md"}
	}
	var errs [3]error
	if len(w.hosts) == 0 || w.nodes == "" && w.role != roleSingle { // one may have to be proposed
		f.addresses, errs[2] = config.OwnAddresses(false)
	}
	f.config, errs[0] = m.text(config.DefaultFile)
	f.fstab, errs[1] = m.text(fstab)
	if err := errors.Join(errs[:]...); err != nil {
		return nil, err
	}
	f.systemd, f.kept = m.exists("/run/systemd/system"), m.exists(keptConfig)
	if conf, err := config.Parse(config.DefaultFile, f.config); err == nil {
		f.bricks = slices.DeleteFunc(conf.Bricks, func(b config.Brick) bool {
			return !strings.HasPrefix(f.config, writtenWords) && !m.exists(filepath.Join(b.Path, "super"))
		})
	}
	_, err := m.node(f.config).Status(ctx)
	f.running = err == nil
	if f.systemd && !f.running { // it may be about to start
		state, _ := m.run(ctx, "", "systemctl", "show", "--property=ActiveState", "petal")
		f.running = !slices.Contains([]string{"ActiveState=inactive", "ActiveState=failed"}, strings.TrimSpace(state))
	}
	f.unused = m.unused(ctx, f)
	for _, b := range f.bricks {
		if m.onSystemDisk(b.Path) {
			f.onSystem = append(f.onSystem, b.Path)
		}
	}
	_, err = exec.LookPath("mkfs.xfs")
	f.xfs = err == nil
	if w.dir != "" {
		names, err := os.ReadDir(m.root + w.dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		for _, n := range names {
			if n.Name() != "lost+found" {
				f.holds = append(f.holds, n.Name())
			}
		}
		above := filepath.Dir(w.dir)
		for above != "/" && !m.exists(above) {
			above = filepath.Dir(above)
		}
		if above != config.DefaultDir { // which setup gives to the user
			if _, err := m.run(ctx, "", "runuser", "-u", f.user, "--", "test", "-x", above); err != nil {
				f.closed = above
			}
		}
		return f, nil
	}
	f.devices, err = m.devices(ctx)
	return f, err
}

// node returns a client of the node that has that petal.toml.
func (m *machine) node(text string) *api.Client {
	socket := config.DefaultSocket
	if conf, err := config.Parse(config.DefaultFile, text); err == nil {
		socket = conf.Admin.Socket
	}
	return api.NewClient(m.root + socket)
}

// devices are the block devices with what is on them.
func (m *machine) devices(ctx context.Context) ([]device, error) {
	text, err := m.run(ctx, "", "lsblk", "--json", "--bytes", "--paths", "--output", "NAME,KNAME,TYPE,SIZE,SERIAL,MODEL,MOUNTPOINT")
	if err != nil {
		return nil, err
	}
	all, err := parseDevices(text)
	if err != nil {
		return nil, fmt.Errorf("lsblk: %w", err)
	}
	m.inspect(ctx, all)
	return all, nil
}

// inspect finds out what is on the devices. Whoever can't be read is not empty.
func (m *machine) inspect(ctx context.Context, all []device) {
	for i := range all {
		d := &all[i]
		if d.bytes() == 0 || d.Type == "rom" {
			continue
		}
		text, err := m.run(ctx, "", "wipefs", "--no-act", "--json", d.Path)
		if err == nil {
			d.signatures, err = parseSignatures(text)
		}
		if err != nil {
			d.signatures = []signature{{Type: "something unreadable"}}
		}
		m.inspect(ctx, d.Children)
	}
}

// do runs the steps, and tells of each before. If one fails, a node that was stopped for it
// goes on as it was.
func (m *machine) do(ctx context.Context, steps []step, tell func(string)) error {
	stopped := false
	for _, s := range steps {
		if s.say != "" {
			tell(s.say)
		}
		stopped = stopped || slices.Equal(s.run, stopNode)
		if _, err := m.run(ctx, s.input, s.run...); err != nil {
			if stopped {
				m.run(context.WithoutCancel(ctx), "", "systemctl", "start", "petal") // its log tells if it can't
			}
			hint := "then run the same `petal setup` again: it goes on from here"
			if h := (hinted{}); errors.As(err, &h) && h.hint != "" {
				hint = h.hint + "; " + hint
			}
			return hinted{err, hint}
		}
	}
	return nil
}

// text is what a file says; a missing one says nothing.
func (m *machine) text(path string) (string, error) {
	text, err := os.ReadFile(m.root + path)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return string(text), err
}

func (m *machine) exists(path string) bool {
	_, err := os.Stat(m.root + path)
	return err == nil
}

// onSystemDisk reports whether a directory is in the root file system.
func (m *machine) onSystemDisk(dir string) bool {
	var root, st syscall.Stat_t
	return syscall.Stat(m.root+"/", &root) == nil && syscall.Stat(m.root+dir, &st) == nil && st.Dev == root.Dev
}

// realPath follows the links below /dev/disk; a serial number stays as it is.
func realPath(name string) string {
	if real, err := filepath.EvalSymlinks(name); err == nil && filepath.IsAbs(name) {
		return real
	}
	return name
}

// newUUID is a random one (RFC 9562, version 4).
func newUUID() string {
	var b [16]byte
	rand.Read(b[:])
	b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}

// serving waits until hosts reach the node.
func serving(ctx context.Context, node *api.Client) error {
	poll := time.NewTicker(drainPoll / 5)
	defer poll.Stop()
	for {
		st, err := node.Status(ctx)
		closed := slices.IndexFunc(st.Portals, func(p api.Portal) bool { return p.State != "listening" })
		switch {
		case err != nil:
		case closed < 0 && st.State != "suspended":
			return nil
		case closed >= 0 && st.Portals[closed].Error != "":
			return hinted{fmt.Errorf("the node does not listen at %s: %s", st.Portals[closed].Listen, st.Portals[closed].Error), "run `petal setup` again with another --hosts"}
		}
		select {
		case <-poll.C:
		case <-ctx.Done():
			return hinted{errors.Join(errors.New("the node does not serve yet"), err), "`petal status` or `journalctl -u petal` says why; then run `petal setup` again"}
		}
	}
}
