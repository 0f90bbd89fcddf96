package surface_test

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

// petal returns a command that runs petal, with no settings from the environment but the socket that TestMain has chosen.
func petal(t *testing.T, args ...string) *exec.Cmd {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(cmp.Or(*binary, self), args...)
	cmd.Env = []string{asPetal + "=1", "PETAL_ADMIN=" + os.Getenv("PETAL_ADMIN")}
	return cmd
}

func run(t *testing.T, args ...string) (stdout, stderr string, status int) {
	t.Helper()
	var out, messages strings.Builder
	cmd := petal(t, args...)
	cmd.Stdout, cmd.Stderr = &out, &messages
	if err := cmd.Run(); cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return out.String(), messages.String(), cmd.ProcessState.ExitCode()
}

// freePortal returns an unused address whose port is below those that the kernel assigns.
func freePortal(t *testing.T) string {
	for range 100 {
		if l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", 10000+rand.IntN(20000))); err == nil {
			l.Close()
			return l.Addr().String()
		}
	}
	t.Fatal("no free port")
	return ""
}

// startNode starts a single node in dir and waits until it is ready.
func startNode(t *testing.T, dir string) {
	ready, err := net.ListenPacket("unixgram", filepath.Join(t.TempDir(), "notify"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ready.Close() })
	cmd := petal(t, "serve", "--dir", dir, "--name", "n1", "--portal", freePortal(t))
	cmd.Env = append(cmd.Env, "NOTIFY_SOCKET="+ready.LocalAddr().String())
	cmd.Stderr = t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	exited := make(chan struct{})
	go func() { cmd.Wait(); ready.Close(); close(exited) }()
	t.Cleanup(func() { cmd.Process.Kill(); <-exited })
	ready.SetReadDeadline(time.Now().Add(2 * time.Minute))
	for message := make([]byte, 4096); ; {
		n, _, err := ready.ReadFrom(message)
		if err != nil {
			t.Fatal("the node did not become ready: ", err)
		}
		if strings.Contains(string(message[:n]), "READY=1") {
			return
		}
	}
}

func get(t *testing.T, socket, path string) string {
	client := http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", socket) },
	}}
	resp, err := client.Get("http://petal" + path)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("GET %s: %s, %v", path, resp.Status, err)
	}
	return string(body)
}

// TestNode checks the routes and metrics of a running node that has one disk.
func TestNode(t *testing.T) {
	dir := t.TempDir()
	socket := filepath.Join(dir, "admin.sock")
	startNode(t, dir)
	if _, stderr, status := run(t, "disk", "create", "data", "--size", "1GiB", "--admin", socket); status != 0 {
		t.Fatal(stderr)
	}
	t.Run("routes", func(t *testing.T) { routeFacts(t, get(t, socket, "/openapi.json")).check(t, "routes") })
	t.Run("metrics", func(t *testing.T) { metricFacts(t, get(t, socket, "/metrics")).check(t, "metrics") })
}

// metricFacts lists the metrics in a scrape and those in the manual. An idle node serves only some
// metrics. The manual has all of them, because another test compares its table with the code.
func metricFacts(t *testing.T, scrape string) facts {
	f := facts{}
	row := regexp.MustCompile("(?m)^\\| `(petal_\\w+)` \\| (\\w+) \\|([^|]*)\\|")
	for _, m := range row.FindAllStringSubmatch(readFile(t, filepath.Join(*root, "docs/monitoring.md")), -1) {
		labels := regexp.MustCompile(`\w+`).FindAllString(m[3], -1)
		slices.Sort(labels)
		f.add("%s documented: %s %v", m[1], m[2], labels)
	}
	parser := expfmt.NewTextParser(model.LegacyValidation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(scrape))
	if err != nil {
		t.Fatal(err)
	}
	for name, family := range families {
		if !strings.HasPrefix(name, "petal_") {
			continue
		}
		for _, m := range family.Metric {
			var labels []string
			for _, l := range m.Label {
				if slices.Contains([]string{"kind", "state", "what"}, l.GetName()) { // labels with a fixed set of values
					labels = append(labels, l.GetName()+"="+l.GetValue())
				} else {
					labels = append(labels, l.GetName())
				}
			}
			f.add("%s served: %s %v", name, strings.ToLower(family.GetType().String()), labels)
		}
	}
	return f
}
