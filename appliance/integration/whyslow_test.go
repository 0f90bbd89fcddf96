package integration

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

const limitSentence = "waiting for the disk's limit of 50 IOPS"

// startLimited returns a cluster in which a host at n2 and n3 waits for the limit of the disk "demo".
func startLimited(t *testing.T) *demo {
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "64MiB", "--set", longLeases, "--unsupervised")
	d.well("disk", "set", "demo", "--iops", "50")
	d.loadOn(2, 3, "--size", "1MiB", "--depth", "16")
	return d
}

// TestLimitIsNamed checks that a node without hosts names the limit, except to a token that may not learn of neighbours and drives.
func TestLimitIsNamed(t *testing.T) {
	testenv.Long(t)
	d := startLimited(t)
	says := func(pattern string, args ...string) (out string) {
		t.Helper()
		eventually(t, healLimit, strings.Join(args, " ")+" shows "+pattern, func() bool {
			out = d.well(args...)
			return regexp.MustCompile(pattern).MatchString(out)
		})
		return out
	}
	const sentence = `commands take [\d.]+ m?s, \d+% of it ` + limitSentence + `\n`
	t.Log(says(`\nlatency +`+sentence, "disk", "show", "demo"))
	t.Log(says(`\ndemo .*\n  `+sentence, "top", "--once"))
	var disk api.Disk
	err := json.Unmarshal([]byte(says(`"cause": ?"limit"`, "disk", "show", "demo", "--json")), &disk)
	if w := disk.Waits; err != nil || w.Disk != "demo" || w.Percent < 30 || w.Mean <= 0 || !strings.Contains(w.Summary, limitSentence) {
		t.Errorf("%+v, %v", w, err)
	}

	access, err := d.client().CreateAccess(t.Context(), api.NewAccess{Name: "tenant", Role: api.Viewer, AccessLimits: api.AccessLimits{Prefix: "de"}})
	file := filepath.Join(t.TempDir(), "token")
	if err != nil || os.WriteFile(file, []byte(access.Token), 0o600) != nil {
		t.Fatal("no token:", err)
	}
	if out := must(t, runLimit, binary, "disk", "show", "demo", "--json", "--node", d.dashboard(1), "--token-file", file); strings.Contains(out, `"waits"`) {
		t.Errorf("a token with a prefix sees\n%s", out)
	}
	d.play("kill", 1, 2, 3)
}

func TestDashboardNamesLimit(t *testing.T) {
	testenv.Long(t)
	d := startLimited(t)
	b := d.browse(watched)
	for _, page := range [][2]string{{"/ui/", "main"}, {"/ui/disks", "main"}, {"/ui/disk?name=demo", "#waits"}} {
		b.open(page[0])
		b.says(page[1], limitSentence)
		b.hasNoComplaints(page[0])
	}
	d.play("kill", 1, 2, 3)
}
