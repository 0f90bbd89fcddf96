package integration

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/base64"
	base16 "encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"petal/appliance/api"
	"petal/appliance/backup/s3test"
	"petal/target/initiator"
	"petal/tools/testenv"
)

func (n *node) socket() string { return filepath.Join(n.dir, "admin.sock") }

// ask runs a command that has to succeed against the node, and returns what it prints.
func (n *node) ask(t *testing.T, args ...string) string {
	t.Helper()
	return must(t, runLimit, binary, append(args, "--admin", n.socket())...)
}

// bundleOf makes a debug bundle, and returns its files by name. Profiles are decompressed too.
func bundleOf(t *testing.T, args ...string) map[string]string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "bundle.tar.gz")
	must(t, runLimit, binary, append([]string{"debug", "bundle", path}, args...)...)
	unzip := func(data []byte, err error) []byte {
		t.Helper()
		var r io.Reader
		if err == nil {
			r, err = gzip.NewReader(bytes.NewReader(data))
		}
		if err == nil {
			data, err = io.ReadAll(r)
		}
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	files, archive := map[string]string{}, tar.NewReader(bytes.NewReader(unzip(os.ReadFile(path))))
	for {
		h, err := archive.Next()
		if err == io.EOF {
			return files
		} else if err != nil {
			t.Fatal(err)
		}
		data, err := io.ReadAll(archive)
		if strings.HasSuffix(h.Name, ".pprof") {
			data = unzip(data, err)
		}
		_, name, _ := strings.Cut(h.Name, "/")
		files[name] = string(data)
	}
}

// plantSecrets gives a node every kind of secret through the normal commands, and uses each one.
func plantSecrets(t *testing.T, n *node) (secrets []string) {
	file := func(secret string) string {
		path := filepath.Join(t.TempDir(), "secret")
		if err := os.WriteFile(path, []byte(secret), 0o600); err != nil {
			t.Fatal(err)
		}
		secrets = append(secrets, strings.TrimSpace(secret))
		return path
	}
	const target = "iqn.2026-11.petal:data"
	n.createDisk(t, "data", 1<<20)
	n.ask(t, "target", "chap", target, "--user", "u", "--secret-file", file("secret-of-the-host"),
		"--mutual-user", "m", "--mutual-secret-file", file("secret-of-the-target"))
	n.ask(t, "target", "chap", target, "--for", "iqn.2026-11.host:a", "--user", "a", "--secret-file", file("secret-of-one-host"))
	n.ask(t, "target", "chap", "--discovery", "--user", "d", "--secret-file", file("secret-of-discovery"))
	if s, err := initiator.Dial(t.Context(), initiator.URL{Host: n.portals[0], Target: target}, initiator.Options{User: "u", Secret: secrets[0]}); err == nil {
		t.Cleanup(s.Close)
	}
	file(n.ask(t, "cluster", "token"))

	other := startNode(t, "")
	there := fmt.Sprintf("127.0.0.1:%d", freePort(t))
	other.edit(t, "", fmt.Sprintf("listen = %q\n", there))
	if err := other.client().Reload(t.Context()); err != nil {
		t.Fatal(err)
	}
	n.ask(t, "replicate", "set", "data", "--every", "0", "--to", there, "--to-token-file", file(other.ask(t, "access", "create", "r", "--role", "operator")))

	n.ask(t, newVault(t, s3test.Start(t)).add("offsite")...)
	secrets = append(secrets, s3test.SecretKey)

	h, here := startHook(t), fmt.Sprintf("127.0.0.1:%d", freePort(t))
	h.away.Store(true)
	n.edit(t, "[admin]\n", fmt.Sprintf("[notify]\nwebhook = %q\n# was %[1]q\nmail_to = ['a@example.com']\nmail_from = 'b@example.com'\n"+
		"mail_server = '127.0.0.1:%d'\nmail_user = 'u'\nmail_password_file = %q\n[admin]\nlisten = %q\n",
		h.url, freePort(t), file("password-of-the-mail"), here))
	if err := n.client().Reload(t.Context()); err != nil {
		t.Fatal(err)
	}
	token := file(n.ask(t, "access", "create", "me", "--role", "viewer"))
	if files := bundleOf(t, "--node", here, "--token-file", token); !strings.Contains(files["state/disks.json"], "data") ||
		!strings.Contains(files["missing.txt"], "node/log.txt: show diagnostics: this needs the role admin") {
		t.Errorf("a viewer's bundle lacks: %s", files["missing.txt"])
	}
	return append(secrets, hookSecret)
}

// TestDebugBundle checks that no secret appears in the bundle of a node that is running, is down, or has an
// invalid configuration.
func TestDebugBundle(t *testing.T) {
	testenv.Long(t)
	n := &node{dir: t.TempDir(), log: &syncBuffer{}}
	n.writeConfig(t, fmt.Sprintf("[cluster]\nlisten = \"127.0.0.1:%d\"", freePort(t)))
	must(t, runLimit, binary, "cluster", "init", "--config", n.file())
	n.start(t)
	secrets := plantSecrets(t, n)
	search := func(files map[string]string, wanted map[string]string) {
		t.Helper()
		for name, word := range wanted {
			if !strings.Contains(files[name], word) {
				t.Errorf("%s has no %q; missing: %s", name, word, files["missing.txt"])
			}
		}
		for name, text := range files {
			for _, s := range secrets {
				for _, form := range []string{s[max(0, len(s)-40):], base16.EncodeToString([]byte(s)),
					base64.RawStdEncoding.EncodeToString([]byte(s[:len(s)/3*3]))} {
					if strings.Contains(text, form) {
						t.Errorf("%s has the secret %s", name, s)
					}
				}
			}
		}
	}
	tried := run(t, runLimit, binary, "notify", "test", "--admin", n.socket())
	search(map[string]string{"test": fmt.Sprint(tried.stdout, tried.stderr, "status ", tried.status),
		"check": must(t, runLimit, binary, "config", "check", n.file(), "--json"), "log": n.log.String()},
		map[string]string{"test": "connection refused\nstatus 1", "check": `"webhook": "(secret)"`, "log": "notify.webhook"})
	search(bundleOf(t, "--config", n.file(), "--cpu", "1s"), map[string]string{"state/status.json": "cluster_id",
		"state/targets.json": "mutual_user", "state/replications.json": "data",
		"state/access.json": "viewer", "state/events.json": "disk.created", "metrics.txt": "petal_quorum 1",
		"node/config.json": "mail_user", "node/log.txt": "set chap", "node/build.txt": "raft",
		"profiles/goroutines.txt": "(*Exporter).Follow", "profiles/heap.pprof": "inuse_space", "profiles/cpu.pprof": "nanoseconds",
		"machine/versions.txt": "Linux", "machine/config.json": "mail_user"})

	n.kill()
	log := filepath.Join(t.TempDir(), "log")
	if err := os.WriteFile(log, []byte(n.log.String()+"a script has run with "+secrets[4]), 0o600); err != nil {
		t.Fatal(err)
	}
	search(bundleOf(t, "--config", n.file(), "--log", log), map[string]string{"machine/log.txt": "a script has run with (secret)",
		"machine/config.json": "mail_user", "missing.txt": "state/: "})
	n.edit(t, "[notify]\n", "[notify]\ngather = 'password-of-the-mail'\n")
	search(bundleOf(t, "--config", n.file(), "--admin", n.socket()), map[string]string{"missing.txt": "has a mistake in line"})
}

// follow runs petal status events --follow until the test ends.
func (n *node) follow(t *testing.T, args ...string) (stdout, stderr *syncBuffer) {
	stdout, stderr = &syncBuffer{}, &syncBuffer{}
	cmd := command(t, binary, append([]string{"events", "--follow", "--admin", n.socket()}, args...)...)
	cmd.Stdout, cmd.Stderr = stdout, stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Signal(syscall.SIGTERM)
		if err := cmd.Wait(); err != nil {
			t.Errorf("petal status events --follow: %v\n%s", err, stderr)
		}
	})
	eventually(t, healLimit, "it prints events", func() bool { return stdout.String() != "" })
	return stdout, stderr
}

// TestOddNamesStayText puts markup, quotes, newlines and formulas wherever a node accepts them. They must
// appear unchanged in the metrics, at the webhook, and in the events, even after a restart.
func TestOddNamesStayText(t *testing.T) {
	const odd = `<script>"'\n}=1+1</script>`
	const host, oddDir = "iqn.2026-11.host:" + odd, "<b>\"\\\n=1+1\x1b[2J"
	h, root := startHook(t), t.TempDir()
	first, second := filepath.Join(root, oddDir), filepath.Join(root, "file"+oddDir)
	brick := func(path string) string {
		quoted, _ := json.Marshal(path)
		return fmt.Sprintf("[[brick]]\npath = %s\njournal = \"256MiB\"\n", quoted)
	}
	n := startNode(t, brick(first)+fmt.Sprintf("[notify]\nwebhook = %q\ngather = \"100ms\"", h.url))
	text, _ := n.follow(t)
	lines, notes := n.follow(t, "--json")
	n.createDisk(t, "data", 1<<20)
	n.ask(t, "snapshot", "create", "data", "--label", "k="+odd)
	at := initiator.URL{Host: n.portals[0], Target: "iqn.2026-11.petal:data"}
	s, err := initiator.Dial(t.Context(), at, initiator.Options{Name: host})
	if err == nil {
		defer s.Close()
		_, err = initiator.OpenDisk(t.Context(), s)
	}
	if err != nil {
		t.Fatal(err)
	}
	wantLabels(t, fetch(t, overSocket(n.dir), "http://petal/metrics"), host, first)
	if listed := n.ask(t, "snapshot", "list", "--json"); !strings.Contains(listed, `\u003cscript\u003e\"'\\n}=1+1`) {
		t.Errorf("the label is not in %s", listed)
	}
	n.ask(t, "target", "acl", at.Target, "--add", "iqn.2026-11.host:other")
	eventually(t, healLimit, "the refusal is an event", func() bool {
		if s, err := initiator.Dial(t.Context(), at, initiator.Options{Name: host}); err == nil {
			s.Close()
		}
		return strings.Contains(text.String(), "<script>")
	})

	n.kill()
	eventually(t, healLimit, "the follower misses the node", func() bool { return strings.Contains(notes.String(), "waiting for the node") })
	if err := os.WriteFile(second, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	n.edit(t, "[notify]", brick(second)+"[notify]")
	n.start(t)
	h.await(t, "ATTENTION: brick "+second)
	eventually(t, healLimit, "the followers have gone on", func() bool {
		return strings.Contains(lines.String(), `"attention":true`) && strings.Contains(text.String(), `[brick-failed] brick `+root+`/file<b>"\\n=1+1\x1b[2J`)
	})
	wantEachEventOnce(t, lines.String(), text.String())
}

// wantEachEventOnce checks that line n of both outputs is event n.
func wantEachEventOnce(t *testing.T, objects, text string) {
	t.Helper()
	whole := func(s string) []string { return slices.Collect(strings.Lines(s[:strings.LastIndex(s, "\n")+1])) }
	for i, line := range whole(objects) {
		var e api.Event
		if err := json.Unmarshal([]byte(line), &e); err != nil || e.Number != uint64(i+1) {
			t.Errorf("line %d is %s (%v)", i+1, line, err)
		}
	}
	for i, line := range whole(text) {
		if !strings.HasPrefix(line, fmt.Sprintf("%4d  ", i+1)) || strings.Contains(line, "\x1b") {
			t.Errorf("line %d is %q", i+1, line)
		}
	}
}

// wantLabels parses metrics as Prometheus does. It checks that the manual lists each metric with its type,
// and that some labels have the given values.
func wantLabels(t *testing.T, metrics string, values ...string) {
	t.Helper()
	parser := expfmt.NewTextParser(model.LegacyValidation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(metrics))
	if err != nil {
		t.Fatal(err)
	}
	page := readPage(t, "monitoring.md")
	for name, f := range families {
		if row := fmt.Sprintf("| `%s` | %s |", name, strings.ToLower(f.GetType().String())); strings.HasPrefix(name, "petal") && !strings.Contains(page, row) {
			t.Errorf("docs/monitoring.md has no row %s", row)
		}
		for _, m := range f.GetMetric() {
			for _, l := range m.GetLabel() {
				values = slices.DeleteFunc(values, func(v string) bool { return v == l.GetValue() })
			}
		}
	}
	if len(values) > 0 {
		t.Errorf("no label has the values %q", values)
	}
}
