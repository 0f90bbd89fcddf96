package cli

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"petal/appliance"
	"petal/appliance/api"
	"petal/appliance/attach"
	"petal/appliance/attach/host"
	"petal/appliance/config"
	"petal/target/lun"
	"petal/tools/testenv"
)

const packaging = "../../packaging/"

// unitFile reads a systemd unit, and returns the values of each key in order.
func unitFile(t *testing.T, name string) map[string][]string {
	t.Helper()
	text, err := os.ReadFile(packaging + name)
	if err != nil {
		t.Fatal(err)
	}
	unit := map[string][]string{}
	for line := range strings.Lines(string(text)) {
		if key, value, ok := strings.Cut(strings.TrimSpace(line), "="); ok && !strings.HasPrefix(key, "#") {
			unit[key] = append(unit[key], value)
		}
	}
	return unit
}

// TestUnit checks that petal accepts the unit's commands, that its directories are the defaults,
// and that its time limits are longer than petal's own.
func TestUnit(t *testing.T) {
	unit := unitFile(t, "petal.service")
	for _, key := range []string{"ExecStart", "ExecReload"} {
		words := strings.Fields(unit[key][len(unit[key])-1])
		if _, err := reorder(newApp(nil, nil, nil), words); err != nil {
			t.Errorf("%s=%s: %v", key, unit[key][len(unit[key])-1], err)
		}
		if !slices.Contains(words, config.DefaultFile) {
			t.Errorf("%s does not name %s", key, config.DefaultFile)
		}
	}
	if never := unit["RestartPreventExitStatus"][0]; never != fmt.Sprint(exitConfig) {
		t.Errorf("the service is not started again after status %s, but %d is that of a wrong configuration", never, exitConfig)
	}
	if !slices.Equal(unit["StartLimitIntervalSec"], []string{"0"}) || unit["Restart"][0] != "on-failure" {
		t.Error("systemd gives up on a node whose starts fail, although the cause may pass")
	}
	if !slices.Contains(unit["Wants"], "petal-pace.service") || !slices.Contains(unit["After"], "petal-pace.service") {
		t.Error("nothing slows down the starts that fail before petal runs")
	}
	if r := unit["ExecReload"]; len(r) != 2 || !strings.HasSuffix(r[1], " config check "+config.DefaultFile) || r[0] != "/bin/sh -c 'kill -HUP $MAINPID'" {
		t.Errorf("systemctl reload runs %q, not the check and the signal that makes a node reload its configuration", r)
	}
	if unit["Type"][0] != "notify" || unit["WatchdogSec"] == nil {
		t.Error("serve sends notifications, so the unit needs Type=notify and WatchdogSec=")
	}
	stop, err := time.ParseDuration(unit["TimeoutStopSec"][0] + "s")
	if need := config.DefaultDrainTimeout + appliance.CloseLimit; err != nil || stop < need {
		t.Errorf("TimeoutStopSec=%s; draining and closing may take %v", unit["TimeoutStopSec"][0], need)
	}
	if dir := "/var/lib/" + unit["StateDirectory"][0]; dir != config.DefaultDir {
		t.Errorf("StateDirectory is %s, the default node.dir %s", dir, config.DefaultDir)
	}
	if dir := "/run/" + unit["RuntimeDirectory"][0]; dir != filepath.Dir(config.DefaultSocket) {
		t.Errorf("RuntimeDirectory is %s, the default admin.socket %s", dir, config.DefaultSocket)
	}
}

// TestShippedConfig checks that the packaged configuration is valid and agrees with the unit.
func TestShippedConfig(t *testing.T) {
	conf, err := config.Load(packaging + "petal.toml")
	if err != nil {
		t.Fatal(err)
	}
	if conf.Node.Dir != config.DefaultDir || conf.Admin.Socket != config.DefaultSocket || !strings.HasPrefix(conf.Bricks[0].Path, config.DefaultDir+"/") {
		t.Errorf("the shipped configuration leaves the unit's directories: %+v", conf)
	}
	for _, p := range conf.Portals {
		if !strings.HasPrefix(p.Listen, "127.0.0.1:") {
			t.Errorf("the shipped configuration listens on %s before anybody has set an access list", p.Listen)
		}
	}
}

// TestMultipath checks that multipath.conf identifies petal's disks by the vendor in their
// INQUIRY data.
func TestMultipath(t *testing.T) {
	text, err := os.ReadFile(packaging + "multipath/petal.conf")
	if err != nil {
		t.Fatal(err)
	}
	exceptions, devices, _ := strings.Cut(string(text), "\ndevices {")
	if pattern := regexp.MustCompile(`wwid "(.*)"`).FindStringSubmatch(exceptions)[1]; strings.Contains(exceptions, "defaults {") ||
		!regexp.MustCompile(pattern).MatchString(fmt.Sprintf("3%x", lun.NAA([16]byte{3: 0xFF}))) {
		t.Errorf("the file has settings for all disks, or does not exempt petal's from a blacklist:\n%s", exceptions)
	}
	for key, want := range map[string]string{"vendor": `"` + lun.Vendor + `"`, "prio": "alua", "path_grouping_policy": "group_by_prio",
		"failback": "immediate", "fast_io_fail_tmo": "5", "no_path_retry": "18", "path_selector": `"service-time 0"`} {
		m := regexp.MustCompile(`(?m)^\s*` + key + `\s+(.*)$`).FindStringSubmatch(devices)
		if m == nil || m[1] != want {
			t.Errorf("%s is %q, want %s", key, m, want)
		}
	}
}

// TestExampleAtRoot checks that the example in the top directory is the one that petal prints.
func TestExampleAtRoot(t *testing.T) {
	text, err := os.ReadFile("../../petal.toml.example")
	if err != nil || string(text) != config.Example {
		t.Errorf("petal.toml.example at the root is not what `petal node config example` prints (%v)", err)
	}
}

// TestMakefile checks that every target has a description, which `make` lists.
func TestMakefile(t *testing.T) {
	text, err := os.ReadFile("../../Makefile")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"build", "install", "deb", "rpm", "trial", "demo", "test", "bench", "long", "soak", "fuzz", "lint"} {
		if !regexp.MustCompile(`(?m)^` + name + `:.*## .+`).Match(text) {
			t.Errorf("make does not list %q: it needs a ## comment", name)
		}
	}
}

// TestInstall checks where `make install` puts files and what the packages contain. The files
// must name the same user, directories and ports as the binary and the unit.
func TestInstall(t *testing.T) {
	testenv.CI(t)
	root, petal := t.TempDir(), filepath.Join(t.TempDir(), "petal")
	if err := os.WriteFile(petal, []byte("#!/bin/sh\necho \"$@\"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	install := func() {
		t.Helper()
		cmd := exec.Command(packaging + "install.sh")
		cmd.Env = append(os.Environ(), "DESTDIR="+root, "PREFIX=/opt", "PETAL="+petal)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	installed := func(name string) string {
		t.Helper()
		text, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	install()
	unit := unitFile(t, "petal.service")
	_, port, _ := strings.Cut(config.DefaultPortal, ":")
	for name, want := range map[string]string{
		"opt/bin/petal": "#!/bin/sh",
		"opt/share/bash-completion/completions/petal":                        "completion bash",
		"opt/lib/systemd/system/petal.service":                               "\nExecStart=/opt/bin/petal serve",
		"opt/lib/systemd/system/remote-fs.target.wants/petal-attach.service": "\nExecStart=-/opt/bin/petal attach --restore",
		"opt/lib/udev/rules.d/66-petal.rules":                                host.RunDir + "/",
		"opt/lib/systemd/system/petal-paths.service":                         "=" + attach.StateDir + "\n",
		"etc/multipath/conf.d/petal-client.conf":                             "as well.\ndevices {",
		"opt/lib/sysusers.d/petal.conf":                                      "u " + unit["User"][0] + " - ",
		"opt/lib/tmpfiles.d/petal.conf": "\nd " + config.DefaultDir + " " + unit["StateDirectoryMode"][0] + " " +
			unit["User"][0],
		"opt/lib/firewalld/services/petal.xml":       `port="` + port + `"`,
		"opt/share/petal/monitoring/alerts.yml":      "alert: PetalNodeDown",
		"opt/share/petal/monitoring/grafana.json":    `"uid": "petal"`,
		"etc/ufw/applications.d/petal":               "," + port + "," + api.DefaultPort + "/tcp",
		"opt/share/doc/petal/docs/administration.md": "petal setup",
		config.DefaultFile:                           "[[portal]]",
	} {
		if !strings.Contains(installed(name), want) {
			t.Errorf("%s has no %q", name, want)
		}
	}
	if !strings.Contains(installed("opt/lib/tmpfiles.d/petal.conf"), "\nz "+config.DefaultFile+" ") {
		t.Errorf("the service may not read %s", config.DefaultFile)
	}
	if !strings.Contains(installed("opt/lib/firewalld/services/petal.xml"), `port="`+api.DefaultPort+`"`) {
		t.Error("firewalld's service lacks the port of the dashboard")
	}
	pages, _ := filepath.Glob(root + "/opt/share/doc/petal/docs/*.md")
	for _, page := range append(pages, root+"/opt/share/doc/petal/README.md", root+"/opt/share/doc/petal/ARCHITECTURE.md") {
		for _, link := range regexp.MustCompile(`\]\(([^):#]+)[#)]`).FindAllStringSubmatch(installed(strings.TrimPrefix(page, root)), -1) {
			if _, err := os.Stat(filepath.Join(filepath.Dir(page), link[1])); err != nil {
				t.Errorf("the installed %s links to %s, which is not installed", filepath.Base(page), link[1])
			}
		}
	}

	own := "# my own\n"
	if err := os.WriteFile(filepath.Join(root, config.DefaultFile), []byte(own), 0o640); err != nil {
		t.Fatal(err)
	}
	if install(); installed(config.DefaultFile) != own {
		t.Error("make install has overwritten the configuration")
	}
}

// TestInstallAsUser checks that `make install PREFIX=...` needs no right to write outside that directory.
func TestInstallAsUser(t *testing.T) {
	dir := t.TempDir()
	// Another user may be unable to reach this tree, so the script runs in a copy.
	prepare := exec.Command("sh", "-ec", `cp -r packaging docs *.md "$0" && cd "$0" && printf '#!/bin/sh\n' >petal && chmod -R a+rwx .`, dir)
	prepare.Dir = "../.."
	install := exec.Command("packaging/install.sh")
	install.Dir, install.Env = dir, append(os.Environ(), "DESTDIR=", "HOME="+dir, "PREFIX=~/local", "PETAL=./petal")
	if os.Geteuid() == 0 {
		install.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	}
	for _, cmd := range []*exec.Cmd{exec.Command("chmod", "a+x", filepath.Dir(dir)), prepare, install} {
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", cmd, err, out)
		}
	}
	if _, err := os.Stat(dir + "/local/share/doc/petal/docs/hosts.md"); err != nil {
		t.Error(err)
	}
}

// TestVersion checks that a source archive, in which git has filled in the data for version.sh,
// knows its version, and that versions sort in the order of releases.
func TestVersion(t *testing.T) {
	text, err := os.ReadFile(packaging + "version.sh")
	if err != nil {
		t.Fatal(err)
	}
	facts := regexp.MustCompile(`\$Format:.*\$`)
	script := filepath.Join(t.TempDir(), "version.sh")
	for described, want := range map[string]string{
		"":                    "0.5~dev20270101000000.0123456",
		"v0.2":                "0.2",
		"v0.2-14-g0123456":    "0.3~dev20270101000000.0123456",
		"v1.9.9-1-g0123456":   "1.9.10~dev20270101000000.0123456",
		"v1.0-rc1":            "1.0~rc1",
		"v1.0-rc1-3-g0123456": "1.0~rc2~dev20270101000000.0123456",
	} {
		archived := facts.ReplaceAllLiteral(text, []byte("0123456789abcdef 1798761600 "+described))
		if err := os.WriteFile(script, archived, 0o755); err != nil {
			t.Fatal(err)
		}
		if out, err := exec.Command("sh", script).CombinedOutput(); err != nil || string(out) != want+" 1798761600\n" {
			t.Errorf("%q is version %q (%v), want %q", described, out, err, want)
		}
	}
	if attributes, err := os.ReadFile("../../.gitattributes"); err != nil || !strings.Contains(string(attributes), "packaging/version.sh export-subst") {
		t.Errorf("git does not fill in version.sh in archives (%v)", err)
	}
}
