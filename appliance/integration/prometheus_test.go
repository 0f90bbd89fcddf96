package integration

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/tools/testenv"
)

const monitoringDir = "../../packaging/monitoring/"

// panelQueries returns the queries of the Grafana dashboard, with its variables filled in.
func panelQueries(t *testing.T) (queries []string) {
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	text, err := os.ReadFile(monitoringDir + "grafana.json")
	if err == nil {
		err = json.Unmarshal(text, &dashboard)
	}
	for _, p := range dashboard.Panels {
		for _, target := range p.Targets {
			queries = append(queries, strings.NewReplacer("$job", "petal", "$__rate_interval", "1m").Replace(target.Expr))
		}
	}
	if len(queries) == 0 {
		t.Fatalf("the dashboard has no queries (%v)", err)
	}
	return queries
}

// TestAlertRules runs promtool's tests of the rules, and makes promtool parse the dashboard's queries.
func TestAlertRules(t *testing.T) {
	testenv.CI(t)
	promtool, rules := filepath.Join(testenv.Need(t, testenv.Prometheus), "promtool"), "groups:\n- name: panels\n  rules:\n"
	must(t, runLimit, promtool, "test", "rules", monitoringDir+"alerts_test.yml")
	for i, query := range panelQueries(t) {
		rules += fmt.Sprintf("  - {record: panel%d, expr: %q}\n", i, query)
	}
	file := filepath.Join(t.TempDir(), "panels.yml")
	if err := os.WriteFile(file, []byte(rules), 0o600); err != nil {
		t.Fatal(err)
	}
	must(t, runLimit, promtool, "check", "rules", file)
}

// prometheus is the address of a running Prometheus.
type prometheus string

// startPrometheus enables metrics on the nodes of a demo, and scrapes them every second.
func startPrometheus(t *testing.T, programs string, d *demo, nodes int) prometheus {
	var targets []string
	for i := 1; i <= nodes; i++ {
		n, at := &node{dir: filepath.Join(d.dir, fmt.Sprint("n", i))}, fmt.Sprintf("127.0.0.1:%d", freePort(t))
		n.edit(t, "[admin]\n", fmt.Sprintf("[admin]\nmetrics = %q\n", at))
		if err := n.client().Reload(t.Context()); err != nil {
			t.Fatal(err)
		}
		targets = append(targets, at)
	}
	dir, at := t.TempDir(), fmt.Sprintf("127.0.0.1:%d", freePort(t))
	rules, err := filepath.Abs(monitoringDir + "alerts.yml")
	if err == nil {
		err = os.WriteFile(dir+"/p.yml",
			fmt.Appendf(nil, "global: {scrape_interval: 1s, evaluation_interval: 1s}\nrule_files: [%q]\n"+
				"scrape_configs: [{job_name: petal, static_configs: [{targets: ['%s']}]}]\n",
				rules, strings.Join(targets, "', '")), 0o600)
	}
	cmd := command(t, filepath.Join(programs, "prometheus"), "--config.file="+dir+"/p.yml", "--storage.tsdb.path="+dir+"/data", "--web.listen-address="+at)
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	return prometheus("http://" + at)
}

// query returns the labels of each series of the answer, or nothing if there is no answer.
func (p prometheus) query(query string) (series []string) {
	resp, err := http.PostForm(string(p)+"/api/v1/query", url.Values{"query": {query}})
	if err != nil {
		return nil
	}
	defer resp.Body.Close()
	var answer struct {
		Data struct {
			Result []struct{ Metric map[string]string }
		}
	}
	json.NewDecoder(resp.Body).Decode(&answer)
	for _, r := range answer.Data.Result {
		series = append(series, strings.TrimPrefix(fmt.Sprint(r.Metric), "map"))
	}
	return series
}

// TestPrometheus scrapes three nodes with a real Prometheus. Every panel must have data, and a dead node and
// a lost quorum must raise one alert each.
func TestPrometheus(t *testing.T) {
	testenv.Long(t)
	programs := testenv.Need(t, testenv.Prometheus)
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "16MiB", "--scale", "3")
	d.awaitVoters(3)
	p, disk := startPrometheus(t, programs, d, 3), d.disk(1)
	other := startNode(t, "")
	there, token := fmt.Sprintf("127.0.0.1:%d", freePort(t)), filepath.Join(t.TempDir(), "token")
	other.edit(t, "", fmt.Sprintf("listen = %q\n", there))
	if err := os.WriteFile(token, []byte(other.ask(t, "access", "create", "r", "--role", "operator")), 0o600); err != nil ||
		other.client().Reload(t.Context()) != nil {
		t.Fatal("the other cluster is not ready: ", err)
	}
	d.well("replicate", "set", "demo", "--every", "0", "--to", there, "--to-token-file", token)
	d.well("snapshot", "create", "demo")
	d.well(newVault(t, nil).add("s")...)
	d.well("backup", "set", "demo", "--to", "s")

	alerts := func(want ...string) {
		t.Helper()
		began := time.Now()
		eventually(t, runLimit, fmt.Sprint("the alerts are ", want), func() bool {
			return slices.Equal(p.query(`max by (alertname, node) (ALERTS{alertstate="firing"})`), want)
		})
		t.Logf("%v after %v", want, time.Since(began).Round(time.Second))
	}
	for _, query := range panelQueries(t) {
		if strings.Contains(query, "petal_resync_bytes_per_second") { // only while a node catches up
			query += " or vector(0)"
		}
		eventually(t, healLimit, query+" has an answer", func() bool {
			retryTimeouts(t, func() error { return disk.Write(t.Context(), 0, blockOf("x")) })
			return len(p.query(query)) > 0
		})
	}
	alerts()
	d.play("kill", 3)
	alerts("[alertname:PetalNodeDown node:n3]")
	d.play("kill", 2)
	alerts("[alertname:PetalNoQuorum]")
	if rules := fetch(t, http.DefaultClient, string(p)+"/api/v1/rules"); strings.Count(rules, `"health":"ok"`) != strings.Count(rules, `"health":`) {
		t.Errorf("rules fail: %s", rules)
	}
}
