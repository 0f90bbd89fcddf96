package audit

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"petal/appliance/api"
	"petal/appliance/logging"
	"petal/cluster/query"
	"petal/tools/testenv"
)

func hasRoom() error { return nil }

func at(second int) time.Time { return time.Unix(1e9+int64(second), 0).UTC() }

func change(second int, what string) api.AuditRecord {
	return api.AuditRecord{Time: at(second), Kind: api.AuditChange, Who: "token alice", What: what, Outcome: "done"}
}

func whats(records []api.AuditRecord) string {
	var all []string
	for _, r := range records {
		all = append(all, r.What)
	}
	return strings.Join(all, ",")
}

func all(s *Store) Found { return s.Search(api.AuditQuery{Limit: api.MaxAuditLimit}, "n1") }

func TestLinesOfTheLog(t *testing.T) {
	var text bytes.Buffer
	s := New(t.TempDir(), hasRoom)
	log := s.Tee(slog.New(slog.NewTextHandler(&text, &slog.HandlerOptions{Level: slog.LevelError})))
	log.With("audit", false).Error("not a record")
	audit, token := logging.Audit(log), "petal-access-"+strings.Repeat("x", 80)
	audit.Info(changeMessage, "who", "uid 0", "what", "create disk", slog.Group("request", "name", token), "outcome", "done", "from", "f", "via", "v")
	audit.Info(changeMessage, "what", "delete disk", "outcome", "it is in use")
	audit.Info("asked to read", "what", "send contents", "outcome", "started")
	audit.Info("logged in", "role", api.Admin)
	audit.Warn("a request was refused", "why", "no token")
	want := []api.AuditRecord{
		{Kind: api.AuditChange, Who: "uid 0", What: "create disk", Details: map[string]string{"name": "[token]"}, Outcome: "done", From: "f", Via: "v"},
		{Kind: api.AuditRefused, What: "delete disk", Outcome: "it is in use"},
		{Kind: api.AuditAccess, What: "send contents", Outcome: "started"},
		{Kind: api.AuditAccess, What: "logged in", Details: map[string]string{"role": "admin"}, Outcome: "done"},
		{Kind: api.AuditRefused, What: "a request was refused", Outcome: "no token"},
	}
	got := all(s).Records
	for i := range got {
		got[i].Time, got[i].Node = time.Time{}, ""
	}
	for _, list := range [][]api.AuditRecord{got, want} {
		slices.SortFunc(list, func(a, b api.AuditRecord) int { return strings.Compare(a.What, b.What) })
	}
	if diff := cmp.Diff(want, got); diff != "" || strings.Count(text.String(), "\n") != 6 {
		t.Errorf("%s\nlog:\n%s", diff, &text)
	}
}

// TestFlood also checks that the answer to a search fits into a message.
func TestFlood(t *testing.T) {
	testenv.SlowRace(t)
	dir := t.TempDir()
	s := New(dir, hasRoom)
	s.Add(change(0, "precious"))
	for i := range 200 {
		for _, kind := range []api.AuditKind{api.AuditRefused, api.AuditAccess} {
			s.Add(api.AuditRecord{Time: at(i), Kind: kind, Outcome: strings.Repeat("<", 100000)})
		}
	}
	s = New(dir, hasRoom)
	if got := whats(s.Search(api.AuditQuery{Search: "alice", Limit: 9}, "n1").Records); got != "precious" {
		t.Errorf("after the flood: %q", got)
	}
	if files, _ := filepath.Glob(dir + "/*/*"); len(files) != 9 {
		t.Errorf("files: %v", files)
	}
	found := all(s)
	if text, _ := json.Marshal(found); len(text) > query.MaxReport || !found.More || !found.Records[0].Time.Equal(at(199)) {
		t.Errorf("%d bytes, more: %t", len(text), found.More)
	}
}

func TestSearch(t *testing.T) {
	s, quoted := New(t.TempDir(), hasRoom), change(2, "c")
	quoted.Details = map[string]string{"name": `Ärger "<x>" C:\y`}
	for _, r := range []api.AuditRecord{change(0, "a"), {Time: at(1), Kind: api.AuditRefused, What: "b", Who: "token bob"}, quoted} {
		s.Add(r)
	}
	for q, want := range map[api.AuditQuery]string{{}: "c,b,a", {Search: " ALICE  token "}: "c,a", {Search: "node-7 bob"}: "b", {Search: "alice bob"}: "",
		{Search: `name=ärger "<x>" c:\y`}: "c", {Search: "outcome"}: "", {Kind: api.AuditRefused}: "b", {Since: at(1), Until: at(2)}: "b"} {
		if q.Limit = 3; whats(s.Search(q, "Node-7").Records) != want || s.Search(q, "Node-7").More {
			t.Errorf("%+v: %+v, want %s", q, s.Search(q, "Node-7"), want)
		}
	}
	if got := s.Search(api.AuditQuery{Kind: api.AuditChange, Limit: 1}, "n1"); whats(got.Records) != "c" || !got.More || got.Records[0].Node != "n1" {
		t.Errorf("%+v", got)
	}
}

func TestCrashAndDamage(t *testing.T) {
	dir := t.TempDir()
	s := New(dir, hasRoom)
	for i, what := range []string{"first", "second", "third", "torn" + strings.Repeat(".", 200)} {
		s.Add(change(i, what))
	}
	path := s.rings[api.AuditChange].path(1)
	text, _ := os.ReadFile(path)
	os.WriteFile(path, bytes.Replace(text[:len(text)-5], []byte("second"), []byte("SECOND"), 1), 0o600)
	s = New(dir, hasRoom)
	s.Add(change(9, "later"))
	if got := all(New(dir, hasRoom)); whats(got.Records) != "later,third,first" || fmt.Sprint(got.Problems) != "["+path+" has 1 damaged line]" {
		t.Errorf("%+v", got)
	}
	os.RemoveAll(dir)
	s.Add(change(10, "after the removal"))
	if err := s.Sync(); err != nil || whats(all(New(dir, hasRoom)).Records) != "after the removal" {
		t.Errorf("%v, %+v", err, all(s))
	}
}

func TestNoRoom(t *testing.T) {
	dir, full := t.TempDir(), error(syscall.ENOSPC)
	s := New(dir, func() error { return full })
	s.Add(change(0, "waits"))
	for range 12 {
		s.Add(api.AuditRecord{Kind: api.AuditRefused, Outcome: strings.Repeat("x", 100000)})
	}
	s.Add(change(1, "waits too"))
	found := s.Search(api.AuditQuery{Search: "waits", Limit: 9}, "n1")
	if files, _ := os.ReadDir(dir); s.Sync() != full || len(files) > 0 || len(found.Records) != 2 ||
		!strings.HasPrefix(fmt.Sprint(found.Problems), "[2 records") {
		t.Errorf("%v, files %v, %+v", s.Sync(), files, found)
	}
	full = nil
	if err := s.Sync(); err != nil || whats(New(dir, hasRoom).Search(api.AuditQuery{Search: "waits", Limit: 9}, "n1").Records) != "waits too,waits" {
		t.Errorf("with room again: %v", err)
	}
}

func TestMerge(t *testing.T) {
	nodes := map[string]Found{"n1": {Records: []api.AuditRecord{change(5, "5"), change(3, "3")}, More: true, Problems: []string{"p"}},
		"n2": {Records: []api.AuditRecord{change(4, "4"), change(1, "1")}}}
	if got := Merge(nodes, 9); whats(got.Records) != "5,4,3" || !got.More || got.Problems[0] != "n1: p" {
		t.Errorf("%+v", got)
	}
	delete(nodes, "n1")
	if one, both := Merge(nodes, 1), Merge(nodes, 2); whats(one.Records) != "4" || !one.More || both.More {
		t.Errorf("%+v, %+v", one, both)
	}
}

func FuzzLine(f *testing.F) {
	f.Add(encode(change(0, "a"))[checksumLength:], "alice")
	f.Fuzz(func(t *testing.T, text []byte, word string) {
		search := filter{words: []string{word}}
		search.apply(text)
		if _, matches, intact := search.apply(append(checksum(text), text...)); matches && (!intact || !json.Valid(text)) {
			t.Error("a damaged line matches")
		}
	})
}

func TestFileOf03(t *testing.T) {
	dir := t.TempDir()
	New(dir, hasRoom).Add(change(0, "old"))
	files, _ := filepath.Glob(dir + "/*/*")
	text, err := os.ReadFile(files[0])
	if err != nil {
		t.Fatal(err)
	}
	_, records, _ := strings.Cut(string(text), "\n")
	if err := os.WriteFile(files[0], []byte("petal audit 1\n"+records), 0o600); err != nil {
		t.Fatal(err)
	}
	s := New(dir, hasRoom)
	s.Add(change(1, "new"))
	if after, _ := filepath.Glob(dir + "/*/*"); len(after) != 1 || whats(all(s).Records) != "new,old" {
		t.Errorf("the file was not continued: %v, %+v", after, all(s))
	}
}
