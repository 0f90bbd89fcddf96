package integration

import (
	"bufio"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"petal/tools/testenv"
)

// TestManual runs the commands in docs/administration.md on three machines, each with its own directories,
// address and name. TestKernelCluster does the same for docs/hosts.md.
func TestManual(t *testing.T) {
	testenv.CI(t)
	if os.Getenv(ownNetwork) == "" {
		testenv.Lacks(t, "machines of their own need root, and CAP_SYS_ADMIN")
	}
	if err := linkUp("lo:0", net.IPv4(192, 0, 2, 1)); err != nil { // and with it all of 192.0.2.0/24
		t.Fatal(err)
	}
	packaged, err := filepath.Abs("../../packaging/petal.toml")
	if err != nil {
		t.Fatal(err)
	}
	r := newReader(t)
	for i := 1; i <= 3; i++ {
		name := fmt.Sprintf("petal-%d", i)
		r.at[name] = startShell(t, name, "unshare", "--mount", "--uts", "bash")
		r.at[name].must(t, fmt.Sprintf("name=%s binary=%s packaged=%s\n", name, binary, packaged)+machineSetup)
	}
	before, rest, _ := strings.Cut(readPage(t, "administration.md"), "\n## "+powerHeading+"\n")
	power, after, _ := strings.Cut(rest, "\n## ")
	if r.follow(before) == 0 {
		t.Fatal("the page has no blocks of commands: does the pattern still fit?")
	}
	followPowerCycle(r, power)
	r.follow(after)
}

const powerHeading = "Power the cluster off and on"

// followPowerCycle follows the section on powering the cluster off and on, and compares the data of a mirrored
// disk and of one with a single copy. The nodes start in the order in which they stopped, so the first to
// return knows least.
func followPowerCycle(r *reader, section string) {
	r.t.Helper()
	off, on, _ := strings.Cut(section, "To start again")
	r.do("petal-1", `head -c 8M /dev/urandom >image
for scheme in mirror stripe; do petal disk import image $scheme --format raw --scheme $scheme --host web; done
`)
	if r.follow(off) == 0 {
		r.t.Fatalf("the section %q has no commands that power off", powerHeading)
	}
	for _, name := range everyNode {
		r.at[name].must(r.t, "petal status; [ $? = 4 ]") // no node answers
	}
	for _, name := range everyNode {
		r.do(name, "systemctl start petal\n")
	}
	if r.follow(on) == 0 {
		r.t.Fatalf("the section %q has no commands that start again", powerHeading)
	}
	r.do("petal-1", `for disk in mirror stripe; do petal disk export $disk - | cmp - image; done
[ "$(petal node list | grep -c maintenance)" = 0 ]
`)
}

// machineSetup makes a shell in a mount namespace act as root on a machine where petal is installed. It
// provides stand-ins for systemd and for a second drive.
const machineSetup = `
mkdir bin lib run && cp -a /etc etc && mkdir -p etc/petal && mount --bind etc /etc && mount --bind lib /var/lib &&
mount --bind run /run && echo "$name" >/proc/sys/kernel/hostname &&
sed 's/^path = .*/&\njournal = "256MiB"/' "$packaged" >/etc/petal/petal.toml || exit
cat >bin/petal <<END
#!/bin/sh
[ "\$1 \$2" != "drive add" ] || set -- "\$@" --journal 256MiB
exec $binary "\$@"
END
chmod +x bin/petal
PATH=$PWD/bin:$PATH
unset PETAL_ADMIN # this machine has its own /etc and /run
systemctl() {
	case "$*" in
	"start petal" | "enable --now petal")
		petal node serve 2>>log >&2 &
		echo $! >/run/petal.pid
		until petal status >/dev/null 2>&1 || [ $? != 4 ]; do sleep 0.05; done ;;
	"stop petal" | poweroff) [ ! -e /run/petal.pid ] || { kill $(cat /run/petal.pid); wait $(cat /run/petal.pid); rm /run/petal.pid; } ;;
	"restart petal") systemctl stop petal; systemctl start petal ;;
	"reload petal") kill -HUP $(cat /run/petal.pid) && petal node config check ;;
	*) false ;;
	esac
}
mkfs.xfs() { [ "${!#}" = /dev/sdb ]; }
mount() { grep -q "^/dev/sdb $1 xfs" /etc/fstab && command mount -t tmpfs -o size=1G none "$1"; }
`

// startShell starts a local shell in a new directory. Its processes end with the test.
func startShell(t *testing.T, name, program string, args ...string) *shell {
	t.Helper()
	cmd := exec.Command(program, args...)
	cmd.Dir = t.TempDir()
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	input, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	output, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		cmd.Wait()
		if log, err := os.ReadFile(filepath.Join(cmd.Dir, "log")); err == nil && t.Failed() {
			t.Logf("the log of %s:\n%s", name, ends(string(log)))
		}
	})
	return &shell{name: name, input: input, output: bufio.NewReader(output), from: output.(*os.File)}
}

// reader runs the sh blocks of a manual page in order, on the machines that their comments name.
type reader struct {
	t     *testing.T
	at    map[string]*shell
	words map[string]string // placeholders that a reader replaces, such as TOKEN
	typed strings.Builder   // transcript of commands and output
}

func newReader(t *testing.T) *reader {
	r := &reader{t: t, at: map[string]*shell{}, words: map[string]string{}}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("what the reader has typed:\n%s", &r.typed)
		}
	})
	return r
}

// newReaderAt returns a reader whose petal-1 is the first node of a demo, and whose hosts are guests.
func newReaderAt(t *testing.T, d *demo) *reader {
	t.Helper()
	r := newReader(t)
	r.at["petal-1"] = startShell(t, "petal-1", "bash")
	r.at["petal-1"].must(t, fmt.Sprintf("export PETAL_ADMIN=%s/n1/admin.sock PATH=%s:$PATH", d.dir, filepath.Dir(binary)))
	r.words["/srv/"] = "/run/srv/" // which a guest does not have
	for i := 1; i <= 4; i++ {
		r.words[fmt.Sprintf("192.0.2.1%d", i)] = d.portal(i)
	}
	return r
}

const accessToken = "ACCESS-TOKEN" // no page has this placeholder; see reader.do

var (
	shellBlock = regexp.MustCompile("(?ms)^```sh\n(.*?)^```$")
	// place matches the comment that selects the machines for the following lines: "# on petal-2, likewise on
	// petal-3", "# on every node", or "# on host1 and host2".
	place     = regexp.MustCompile(`(?m)^# on (petal-\d|every node|the host|host\d(?: and host\d)?)(?:, likewise on (petal-\d))?$\n`)
	everyNode = []string{"petal-1", "petal-2", "petal-3"}
	// learned lists the placeholders that are replaced with the output of an earlier command.
	learned = map[string]*regexp.Regexp{
		accessToken: regexp.MustCompile(`(?m)^ *(petal-access-[\w-]+)$`),
		"TOKEN":     regexp.MustCompile(`(?m)^ *(petal-[\w-]{40,})$`),
		"SECRET":    regexp.MustCompile(`(?m)^([A-Za-z0-9+/]{12})$`),
		"WWID":      regexp.MustCompile(`wwn-0x([0-9a-f]{32})`),
	}
)

// readPage returns the text of a page of the manual.
func readPage(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../../docs", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// follow types the blocks of a text, and returns their number.
func (r *reader) follow(text string) int {
	r.t.Helper()
	blocks := shellBlock.FindAllStringSubmatch(text, -1)
	for _, b := range blocks {
		places := place.FindAllStringSubmatchIndex(b[1], -1)
		if len(places) == 0 || places[0][0] != 0 {
			r.t.Fatalf("the page does not say where to type this:\n%s", b[1])
		}
		for i, p := range places {
			end := len(b[1])
			if i+1 < len(places) {
				end = places[i+1][0]
			}
			names, lines := b[1][p[2]:p[3]], b[1][p[1]:end]
			machines := strings.Split(names, " and ")
			if names == "every node" {
				machines = everyNode
			}
			for _, name := range machines {
				r.do(name, lines)
			}
			if p[4] >= 0 {
				other := b[1][p[4]:p[5]]
				r.do(other, strings.NewReplacer(names, other, "192.0.2.1"+names[6:], "192.0.2.1"+other[6:]).Replace(lines))
			}
		}
	}
	return len(blocks)
}

// do runs lines. Each must succeed, except for status commands, which fail when they have a problem to
// report.
func (r *reader) do(name, lines string) {
	r.t.Helper()
	// In this variable, TOKEN stands for an access token. The nodes that join have printed other tokens since.
	pairs := []string{"ACCESS_TOKEN=TOKEN", "ACCESS_TOKEN=" + r.words[accessToken]}
	for _, word := range slices.Backward(slices.Sorted(maps.Keys(r.words))) { // a word precedes its own beginning
		pairs = append(pairs, word, r.words[word])
	}
	lines = strings.NewReplacer(pairs...).Replace(lines)
	out := r.at[name].must(r.t, "TOKEN="+r.words["TOKEN"]+` failed=
trap 'case $BASH_COMMAND in *" status"*) ;; *) failed=$BASH_COMMAND ;; esac' ERR
`+lines+`trap - ERR
[ -z "$failed" ] || { echo "failed: $failed"; false; }`)
	fmt.Fprintf(&r.typed, "on %s:\n%s\n%s\n", name, lines, out)
	for word, is := range learned {
		if m := is.FindStringSubmatch(out); m != nil {
			r.words[word] = m[1]
		}
	}
}
