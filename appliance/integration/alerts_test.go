package integration

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"petal/appliance/api"
	"petal/appliance/health"
	"petal/tools/testenv"
)

// ruleCases collects cases for one run of promtool. Each is a cluster of its own, so the cases do not affect each other.
type ruleCases struct{ series, checks []map[string]any }

// add adds a cluster in which a node has had a condition for 20 minutes, and the number of firing alerts that must match labels.
func (c *ruleCases) add(code, severity string, quorum int, labels string, want int) {
	job := fmt.Sprintf(`job="petal %d: %s, quorum %d"`, len(c.checks), code, quorum)
	for series, value := range map[string]int{
		fmt.Sprintf(`petal_condition{%s, instance="a", code=%q, severity=%q}`, job, code, severity): 1,
		`petal_quorum{` + job + `, instance="a"}`:                                                   quorum,
		`petal_quorum{` + job + `, instance="b"}`:                                                   1,
	} {
		c.series = append(c.series, map[string]any{"series": series, "values": fmt.Sprintf("%dx20", value)})
	}
	c.checks = append(c.checks, map[string]any{"expr": `count(ALERTS{alertstate="firing", ` + job + ", " + labels + "}) or vector(0)",
		"eval_time": "20m", "exp_samples": []any{map[string]any{"labels": "{}", "value": want}}})
}

// TestEveryConditionAlerts checks with promtool that each condition alerts with its severity if nothing else is wrong. That includes
// codes that do not exist yet, and the conditions of a node without a quorum.
func TestEveryConditionAlerts(t *testing.T) {
	testenv.Long(t)
	promtool := filepath.Join(testenv.Need(t, testenv.Prometheus), "promtool")
	severities := map[string]string{"future-warning": api.SeverityWarning, "future-critical": api.SeverityCritical}
	for _, code := range health.AllCodes() {
		severities[string(code)] = code.Severity()
	}
	var c ruleCases
	for code, severity := range severities {
		for quorum := range 2 {
			if severity == api.SeverityInfo {
				c.add(code, severity, quorum, "", 0)
			} else {
				c.add(code, severity, quorum, fmt.Sprintf("severity=%q", severity), 1)
			}
		}
		if health.Code(code).IsLoss() {
			c.add(code, severity, 1, `alertname="PetalDataLost"`, 1)
		}
	}
	cases := []any{map[string]any{"interval": "1m", "input_series": c.series, "promql_expr_test": c.checks}}
	rules, _ := filepath.Abs(monitoringDir + "alerts.yml")
	text, _ := json.Marshal(map[string]any{"rule_files": []string{rules}, "evaluation_interval": "1m", "tests": cases})
	file := filepath.Join(t.TempDir(), "tests.yml")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	must(t, runLimit, promtool, "test", "rules", file)
}
