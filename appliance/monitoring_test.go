package appliance

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"petal/tools/testenv"
)

const (
	monitoringPage = "docs/monitoring.md"
	monitoringDir  = "../packaging/monitoring/"
)

var (
	metricRow  = regexp.MustCompile("(?m)^\\| `(petal_\\w+)` \\| (\\w+) \\|([^|]*)\\| \\w")
	metricName = regexp.MustCompile(`\bpetal_\w+`)
	// These match the two ways in which the code declares metrics, and the ways in which it names labels.
	metricDesc = regexp.MustCompile(`(\w+) += desc\("(\w+)",\s+"(?:[^"\\]|\\.)*"((?:,\s+"\w+")*)\)`)
	metricOpts = regexp.MustCompile(`(?s)prometheus\.New([A-Z][a-z]+)(?:Vec)?\(prometheus\.\w+Opts\{Name: "(\w+)".*?\}(?:, (\w+))?\),\n`)
	labelList  = regexp.MustCompile(`(\w+) +:?= (\[\]string\{.*\})`)
	quotedWord = regexp.MustCompile("[\"`](\\w+)[\"`]")
)

func shapeOf(kind, labels string) string {
	for _, m := range quotedWord.FindAllStringSubmatch(labels, -1) {
		kind += " " + m[1]
	}
	return strings.ToLower(kind)
}

// metricsInCode returns the type and the labels of each metric, by its name.
func metricsInCode(t *testing.T) map[string]string {
	code := ""
	for _, s := range sources(t) {
		if !s.test && strings.HasPrefix(s.path, "appliance/") && strings.Contains(string(s.text), "client_golang/prometheus") {
			code += string(s.text)
		}
	}
	found, lists := map[string]string{}, map[string]string{}
	for _, m := range labelList.FindAllStringSubmatch(code, -1) {
		lists[m[1]] = m[2]
	}
	for _, name := range metricName.FindAllString(code, -1) {
		found[name] = "declared in a way that this test does not know"
	}
	for _, m := range metricOpts.FindAllStringSubmatch(code, -1) {
		found[m[2]] = shapeOf(m[1], lists[m[3]])
	}
	for _, m := range metricDesc.FindAllStringSubmatch(code, -1) {
		if use := regexp.MustCompile(fmt.Sprintf(`(gauge|counter)\(%s,|\(%[1]s, prometheus\.(\w+)Value|Const(Histogram)\w*\(%[1]s,`,
			m[1])).FindStringSubmatch(code); use != nil {
			found[m[2]] = shapeOf(use[1]+use[2]+use[3], m[3])
		}
	}
	return found
}

// TestTidyMetrics checks that the manual lists every metric with its type and labels, and that no page, alert
// or panel names a metric that does not exist.
func TestTidyMetrics(t *testing.T) {
	testenv.NoRace(t)
	texts, code, table := pages(t), metricsInCode(t), map[string]string{}
	for _, m := range metricRow.FindAllStringSubmatch(texts[monitoringPage], -1) {
		table[m[1]] = shapeOf(m[2], m[3])
	}
	if diff := cmp.Diff(code, table); diff != "" || len(code) < 40 {
		t.Errorf("%d metrics (-code +%s):\n%s", len(code), monitoringPage, diff)
	}
	delete(texts, "CHANGELOG.md")
	for _, file := range []string{"alerts.yml", "alerts_test.yml", "grafana.json"} {
		texts[file] = string(readFile(t, monitoringDir+file))
	}
	part := regexp.MustCompile(`_(bucket|count|sum)$`)
	for file, text := range texts {
		for _, name := range metricName.FindAllString(text, -1) {
			if code[name] == "" && !strings.HasPrefix(code[part.ReplaceAllString(name, "")], "histogram") {
				t.Errorf("%s names the metric %s, which does not exist", file, name)
			}
		}
	}
}

// TestTidyAlerts checks that each alert has a severity and advice, is in the manual, and fires in a promtool
// test.
func TestTidyAlerts(t *testing.T) {
	testenv.NoRace(t)
	whole := regexp.MustCompile(`(?s)^(\w+)\n.*?(?:for: (\w+)[^\n]*\s+)?labels: \{severity: (warning|critical)\}` +
		`\s+annotations:\s+summary: "[^\n]+"\s+description: "[^\n]+"`)
	rules, table, tests := map[string]string{}, map[string]string{}, string(readFile(t, monitoringDir+"alerts_test.yml"))
	for _, rule := range strings.Split(string(readFile(t, monitoringDir+"alerts.yml")), "- alert: ")[1:] {
		m := whole.FindStringSubmatch(rule)
		if m == nil {
			t.Fatalf("this rule lacks a severity, a summary or a description: %s", rule)
		}
		rules[m[1]] += m[3] + " " + m[2] + ";" // one name may have a rule for each severity
	}
	for _, m := range regexp.MustCompile("(?m)^\\| `(Petal\\w+)` \\| (\\w+) \\|.*\\| (\\w*) ?\\|$").FindAllStringSubmatch(pages(t)[monitoringPage], -1) {
		table[m[1]] += m[2] + " " + m[3] + ";"
	}
	if diff := cmp.Diff(rules, table); diff != "" || len(rules) == 0 {
		t.Errorf("-alerts.yml +%s:\n%s", monitoringPage, diff)
	}
	for _, name := range slices.Sorted(maps.Keys(rules)) {
		if !strings.Contains(tests, `alertname="`+name+`"`) {
			t.Errorf("%s never fires in alerts_test.yml", name)
		}
	}
}
