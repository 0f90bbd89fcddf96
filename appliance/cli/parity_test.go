package cli

import (
	"bytes"
	"strings"
	"testing"
)

// TestParityAndDamageAreShown checks the output for a cluster with sealed and damaged data.
func TestParityAndDamageAreShown(t *testing.T) {
	const parity = `"parity":{"hot":1024,"sealed":4096,"overhead":4096,"estimated":true,"waits":"n2 is away"}`
	const disk = `{"name":"p","scheme":"parity:4+2",` + parity + `}`
	socket := answering(t, map[string]string{
		"GET /v1/status":        `{"cluster":{"quorum":true},"scrub":{"links":8,"due":3,"paused":2,"between":"22:00-06:00"}}`,
		"GET /v1/space":         `{` + parity + `,"capacity":[{"scheme":"stripe","available":2048},{"scheme":"mirror","available":1024}]}`,
		"GET /v1/disks":         `[` + disk + `]`,
		"PATCH /v1/disks/p":     disk,
		"POST /v1/disks/p/seal": `{"links":8,"left":3,"waits":"shards are moving"}`,
		"GET /v1/disks/p/seal":  `{"links":8}`,
		"GET /v1/links":         `[{"shards":[{"node":"n1","lacks":true},{"node":"n2","away":true,"to":"n4"},{}]}]`,
		"GET /v1/scrub":         `{"lost":4096,"findings":[{"kind":"lost","disk":"p@s","also":["p"],"lba":264,"blocks":8,"nodes":["n1"]}]}`,
	})
	for _, x := range []struct {
		line, want string
		status     int
	}{
		{"status", "in total 1.80 times the size of the data n2 is away room 2KiB as stripe, " +
			"1KiB as mirror scrub 3 of 8 links left to check, 2 waiting for the scrub hours (22:00-06:00 UTC)", exitOK},
		{"disk list", "~1KiB ~4KiB ~4KiB", exitOK},
		{"disk set p --scheme parity", "parity ~1KiB hot, ~4KiB sealed, ~4KiB overhead", exitOK},
		{"disk seal p --no-wait", "p: 5 of 8 links sealed, waiting: shards are moving", exitOK},
		{"disk seal p", "p: 8 of 8 links sealed", exitOK},
		{"link list", "n1(lacks) n2(away)->n4 (lost)", exitOK},
		{"scrub status", "p@s 264 8 lost n1 p petal: damaged data: 4KiB lost", exitDamage},
	} {
		var out bytes.Buffer
		status := Run(append([]string{"petal", "--admin", socket}, strings.Fields(x.line)...), strings.NewReader(""), &out, &out)
		if status != x.status || !strings.Contains(strings.Join(strings.Fields(out.String()), " "), x.want) {
			t.Errorf("%s: exit status %d, want %d and %q\n%s", x.line, status, x.status, x.want, &out)
		}
	}
}
