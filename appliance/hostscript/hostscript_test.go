package hostscript

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"petal/tools/testenv"
)

//testenv:norace The package starts no goroutines.

const wwid = "60000000000000000000000000000001"

// hostile lists texts that would run a command, or end a literal, if they were not quoted correctly.
var hostile = []string{`a'; echo hit; '`, `$(echo hit)`, "`echo hit`", `"; echo hit; "`, `a\'\`, `\n%s\c`,
	"\u2018; echo hit; \u2019", "\u201a\u201b\u201c\u201d\u201e",
	"\u00d1\u0451; echo hit; \u0452", "*", "#> <# {{.Name}}", "-n", "END", "\U0001F4BE", "\u2028 $env:path @(1) '@"}

// hostWith returns a host whose names and secret all contain text.
func hostWith(system, text string) Host {
	return Host{Name: "h" + text, System: system, Initiators: []string{"iqn.a:other" + text, "iqn.a:own"}, Targets: []Target{
		{Name: "t" + text, User: "u" + text, Secret: text, MutualUser: text,
			Portals: []string{"192.0.2.11:3260", "[2001:db8::12]:3261"}, Disks: []Disk{{"d" + text, wwid}}}}}
}

func mustWrite(t *testing.T, h Host) string {
	t.Helper()
	s, err := Write(h)
	if err != nil {
		t.Fatal(err)
	}
	return s.Text
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestSettingsAgree compares the settings of the scripts with the shipped file and with the manual.
func TestSettingsAgree(t *testing.T) {
	shipped := readFile(t, "../../packaging/multipath/petal.conf")
	if got := MultipathConf(5 * time.Second); got != shipped || !strings.Contains(mustWrite(t, hostWith("linux", "")), shipped) {
		t.Errorf("packaging/multipath/petal.conf differs from templates/multipath.conf:\n%s", got)
	}
	s, manual := SettingsFor(0), readFile(t, "../../docs/hosts.md")
	for setting, value := range map[string]int{"`fast_io_fail_tmo`": s.Wait, "`node.session.timeo.replacement_timeout`": s.Replacement,
		"`node.conn[0].timeo.noop_out_interval`": s.Ping, "`no_path_retry`": s.Checks, "`PDORemovePeriod`": s.NoPath, "`RecoveryTimeout`": s.Recovery} {
		_, row, _ := strings.Cut(manual, "\n| "+setting)
		_, cell, _ := strings.Cut(row, "| ")
		var got int
		if fmt.Sscanf(cell, "%d", &got); got != value {
			t.Errorf("docs/hosts.md gives %s as %d, but the scripts set %d", setting, got, value)
		}
	}
}

// TestLongerWait checks that a slower time scale reaches each kind of script.
func TestLongerWait(t *testing.T) {
	for system, want := range map[string]string{"linux": "fast_io_fail_tmo     21\n", "esxi": "RecoveryTimeout --value=21 ",
		"windows": "LinkDownTime -Value 21\n"} {
		h := hostWith(system, "")
		if h.Wait = 20*time.Second + time.Millisecond; !strings.Contains(mustWrite(t, h), want) {
			t.Errorf("the script for %s lacks %q", system, want)
		}
	}
}

// FuzzTexts checks that a text changes nothing in a script but its literals, and that each literal has the text as its
// value: for the real sh, and for PowerShell by the rules that TestWindows checks against the real one.
func FuzzTexts(f *testing.F) {
	for _, text := range append(hostile, "a\nb", "\x00", "\xff", "\u0085") {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		const mark = "placeholder"
		unfit := !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl)
		for system, lang := range languages {
			got, err := Write(hostWith(system, text))
			if unfit != (err != nil) {
				t.Fatalf("%s: %v", system, err)
			}
			var pairs []string
			for _, prefix := range []string{"h", "iqn.a:other", "t", "u", "d", ""} {
				pairs = append(pairs, lang.quote(prefix+mark), lang.quote(prefix+text))
			}
			if want := strings.NewReplacer(pairs...).Replace(mustWrite(t, hostWith(system, mark))); !unfit && got.Text != want {
				t.Fatalf("%s: the text appears outside its literals:\n%s", system, got.Text)
			}
			if strings.ContainsAny(got.FileName, " '\"`$/\\;") {
				t.Fatalf("the file name is %q", got.FileName)
			}
		}
		if unfit || len(text) > 1024 {
			return
		}
		if out, err := exec.Command("sh", "-c", "printf %s "+quoteShell(text)).CombinedOutput(); err != nil || string(out) != text {
			t.Errorf("sh reads %q: %v", out, err)
		}
		if got, ok := evalPowerShell(quotePowerShell(text)); !ok || got != text {
			t.Errorf("PowerShell would read %s as %q", quotePowerShell(text), got)
		}
	})
}

// evalPowerShell evaluates a sum of ASCII literals and [char] values. It rejects anything else.
func evalPowerShell(expression string) (_ string, ok bool) {
	if strings.HasPrefix(expression, "(") {
		expression = strings.TrimSuffix(expression[1:], ")")
	}
	var units []uint16
	for rest := expression; strings.HasPrefix(rest, "'"); {
		literal, after, closed := strings.Cut(rest[1:], "'")
		if !closed || strings.ContainsFunc(literal, func(r rune) bool { return r > '~' }) {
			break
		}
		units, rest = append(units, utf16.Encode([]rune(literal))...), after
		var unit uint16
		if rest == "" {
			return string(utf16.Decode(units)), true
		} else if rest[0] == '\'' {
			units = append(units, '\'')
		} else if _, err := fmt.Sscanf(rest, " + [char]0x%4X + ", &unit); err == nil {
			units, rest = append(units, unit), rest[len(" + [char]0x0000 + "):]
		}
	}
	return "", false
}

// TestShellSyntax lets sh parse the scripts, also of a host without disks. TestConnectHost runs the one for Linux.
func TestShellSyntax(t *testing.T) {
	for _, system := range []string{"linux", "proxmox", "esxi"} {
		for _, h := range []Host{{Name: "h", System: system}, hostWith(system, strings.Join(hostile, ""))} {
			if out, err := exec.Command("sh", "-n", "-c", mustWrite(t, h)).CombinedOutput(); err != nil {
				t.Errorf("%s: %v: %s", system, err, out)
			}
		}
	}
}

// TestMultipathFiles runs the part of the script for Linux that writes multipath's settings, on a distribution whose multipathd
// takes every disk by default. A second run must change nothing.
func TestMultipathFiles(t *testing.T) {
	const (
		yes   = "defaults {\n\tfind_multipaths yes\n}\n"
		names = "defaults {\n\tuser_friendly_names yes\n\t# find_multipaths no\n\tfind_multipaths_timeout 5\n}"
		boot  = "blacklist {\n\twwid \"36025045a1\"\n}\n" + yes
	)
	shipped := MultipathConf(5 * time.Second)
	for name, c := range map[string]struct {
		running              bool
		own, petal           string // the files before the script runs
		strict, sets, exempt bool
	}{
		"new host":             {strict: true, exempt: true},
		"only comments":        {own: "# See multipath.conf(5).\n", sets: true, exempt: true},
		"multipath in use":     {running: true, own: names, exempt: true},
		"0.3, empty file":      {running: true, petal: yes, strict: true, exempt: true},
		"0.3, other settings":  {running: true, own: names, petal: yes, sets: true, exempt: true},
		"0.3, its own setting": {running: true, own: "defaults {\r\n  find_multipaths \"smart\"\r\n}\r\n", petal: yes, exempt: true},
		"boots from petal":     {running: true, own: boot, petal: yes},
	} {
		dir := t.TempDir()
		functions, _, _ := strings.Cut(mustWrite(t, hostWith("linux", "")), `[ "$(id -u)" = 0 ]`)
		script := strings.ReplaceAll(functions, "/etc/", dir+"/") + fmt.Sprintf(`
			running() { %t; }
			multipathd() { :; }
			multipath() { printf 'defaults {\n\tfind_multipaths "off"\n}\n'; cat multipath.conf; }
			mkdir -p multipath/conf.d; printf %%s "$1" >multipath.conf; printf %%s "$2" >multipath/conf.d/petal.conf
			configure_multipath; cp multipath/conf.d/petal.conf first; configure_multipath)`, c.running)
		cmd := exec.Command("sh", "-c", script, "sh", c.own, c.petal)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", name, err, out)
		}
		own, petal := readFile(t, dir+"/multipath.conf"), readFile(t, dir+"/multipath/conf.d/petal.conf")
		if c.strict != strings.Contains(own, "find_multipaths strict") || !c.strict && own != c.own {
			t.Errorf("%s: multipath.conf is\n%s", name, own)
		}
		rest, sets := strings.CutSuffix(strings.ReplaceAll(petal, dir, "/etc"), yes)
		if sets != c.sets || (rest == shipped) != c.exempt || !strings.Contains(rest, "\ndevices {") || petal != readFile(t, dir+"/first") {
			t.Errorf("%s: petal.conf is\n%s", name, petal)
		}
	}
}

// TestSecretIsNoArgument runs the part of the script for Linux that configures a target. The secret must reach each record, in both
// of open-iscsi's layouts, and no program may get it as an argument.
func TestSecretIsNoArgument(t *testing.T) {
	testenv.PastLoss(t)
	const key = "node.session.auth.password"
	dir, h := t.TempDir(), hostWith("linux", "")
	secret := "hush" + strings.Join(hostile, "")
	h.Targets[0].Secret = secret
	functions, _, _ := strings.Cut(mustWrite(t, h), `[ "$(id -u)" = 0 ]`)
	script := strings.NewReplacer("/etc/", dir+"/etc/", "/var/", dir+"/var/").Replace(functions) + `
		umask 022
		for program in iscsiadm sed rm mv; do
			printf '#!/bin/sh\necho "$@" >>arguments\n[ %s = iscsiadm ] || exec %s "$@"\n' $program "$(command -v $program)" >$program
			chmod +x $program
		done
		mkdir -p etc/iscsi/nodes/t var/lib/iscsi/nodes/t/a,3260,1
		printf '%s = old\n%s_in = mutual\n' $1 $1 | tee etc/iscsi/nodes/t/b,3260 >var/lib/iscsi/nodes/t/a,3260,1/default
		PATH=$PWD:$PATH
		each_target configure_target; each_target configure_target)`
	cmd := exec.Command("sh", "-s", key)
	cmd.Dir, cmd.Stdin = dir, strings.NewReader(script)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if got := readFile(t, dir+"/arguments"); strings.Contains(got, "hush") || !strings.Contains(got, "authmethod -v CHAP") {
		t.Errorf("the programs got the arguments\n%s", got)
	}
	for _, file := range []string{dir + "/etc/iscsi/nodes/t/b,3260", dir + "/var/lib/iscsi/nodes/t/a,3260,1/default"} {
		if got, want := readFile(t, file), key+"_in = mutual\n"+key+" = "+secret+"\n"; got != want {
			t.Errorf("%s is\n%s", file, got)
		}
		if info, err := os.Stat(file); err != nil || info.Mode() != 0o600 {
			t.Errorf("%s is not private: %v", file, err)
		}
	}
}

// TestESXi runs the script against testdata/esxcli.sh. The shell of ESXi is BusyBox, but lacks many of its programs, such as tr.
func TestESXi(t *testing.T) {
	text, dir, programs := strings.Join(hostile, ""), t.TempDir(), t.TempDir()
	for _, name := range []string{"awk", "grep", "sed"} {
		if err := os.Symlink(testenv.Need(t, testenv.Busybox), filepath.Join(programs, name)); err != nil {
			t.Fatal(err)
		}
	}
	run := func(h Host, initiator string) (string, error) {
		cmd := exec.Command("sh", "-c", readFile(t, "testdata/esxcli.sh")+mustWrite(t, h))
		cmd.Dir, cmd.Env = dir, []string{"PATH=" + programs, "initiator=" + initiator}
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	h := hostWith("esxi", text)
	h.Targets[0].MutualUser = ""
	if out, err := run(h, "iqn.a:stranger"); err == nil || !strings.Contains(out, "'iqn.a:stranger', which does not belong") {
		t.Errorf("on another machine: %v: %s", err, out)
	}
	for range 2 {
		if out, err := run(h, "IQN.a:own"); err != nil || out != "Disk d"+text+" is naa."+wwid+" (paths: 2)\n" {
			t.Errorf("%v: %s", err, out)
		}
	}
	for file, want := range map[string]string{"rules": "PETAL\n",
		"targets":  "vmhba65 t" + text + " 192.0.2.11:3260\nvmhba65 t" + text + " [2001:db8::12]:3261\n",
		"accounts": strings.Repeat("u"+text+"\n"+text+"\n", 4)} {
		if got := readFile(t, filepath.Join(dir, file)); got != want {
			t.Errorf("%s after two runs:\n%s\nwant:\n%s", file, got, want)
		}
	}
	// If petal has mutual CHAP, a portal keeps its own settings for that, but not those of the adapter.
	const own = "192.0.2.11:3260  chap  mutual  petal  required  false\n"
	if err := os.WriteFile(filepath.Join(dir, "mutual"), []byte(own), 0o600); err != nil {
		t.Fatal(err)
	}
	h.Targets[0].MutualUser = "petal"
	if out, err := run(h, "iqn.a:own"); err != nil || !strings.HasPrefix(readFile(t, filepath.Join(dir, "mutual")), own+"[2001:db8::12]:3261 ") {
		t.Errorf("with mutual CHAP: %v: %s", err, out)
	}
	// Without an account of the host, CHAP is turned off only at a new portal.
	h.Targets[0].User, h.Targets[0].Portals = "", append(h.Targets[0].Portals, "192.0.2.14:3260")
	out, err := run(h, "iqn.a:own")
	if got := readFile(t, filepath.Join(dir, "accounts")); err != nil || !strings.HasSuffix(got, text+"\nprohibited at 192.0.2.14:3260\n") {
		t.Errorf("without CHAP: %v: %s\n%s", err, out, got)
	}
	h.Targets[0].Disks[0].WWID = "absent"
	if out, err := run(h, "iqn.a:own"); err == nil || !strings.Contains(out, "has not appeared") {
		t.Errorf("with a disk that is missing: %v: %s", err, out)
	}
}

// TestWindows runs the script in a real PowerShell, against the cmdlets of testdata/windows.ps1.
func TestWindows(t *testing.T) {
	testenv.CI(t)
	pwsh := testenv.Need(t, testenv.PowerShell)
	text, script := strings.Join(hostile, ""), filepath.Join(t.TempDir(), "host.ps1")
	// The directive would stop a test that does not run as root.
	source := strings.Replace(mustWrite(t, hostWith("windows", text)), "#Requires -RunAsAdministrator\n", "", 1)
	if i := strings.IndexFunc(source, func(r rune) bool { return r > '~' }); i >= 0 {
		t.Fatalf("the script is not ASCII at %q", source[i:])
	}
	if err := os.WriteFile(script, []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	const harness = "testdata/windows.ps1"
	os.Stat(harness) // go test then repeats the test when the file changes
	cmd := exec.Command(pwsh, "-NoProfile", "-NonInteractive", "-File", harness, script, wwid)
	cmd.Env = append(os.Environ(), "POWERSHELL_TELEMETRY_OPTOUT=1", "POWERSHELL_UPDATECHECK=Off")
	out, err := cmd.CombinedOutput()
	var runs map[string]struct {
		Changes []string
		Said    string
	}
	if err != nil || json.Unmarshal(out, &runs) != nil {
		t.Fatalf("%v: %s", err, out)
	}
	login := func(portal string, multipath, persistent string) string {
		return fmt.Sprintf("login t%s %s ONEWAYCHAP u%[1]s %[1]s multipath=%[3]s persistent=%s", text, portal, multipath, persistent)
	}
	const first, second = "192.0.2.11 3260", "2001:db8::12 3261"
	for name, want := range map[string]struct {
		changes []string
		said    string
	}{
		"stranger":     {nil, "does not belong to host h" + text},
		"without mpio": {[]string{"install Multipath-IO"}, "Restart this machine"},
		"short wait":   {[]string{"claim iSCSI", "PDORemovePeriod 90", "LinkDownTime 5"}, "Restart this machine"},
		"node down":    {[]string{"portal " + first, login(first, "True", "True")}, "only 1 of 2 paths"},
		"node back":    {[]string{"portal " + second, login(second, "True", "True")}, "Disk d" + text + " is disk number 1 (paths: 2)"},
		"again":        {nil, "is disk number 1 (paths: 2)"},
		"logged out":   {[]string{login(first, "True", "False"), login(second, "True", "False")}, "(paths: 2)"},
		"replaced":     {[]string{login(second, "True", "True")}, "(paths: 2)"},
		"unclaimed":    {nil, "appears 2 times"},
		"other member": {nil, "have not appeared: d" + text},
		"other iscsi":  {nil, "also those of iqn.other"},
		"other fc": {[]string{"claim iSCSI", "portal " + first, "portal " + second, login(first, "True", "True"), login(second, "True", "True")},
			"If it suits your other arrays"},
		"desktop":  {[]string{"portal " + first, "portal " + second, login(first, "False", "True")}, "has no multipath"},
		"all down": {nil, "have not appeared: d" + text},
	} {
		if got := runs[name]; strings.Contains(got.Said, "paths: 0") || !slices.Equal(got.Changes, want.changes) || !strings.Contains(got.Said, want.said) {
			t.Errorf("%s: the script did %q and said %q; want %q and %q", name, got.Changes, got.Said, want.changes, want.said)
		}
	}
}
