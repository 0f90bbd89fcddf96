package health

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"petal/cluster/meta"
)

// TestTroubleshootingPage checks that the manual has a section for each code and no other, with the right severity.
func TestTroubleshootingPage(t *testing.T) {
	page, err := os.ReadFile("../../docs/troubleshooting.md")
	if err != nil {
		t.Fatal(err)
	}
	documented := map[Code]bool{}
	for _, m := range regexp.MustCompile(`(?m)^### ([a-z-]+)\n\n\*(\w+), (alerts|does not alert)\.\*`).FindAllStringSubmatch(string(page), -1) {
		d, ok := declared[Code(m[1])]
		if documented[Code(m[1])] = true; !ok || d.severity != strings.ToLower(m[2]) || (d.alerting != noAlert) != (m[3] == "alerts") {
			t.Errorf("the page says %q, but the table of codes has %+v (declared: %t)", m[0], d, ok)
		}
	}
	for code := range declared {
		if !documented[code] {
			t.Errorf("docs/troubleshooting.md needs a section `### %s` that begins with its severity", code)
		}
	}
}

// TestCodesThatAlertByEvent checks that an event raises each condition that relies on one.
func TestCodesThatAlertByEvent(t *testing.T) {
	raised := slices.AppendSeq([]Code{jobFailing, dataLost, troubleCode(meta.SetAsideTrouble), troubleCode(meta.UnreliableTrouble)}, maps.Values(jobCodes))
	for _, a := range alerts {
		raised = append(raised, a.condition)
	}
	for code, d := range declared {
		if byEvents := d.alerting == byEvent || d.alerting == onlyEvent; byEvents != slices.Contains(raised, code) {
			t.Errorf("%s: declared to alert by an event: %t; but the table of alerts disagrees", code, byEvents)
		}
	}
}

// TestEveryConditionAlerts checks that a new warning or critical condition cannot be silent by oversight.
func TestEveryConditionAlerts(t *testing.T) {
	for code, d := range declared {
		if d.alerting == noAlert && d.severity != info && code != healthUnknown && code != nodeRemoved {
			t.Errorf("%s is %s, but reaches no webhook and no mail", code, d.severity)
		}
	}
}
