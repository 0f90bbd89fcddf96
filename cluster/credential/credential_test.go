package credential

import (
	"bytes"
	"encoding/hex"
	"errors"
	"strings"
	"testing"
)

const content = "the content of a key file"

func keyOf(t testing.TB, letter string) *Key {
	t.Helper()
	k, err := New([]byte(strings.Repeat(letter, MinLength)))
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// TestUnwrap checks that a missing credential, a wrong one and a damaged file give different errors, and that the
// stored format stays readable.
func TestUnwrap(t *testing.T) {
	k := keyOf(t, "a")
	wrapped := k.Wrap([]byte(content))
	if bytes.Contains(wrapped, []byte(content)) {
		t.Error("the content is stored in clear")
	}
	released, _ := hex.DecodeString(
		"db0b38091b3e4438a3aa20c2713325abbb55ac3a547280aada5ec0a342192226a0c6ead11c5ae2dbc615332e48ce15ae5164a8633052ba6b7f11e0c9bd")
	for name, c := range map[string]struct {
		key    *Key
		stored []byte
		want   error
	}{
		"wrapped":                {k, wrapped, nil},
		"wrapped by petal 0.3":   {k, append([]byte(magic), released...), nil},
		"clear":                  {k, []byte(content), nil},
		"clear, no credential":   {nil, (*Key)(nil).Wrap([]byte(content)), nil},
		"wrapped, no credential": {nil, wrapped, ErrMissing},
		"another credential":     {keyOf(t, "b"), wrapped, ErrWrong},
		"last byte missing":      {k, wrapped[:len(wrapped)-1], ErrDamaged},
		"only the first line":    {k, []byte(magic), ErrDamaged},
	} {
		if got, err := c.key.Unwrap(c.stored); !errors.Is(err, c.want) || err == nil && string(got) != content {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
	for _, n := range []int{0, MinLength - 1, MaxLength + 1} {
		if _, err := New(make([]byte, n)); err == nil {
			t.Errorf("a credential of %d bytes is accepted", n)
		}
	}
}

// FuzzUnwrap checks that no change of a wrapped file gives other content.
func FuzzUnwrap(f *testing.F) {
	k := keyOf(f, "a")
	f.Add(k.Wrap([]byte(content)))
	f.Add(k.header)
	f.Fuzz(func(t *testing.T, stored []byte) {
		if got, err := k.Unwrap(stored); err == nil && IsWrapped(stored) && string(got) != content {
			t.Errorf("unwrapped %q", got)
		}
	})
}
