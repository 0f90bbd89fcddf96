package host

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestRecords checks that a record which a discovery has left keeps its account and its other settings.
func TestRecords(t *testing.T) {
	h, d := Host{Root: t.TempDir()}, Disk{Target: "iqn.2026-11.petal:a", WWID: "6", LUN: new(uint16), Initiator: "iqn.2026-11.example:other"}
	file := h.Root + "/var/lib/iscsi/nodes/" + d.Target + "/2001:db8::1,3260,1/default"
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte(`# BEGIN RECORD
node.startup = automatic
node.session.auth.authmethod = CHAP
node.session.auth.username = web
node.session.auth.password = a = b # c
node.session.queue_depth = 64
node.conn[0].address = 2001:db8:0::1
node.conn[0].port = 3260
`), 0o600); err != nil {
		t.Fatal(err)
	}
	if n, err := h.writeRecords(d, []string{"[2001:db8::1]:3260"}, Account{}, true); n != 1 || err != nil {
		t.Fatalf("%d records: %v", n, err)
	}
	r := h.records(d.Target)[0]
	if r.get("node.startup") != "manual" || r.get("node.session.scan") != "manual" || r.get("node.session.queue_depth") != "64" {
		t.Errorf("the record is now %q", r.lines)
	}
	if got := r.get("iface.initiatorname"); got != d.Initiator {
		t.Errorf("the record logs in as %q", got)
	}
	if a, _ := h.StoredAccount(Disk{Target: "iqn.2026-11.petal:b"}, "web"); a != (Account{User: "web", Secret: "a = b # c"}) {
		t.Errorf("the stored account is %+v", a)
	}
	if !h.HasSecret(d) || h.HasSecret(Disk{Target: "iqn.2026-11.petal:b"}) {
		t.Error("the secret is not found at exactly its own target")
	}
	if _, err := h.writeRecords(d, nil, Account{User: "web\nnode.startup = automatic", Secret: "x"}, true); err == nil {
		t.Error("a user name with a line break is accepted")
	}
}

// FuzzRecord checks that a value is read back as it was set, whatever else the record contains.
func FuzzRecord(f *testing.F) {
	f.Add("# comment\nkey = old\n key=older\nkeys = 1\n\n=", "a = b")
	f.Fuzz(func(t *testing.T, text, value string) {
		if value = strings.TrimSpace(value); strings.Contains(value, "\n") {
			return
		}
		r := parseRecord("", text)
		r.set("key", value)
		if got := parseRecord("", strings.Join(r.lines, "\n")).get("key"); got != value {
			t.Errorf("set %q, got %q", value, got)
		}
	})
}
