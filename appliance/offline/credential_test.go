package offline

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"petal/cluster/credential"
)

// TestReadCredential checks where the credential is found, and which contents mean that there is none.
func TestReadCredential(t *testing.T) {
	secret, other := strings.Repeat("a", 64), strings.Repeat("b", 64)
	key, err := credential.New([]byte(secret))
	if err != nil {
		t.Fatal(err)
	}
	with := func(content string) string {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, CredentialName), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return dir
	}
	for name, c := range map[string]struct{ passed, store, want string }{
		"none":                {"", t.TempDir(), "none"},
		"passed":              {with(secret + "\n"), with(other), "found"},
		"in the store":        {"", with(secret), "found"},
		"other credentials":   {t.TempDir(), with(secret), "found"},
		"empty placeholder":   {with(""), t.TempDir(), "none"},
		"placeholder of text": {with("-"), t.TempDir(), "none"},
		"too short":           {with("password"), with(secret), "error"},
		"too long":            {with(strings.Repeat("a", 1<<16)), with(secret), "error"},
	} {
		got := "none"
		if found, err := readCredential(c.passed, c.store); err != nil {
			got = "error"
		} else if _, err := found.Unwrap(key.Wrap(nil)); err == nil {
			got = "found"
		} else if found != nil {
			got = "another"
		}
		if got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
