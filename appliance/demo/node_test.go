package demo

import "testing"

// TestWithSetting checks that a setting overrides the demo's own value and changes no other table.
func TestWithSetting(t *testing.T) {
	const text = "[[brick]]\nsize = 1\n[cache]\nsize = 2\n"
	for setting, want := range map[string]string{
		"cache.size=3": "[[brick]]\nsize = 1\n[cache]\nsize=3\n",
		"brick.size=3": "[[brick]]\nsize=3\n[cache]\nsize = 2\n",
		"cache.more=3": "[[brick]]\nsize = 1\n[cache]\nmore=3\nsize = 2\n",
		"time.size=3":  text + "[time]\nsize=3\n",
	} {
		if got := withSetting(text, setting); got != want {
			t.Errorf("%s: %q, want %q", setting, got, want)
		}
	}
}
