package integration

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"petal/target/initiator"
	"petal/tools/testenv"
)

// TestReload checks that SIGHUP applies the configuration without pausing sessions on unchanged portals, and
// that an invalid file changes nothing.
func TestReload(t *testing.T) {
	n := startNode(t, "")
	n.createDisk(t, "data", 64<<20)
	ctx := context.Background()
	session := func(portal string) *initiator.Session {
		s, err := initiator.Dial(ctx, initiator.URL{Host: portal, Target: "iqn.2026-11.petal:data"}, initiator.Options{Name: "iqn.2026-11.petal:reload"})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(s.Close)
		return s
	}
	stays, goes := session(n.portals[0]), session(n.portals[1])
	file, pid := filepath.Join(n.dir, "petal.toml"), n.status(t).PID
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	reload := func(text string) {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := syscall.Kill(pid, syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
	}

	reload("[node]\nname = \"broken\"\n[log]\nlevel = \"loud\"\n")
	moved := fmt.Sprintf("127.0.0.3:%d", freePort(t))
	changed := strings.Replace(string(text), "[node]\n", "[node]\nname = \"other\"\n", 1)
	changed = strings.Replace(changed, n.portals[1], moved, 1) + "[cluster]\nsite = \"rack-7\"\n[cache]\nsize = \"65MiB\"\n"
	eventually(t, healLimit, "the broken file is logged", func() bool { return strings.Contains(n.log.String(), "petal.toml:4: log.level") })
	if st := n.status(t); st.Node == "broken" || st.PID != pid {
		t.Errorf("a broken file has changed something: %+v", st)
	} else if st.State != "degraded" || !strings.Contains(fmt.Sprint(st.Problems), "petal.toml:4: log.level") {
		t.Errorf("the status after a refused reload is %s: %v", st.State, st.Problems)
	}

	reload(changed)
	eventually(t, healLimit, "the node is what its file says", func() bool {
		nodes, err := n.client().Nodes(ctx)
		return err == nil && nodes[0].Name == "other" && nodes[0].Site == "rack-7" && !strings.Contains(fmt.Sprint(n.status(t).Problems), "reload")
	})
	if st := n.status(t); len(st.Portals) != 2 || st.Portals[1].Listen != moved || st.Portals[1].Group != 2 || st.PID != pid {
		t.Errorf("the portals are %+v", st.Portals)
	}
	session(moved)
	eventually(t, healLimit, "the session of the portal that went is over", func() bool { _, err := goes.Ping(ctx, nil); return err != nil })
	if _, err := stays.Ping(ctx, nil); err != nil {
		t.Errorf("the session of the portal that stayed: %v", err)
	}
	eventually(t, healLimit, "the log says what needs a restart", func() bool { return strings.Contains(n.log.String(), "next start\" key=cache.size") })
}

// TestConfigFromPipe checks that a node can read its configuration from a pipe, and refuses to read it a second time.
func TestConfigFromPipe(t *testing.T) {
	testenv.Long(t)
	n := &node{dir: t.TempDir(), log: &syncBuffer{}}
	n.writeConfig(t, "")
	text, err := os.ReadFile(n.file())
	if err != nil {
		t.Fatal(err)
	}
	cmd := command(t, binary, "serve", "--config", "/dev/stdin")
	cmd.Stdin = strings.NewReader(string(text))
	n.run(t, cmd)
	if err := n.client().Reload(t.Context()); err == nil || !strings.Contains(err.Error(), "cannot be read again") {
		t.Errorf("the reload returned %v", err)
	}
}
