package cli

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"petal/tools/testenv"
)

// replacementRig is a node with the bricks "old" and "other", whose journals share a directory.
type replacementRig struct {
	dir, ssd string
	removed  atomic.Bool  // the cluster has removed the old brick
	answer   atomic.Value // the next removal is "refused", its answer is "lost", or the old drive "fails" while it is drained
	state    atomic.Value // of the old brick
}

func newReplacementRig(t *testing.T, oldState string) *replacementRig {
	r := &replacementRig{dir: t.TempDir(), ssd: t.TempDir()}
	r.state.Store(oldState)
	file, old, other, next := r.dir+"/petal.toml", r.dir+"/old", r.dir+"/other", r.dir+"/new"
	text := fmt.Sprintf("[node]\ndir = %q\n[[brick]]\npath = %q\njournal_path = %q\n[[brick]]\npath = %q\n",
		r.dir, old, r.ssd, other)
	l, err := net.Listen("unix", r.dir+"/s")
	for _, name := range []string{"/journal-0a-1", "/journal-0b-1"} {
		err = errors.Join(err, os.Mkdir(r.ssd+name, 0o700), os.WriteFile(r.ssd+name+"/0.seg", []byte("writes"), 0o600))
	}
	if err := errors.Join(err, os.WriteFile(file, []byte(text), 0o600)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		oldStatus, oldBrick := fmt.Sprintf(`,{"path":%q,"state":%q}`, old, r.state.Load()), fmt.Sprintf(`,{"path":%q,"id":"0a"}`, old)
		if r.removed.Load() {
			oldStatus, oldBrick = "", ""
		}
		var body bytes.Buffer
		switch body.ReadFrom(q.Body); {
		case q.URL.Path == "/v1/status":
			fmt.Fprintf(w, `{"node":"n1","config":%q,"bricks":[{"path":%q,"state":"ok"}%s]}`, file, next, oldStatus)
		case q.URL.Path == "/v1/nodes":
			fmt.Fprintf(w, `[{"name":"n1","self":true,"bricks":[{"path":%q},{"path":%q,"id":"0b"}%s]}]`, next, other, oldBrick)
		case q.URL.Path == "/v1/reload":
			if text, _ := os.ReadFile(file); r.removed.Load() && strings.Contains(string(text), old) {
				t.Error("the node would create a brick at the path of the old one")
			}
		case q.URL.Path != "/v1/bricks/replace":
		case r.removed.Load():
			http.Error(w, `{"kind":"not_found","message":"no such brick"}`, http.StatusNotFound)
		case strings.Contains(body.String(), `"check":true`):
			fmt.Fprint(w, `{}`)
		case r.answer.CompareAndSwap("fails", ""):
			r.state.Store("failed")
			fmt.Fprint(w, `{"links":1}`)
		default:
			answer := r.answer.Swap("")
			if r.removed.Store(answer != "refused"); answer == "refused" || answer == "lost" {
				http.Error(w, `{"kind":"invalid","message":"interrupted"}`, http.StatusBadRequest)
				return
			}
			fmt.Fprint(w, `{"finished":true}`)
		}
	}))
	return r
}

func (r *replacementRig) replace(flags ...string) (ok bool, output string) {
	var out bytes.Buffer
	args := append([]string{"petal", "--admin", r.dir + "/s", "drive", "replace", r.dir + "/old", "--with", r.dir + "/new", "--force"}, flags...)
	return Run(args, strings.NewReader(""), &out, &out) == 0, out.String()
}

// journals lists the journals that are complete, on the SSD and on the new drive.
func (r *replacementRig) journals() (found []string) {
	for _, dir := range []string{r.ssd + "/journal-0a-1", r.ssd + "/journal-0b-1", r.dir + "/new/lost+found/journal-0a-1"} {
		if text, _ := os.ReadFile(dir + "/0.seg"); string(text) == "writes" {
			found = append(found, strings.TrimPrefix(strings.TrimPrefix(dir, r.ssd), r.dir))
		}
	}
	return found
}

// TestReplacementTakesRoomOfJournal uses a sparse file for a journal that is larger than the free space.
func TestReplacementTakesRoomOfJournal(t *testing.T) {
	r := newReplacementRig(t, "failed")
	if ok, out := r.replace("--dry-run", "--journal", "8TiB"); ok || !strings.Contains(out, "do not delete the directories journal-*") {
		t.Errorf("without room: %s", out)
	}
	if err := os.Truncate(filepath.Join(r.ssd, "journal-0a-1/0.seg"), 8<<40); err != nil {
		t.Fatal(err)
	}
	if ok, out := r.replace("--dry-run", "--journal", "8TiB"); !ok {
		t.Errorf("with the room of the old journal: %s", out)
	}
}

// TestReplacementKeepsJournal checks that only the journal of a drained brick is deleted, and that none leaves the SSD early.
func TestReplacementKeepsJournal(t *testing.T) {
	testenv.PastLoss(t)
	const untouched, aside = "[/journal-0a-1 /journal-0b-1]", "[/journal-0b-1 /new/lost+found/journal-0a-1]"
	for _, c := range []struct{ state, flag, answer, want string }{
		{"ok", "--force", "", "[/journal-0b-1]"},
		{"ok", "--accept-loss", "", aside},
		{"ok", "--force", "fails", aside},
		{"ok", "--force", "lost", aside},
		{"failed", "--force", "", aside},
		{"failed", "--force", "refused", aside},
		{"failed", "--accept-loss", "lost", aside},
	} {
		r := newReplacementRig(t, c.state)
		if r.answer.Store(c.answer); c.answer != "" && c.answer != "fails" {
			if ok, out := r.replace(c.flag); ok || fmt.Sprint(r.journals()) != untouched {
				t.Errorf("%v: after the first run, the journals are %v\n%s", c, r.journals(), out)
			}
		}
		if ok, out := r.replace(c.flag); !ok || fmt.Sprint(r.journals()) != c.want {
			t.Errorf("%v: the journals are %v\n%s", c, r.journals(), out)
		}
	}
}
