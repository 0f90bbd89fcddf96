package config

import "testing"

// TestSetPeers checks that SetPeers adds or replaces one line, and refuses what it cannot do safely.
func TestSetPeers(t *testing.T) {
	const head, peers = "[cluster]\nlisten = \"10.0.0.1:3259\"\n", "peers = [\"10.0.0.2:3259\"]\n"
	for _, c := range []struct{ text, address, want string }{
		{head + "# end\n", "10.0.0.2:3259", head + peers + "# end\n"},
		{head + "peers = [\"10.0.0.9:3259\"]\n", "10.0.0.2:3259", head + peers},
		{head + "peers = [\n\"10.0.0.9:3259\",\n]\n", "10.0.0.2:3259", ""},
		{head, "no port", ""},
		{"", "10.0.0.2:3259", ""},
	} {
		if got, err := SetPeers("petal.toml", c.text, []string{c.address}); got != c.want || (err == nil) != (c.want != "") {
			t.Errorf("%q with %s: %q, %v", c.text, c.address, got, err)
		}
	}
}
