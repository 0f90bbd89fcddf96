package placement

import (
	"strings"
	"testing"
)

func FuzzParseClass(f *testing.F) {
	for _, name := range []string{"ssd", " HDD\n", "Default", "", "-x", "a b", "\u212a", strings.Repeat("x", MaxClassName+1)} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		class, err := ParseClass(name)
		if err != nil {
			return
		}
		if again, err := ParseClass(class.String()); again != class || err != nil || !strings.EqualFold(class.String(), strings.TrimSpace(name)) ||
			len(class) > MaxClassName || strings.Trim(string(class), "abcdefghijklmnopqrstuvwxyz0123456789-_") != "" {
			t.Errorf("%q is the class %q, which is read back as %q, %v", name, class, again, err)
		}
	})
}
