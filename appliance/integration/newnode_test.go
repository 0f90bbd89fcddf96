package integration

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// withServiceManager gives a freshMachine a stand-in for systemctl, so that setup starts the node as it does under systemd.
const withServiceManager = `mkdir -p /run/systemd/system && install -d -o petal /run/petal
cat >/usr/local/bin/systemctl <<'END'
#!/bin/sh
case $* in
show*) echo ActiveState=inactive ;;
'enable --now petal') setsid runuser -u petal -- petal node serve </dev/null >log 2>&1 & ;;
esac
END
chmod +x /usr/local/bin/systemctl
`

// console is the terminal of a machine on which petal has just been installed.
type console struct {
	t      testing.TB
	keys   io.Writer
	screen *syncBuffer
	read   int // the length of the part of the screen that has been answered
}

// runOnNewMachine starts a command at the terminal of a fresh machine, which stays on until the test ends.
func runOnNewMachine(t testing.TB, line string) *console {
	packaged, err := filepath.Abs("../../packaging/petal.toml")
	if err != nil {
		t.Fatal(err)
	}
	c := &console{t: t, screen: new(syncBuffer)}
	cmd := command(t, "unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "bash", "-c",
		freshMachine+withServiceManager+`script --quiet --return --command "$LINE" /dev/null && echo succeeded || echo failed; exec sleep infinity`)
	cmd.Dir, cmd.Stdout, cmd.Stderr = t.TempDir(), c.screen, c.screen
	cmd.Env = append(os.Environ(), "PETAL="+binary, "PACKAGED="+packaged, "LINE="+line, "SHELL=/bin/sh")
	if c.keys, err = cmd.StdinPipe(); err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		if cmd.Wait(); t.Failed() {
			t.Logf("the new machine's terminal:\n%s", c.screen)
		}
	})
	return c
}

// await waits for a text, and returns what the terminal has shown since the previous one.
func (c *console) await(text string) (shown string) {
	c.t.Helper()
	eventually(c.t, runLimit, "the new machine says "+text, func() bool {
		shown = c.screen.String()[c.read:]
		if strings.Contains(shown, "\nfailed\n") {
			c.t.Fatal("the command has failed")
		}
		return strings.Contains(shown, text)
	})
	c.read += len(shown)
	return shown
}

func (c *console) answer(question, text string) {
	c.t.Helper()
	c.await(question)
	fmt.Fprintln(c.keys, text)
}

// toCopy returns the text that the page offers for copying below a heading.
func (b *browser) toCopy(heading string) (text string) {
	b.t.Helper()
	b.eval(`const all = [...document.querySelectorAll("main h2, main .copy pre")];
		return all[all.findIndex((e) => e.innerText.startsWith(arguments[0])) + 1].textContent`, &text, heading)
	return text
}

// replaceFromPage follows the alarm about a dead node, and sets up a new machine that has the addresses of node number at.
// It leaves the browser on the page that shows the progress.
func (d *demo) replaceFromPage(m *mouse, dead, at int) {
	button := fmt.Sprint("Replace n", dead)
	m.says("#alarm", button)
	m.until("!document.querySelector('#alarm').innerText.includes('petal cluster token')")
	m.shoot("replace-alarm")
	m.follow(button)
	m.says("main", "Hosts know the node as "+d.portal(dead)+".")
	m.shoot("replace-form")
	m.follow("Show the command for the new machine")
	m.says("#stages", "Waiting for the command on the new machine")

	machine := runOnNewMachine(d.t, m.toCopy("Run this on the new machine"))
	machine.answer("The token: ", m.toCopy("Paste this token"))
	machine.answer("Drives for the data, or a directory", "/var/lib/petal/data")
	machine.answer("Address that hosts use", d.portal(at))
	machine.answer("Address that the other nodes use", fmt.Sprintf("127.0.1.%d:%d", at, d.port))
	machine.answer("Address of the dashboard", d.dashboard(at))
	machine.answer("Continue?", "yes")
	said := machine.await("\nsucceeded\n")
	if !strings.Contains(said, "Hosts reach it at "+d.portal(at)) || strings.Contains(said, "first disk") || strings.Contains(said, "more machine") {
		d.t.Error("setup ends with the wrong advice")
	}
	m.until("!document.querySelector('#alarm h2')")
}

// runScriptOfPage runs the script that a host's page shows, and expects three paths.
func (g *guest) runScriptOfPage(b *browser) (output string) {
	b.t.Helper()
	b.says("#script", "iscsiadm")
	status, output := g.runScript(b.t, b.toCopy("Run this script"))
	if status != 0 || !strings.HasSuffix(output, "(paths: 3)") {
		b.t.Fatalf("the script ends with status %d:\n%s", status, output)
	}
	return output
}

// TestDashboardReplacesNode replaces two of three nodes, one after the other, under a Linux host: first by a machine with a
// new address, and then by one with the old address. The administrator follows the page's buttons, and runs what the page
// shows on the new machines and on the host. Nothing is typed at an existing node.
func TestDashboardReplacesNode(t *testing.T) {
	testenv.Long(t)
	testenv.Need(t, testenv.Script)
	root, axe := needGuests(t), axeSource(t)
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "64MiB", "--scale", "2", "--unsupervised")
	g, m := startGuest(t, root, 1), &mouse{browser: d.browse(watched)}
	host := api.NewHost{Name: "web", System: api.Linux, Initiators: []string{g.name}, Disks: []string{"demo"}}
	if _, err := d.client().Hosts().Add(t.Context(), host); err != nil {
		t.Fatal(err)
	}
	m.open("/ui/host?name=web&script=1")
	g.runScriptOfPage(m.browser)
	g.must(t, "disk=$(echo /dev/disk/by-id/dm-uuid-mpath-*); head -c 16M /dev/urandom >/tmp/data && dd if=/tmp/data of=$disk bs=1M oflag=direct")
	const allDone = "document.querySelectorAll('#stages .good').length == 3"

	m.open("/ui/")
	d.play("kill", 3)
	d.replaceFromPage(m, 3, 4)
	m.says("#stages", "Host web has no path to n3")
	m.audit(axe, "replace-hosts")
	m.follow("Script of web")
	m.says("#missing", "no path to n3")
	m.audit(axe, "replace-script")
	_, advice, _ := strings.Cut(g.runScriptOfPage(m.browser), "any more, run '")
	if advice, _, _ = strings.Cut(advice, "'"); !strings.Contains(advice, d.portal(3)) {
		t.Fatalf("the script's advice about the dead machine's portal is %q", advice)
	}
	g.must(t, advice)
	if output := g.runScriptOfPage(m.browser); strings.Contains(output, "petal:") {
		t.Errorf("the script still warns:\n%s", output)
	}
	m.until("!document.querySelector('#missing').innerText")
	m.open("/ui/progress?returning=n3")
	m.until(allDone)

	m.open("/ui/")
	m.says(".title", "All is well")
	d.play("kill", 2)
	d.replaceFromPage(m, 2, 2)
	m.until(allDone) // the host has reconnected by itself
	m.hasNoComplaints("the replacements")

	d.play("kill", 1) // only the new machines are left
	g.must(t, "dd if=$disk bs=1M count=16 iflag=direct status=none | cmp - /tmp/data")
}
