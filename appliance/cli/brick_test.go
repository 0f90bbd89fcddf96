package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"petal/appliance/api"
)

// TestAddBrickThatIsBeingClosed checks that a removed brick that is still open is not mistaken for a new one at
// the same path.
func TestAddBrickThatIsBeingClosed(t *testing.T) {
	dir := t.TempDir()
	file, path := filepath.Join(dir, "petal.toml"), filepath.Join(dir, "disk")
	text := fmt.Sprintf("[node]\ndir = %q\n", dir)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	socket := answering(t, map[string]string{
		"GET /v1/status":  fmt.Sprintf(`{"node":"n1","config":%q,"bricks":[{"path":%q,"state":"ok"}]}`, file, path),
		"GET /v1/nodes":   `[{"name":"n1","self":true,"bricks":[{"number":0,"path":"/first"}]}]`,
		"POST /v1/reload": `{}`,
	})
	var out, stderr bytes.Buffer
	status := Run([]string{"petal", "--admin", socket, "brick", "add", path, "--force"}, strings.NewReader(""), &out, &stderr)
	if status == 0 || !strings.Contains(stderr.String(), "has not closed it yet") {
		t.Errorf("exit status %d\n%s%s", status, &out, &stderr)
	}
	if now, err := os.ReadFile(file); err != nil || string(now) != text {
		t.Errorf("petal.toml has become %s, %v", now, err)
	}
}

// TestRemoveBrick checks that the command says when the drive can be pulled, and what remains to be done if the
// brick belongs to another node.
func TestRemoveBrick(t *testing.T) {
	socket := answering(t, map[string]string{
		"GET /v1/status": `{"node":"n1","bricks":[{"path":"/first","state":"ok"}]}`,
		"GET /v1/nodes": `[{"name":"n1","self":true,"bricks":[{"number":1,"path":"/a"}]},
			{"name":"n2","bricks":[{"number":1,"path":"/b"}]}]`,
		"DELETE /v1/nodes/n1/bricks/1": `{}`,
		"DELETE /v1/nodes/n2/bricks/1": `{}`,
	})
	for _, c := range []struct{ line, out, stderr string }{
		{"n1 /a", "brick /a of n1 is removed: safe to pull\n", "petal.toml"},
		{"n2 /b", "brick /b of n2 is removed: safe to pull when `petal status` on that node no longer lists it\n",
			"remove the [[brick]] table from petal.toml on n2"},
		{"n2 1 --json", "{\n  \"removed\": \"brick /b of n2\"\n}\n", "remove the [[brick]] table from petal.toml on n2"},
	} {
		var out, stderr bytes.Buffer
		args := append([]string{"petal", "--admin", socket, "brick", "remove"}, strings.Fields(c.line)...)
		if status := Run(args, strings.NewReader(""), &out, &stderr); status != 0 || out.String() != c.out || !strings.Contains(stderr.String(), c.stderr) {
			t.Errorf("%s: exit status %d\n%s%s", c.line, status, &out, &stderr)
		}
	}
}

// TestRemoveBrickAtLongTimeScale lets the node close the brick after 20 seconds, which only a long time scale explains.
func TestRemoveBrickAtLongTimeScale(t *testing.T) {
	for scale, want := range map[int]string{1: "safe to pull when", 10: "safe to pull\n"} {
		inVirtualTime(t, func(t *testing.T) {
			open := map[string]string{
				"/v1/status": fmt.Sprintf(`{"node":"n1","bricks":[{"path":"/a"}],"cluster":{"time_scale":{"scale":%d}}}`, scale),
				"/v1/nodes":  `[{"name":"n1","self":true,"bricks":[{"number":1,"path":"/a"}]}]`,
			}
			var out strings.Builder
			if RunAt(phases(open, open), strings.Fields("petal drive remove n1 /a"), nil, &out, &out); !strings.Contains(out.String(), want) {
				t.Errorf("at scale %d, the command does not say %q:\n%s", scale, want, &out)
			}
		})
	}
}

// TestReplaceBrickProgress checks that the command names a node that is down, and that it completes if the node has
// removed the old brick by itself.
func TestReplaceBrickProgress(t *testing.T) {
	dir := t.TempDir()
	file, old, next, socket := filepath.Join(dir, "petal.toml"), filepath.Join(dir, "old"), filepath.Join(dir, "new"), filepath.Join(dir, "s")
	if err := os.WriteFile(file, fmt.Appendf(nil, "[node]\ndir = %q\n[[brick]]\npath = %q\n", dir, old), 0o600); err != nil {
		t.Fatal(err)
	}
	steps := make(chan string, 2)
	steps <- `{}`
	steps <- `{"links":2,"down":["n3"]}`
	close(steps)
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/v1/status":
			fmt.Fprintf(w, `{"node":"n1","config":%q,"bricks":[{"path":%q,"state":"ok"}]}`, file, next)
		case "/v1/nodes":
			fmt.Fprintf(w, `[{"name":"n1","self":true,"bricks":[{"path":%q}]}]`, next)
		case "/v1/bricks/replace":
			step, known := <-steps
			if !known {
				w.WriteHeader(http.StatusNotFound)
				json.NewEncoder(w).Encode(api.Error{Kind: api.NotFound, Message: "no such brick"})
			}
			fmt.Fprint(w, step)
		}
	}))
	var out, stderr bytes.Buffer
	status := Run([]string{"petal", "--admin", socket, "brick", "replace", old, "--with", next, "--force"}, strings.NewReader(""), &out, &stderr)
	if status != 0 || !strings.Contains(stderr.String(), "node n3 is down") {
		t.Errorf("exit status %d\n%s%s", status, &out, &stderr)
	}
	if now, err := os.ReadFile(file); err != nil || bytes.Contains(now, []byte(old)) {
		t.Errorf("petal.toml has become %s, %v", now, err)
	}
}

// TestJournalPathIsRefused checks that a new brick does not get a journal that is too large, or the path of a lost one.
func TestJournalPathIsRefused(t *testing.T) {
	dir, ssd := t.TempDir(), t.TempDir()
	file, old, fresh := filepath.Join(dir, "petal.toml"), filepath.Join(dir, "old"), filepath.Join(dir, "new")
	text := fmt.Sprintf("[node]\ndir = %q\n[[brick]]\npath = %q\njournal_path = %q\n", dir, old, ssd)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	socket := answering(t, map[string]string{
		"GET /v1/status":          fmt.Sprintf(`{"node":"n1","config":%q,"bricks":[{"path":%q,"state":"failed","journal_failed":true}]}`, file, old),
		"GET /v1/nodes":           fmt.Sprintf(`[{"name":"n1","self":true,"bricks":[{"number":0,"path":%q}]}]`, old),
		"POST /v1/bricks/replace": `{}`,
	})
	for want, args := range map[string][]string{
		"the 2 journals there need":          {"add", fresh, "--journal-path", ssd, "--journal", "1024TiB"},
		"the new brick needs --journal-path": {"replace", old, "--with", fresh},
		"but the journal needs":              {"replace", old, "--with", fresh, "--journal-path", ssd, "--journal", "1024TiB"},
		"":                                   {"replace", old, "--with", fresh, "--journal-path="},
	} {
		var out, stderr bytes.Buffer
		status := Run(append([]string{"petal", "--admin", socket, "brick"}, append(args, "--dry-run")...), strings.NewReader(""), &out, &stderr)
		if (status == 0) != (want == "") || !strings.Contains(stderr.String(), want) {
			t.Errorf("%s: exit status %d\n%s%s", args, status, &out, &stderr)
		}
	}
}
