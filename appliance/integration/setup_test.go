package integration

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// freshMachine makes a shell in a mount namespace act as root on a machine without systemd, where petal has
// just been installed.
const freshMachine = `set -e
mkdir etc lib && cp -a /etc/. etc && mount --bind etc /etc && mount --bind lib /var/lib
mount -t tmpfs tmpfs /run && mount -t tmpfs tmpfs /usr/local/bin && cp "$PETAL" /usr/local/bin/petal
PATH=/usr/local/bin:$PATH
unset PETAL_ADMIN # this machine has its own /etc and /run
id petal >/dev/null 2>&1 || useradd --system --shell /usr/sbin/nologin petal
install -D -g petal -m 640 "$PACKAGED" /etc/petal/petal.toml
serve() { # starts the node as setup says
	$(grep -o 'runuser .*' said) 2>log &
	until petal node list >/dev/null 2>&1; do sleep 0.02; done
}
`

// TestSetup checks that two fresh machines form a cluster with one command each, plus the steps that it
// prints.
func TestSetup(t *testing.T) {
	if os.Getenv(ownNetwork) == "" {
		testenv.Lacks(t, "machines of their own need root, and CAP_SYS_ADMIN")
	}
	packaged, err := filepath.Abs("../../packaging/petal.toml")
	if err != nil {
		t.Fatal(err)
	}
	machine := func(script string) (*exec.Cmd, *syncBuffer) {
		said := new(syncBuffer)
		cmd := exec.Command("unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "bash", "-c", freshMachine+script)
		cmd.Dir, cmd.Stdout, cmd.Stderr = t.TempDir(), said, said
		cmd.Env = append(os.Environ(), "PETAL="+binary, "PACKAGED="+packaged)
		return cmd, said
	}

	first, said := machine(`
petal setup --yes --dir /var/lib/petal/data --portal 127.7.0.1 --listen 127.7.0.1 --name one >said
serve
petal setup --yes --json >result && mv result done
wait`)
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { first.Process.Kill(); first.Wait() })
	var result struct {
		Serving bool
		Token   api.Token
		Next    string
	}
	eventually(t, runLimit, "the first node serves", func() bool {
		text, err := os.ReadFile(filepath.Join(first.Dir, "done"))
		return err == nil && json.Unmarshal(text, &result) == nil
	})
	if !result.Serving || result.Token.Uses != 1 || !strings.HasPrefix(result.Next, "petal setup --token -") {
		t.Fatalf("%+v\n%s", result, said)
	}

	second, said := machine(result.Next + ` --yes --dir /var/lib/petal/data --hosts 127.7.0.2 --nodes 127.7.0.2 --name two >said
serve
petal setup --yes
petal disk create data --open --size 1GiB
petal disk show data`)
	second.Stdin = strings.NewReader(result.Token.Token)
	if err := second.Run(); err != nil || !strings.Contains(said.String(), "mirror") {
		t.Errorf("the second node: %v\n%s", err, said)
	}
}

// TestSetupAfterStart runs setup on a machine whose node was started first. An empty node is replaced, and leaves
// no brick on the system disk. A node that holds anything keeps it.
func TestSetupAfterStart(t *testing.T) {
	testenv.Long(t)
	if os.Getenv(ownNetwork) == "" {
		testenv.Lacks(t, "machines of their own need root, and CAP_SYS_ADMIN")
	}
	packaged, err := filepath.Abs("../../packaging/petal.toml")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "bash", "-xc", freshMachine+`
sed -i 's/^path = .*/&\njournal = "256MiB"/' /etc/petal/petal.toml
cp -a /etc/petal/petal.toml packaged
start() {
	petal node serve 2>>log &
	until petal node list >/dev/null 2>&1; do kill -0 $!; sleep 0.02; done
}
stop() { kill $!; wait $!; }
setup() {
	cp -a packaged /etc/petal/petal.toml
	petal setup --yes --single --portal 127.0.0.1 --replace-config --dir /var/lib/petal/data
}
keeps() { setup; grep /var/lib/petal/brick /etc/petal/petal.toml; cp -a packaged /etc/petal/petal.toml; }

start; petal auth token create me --role admin; stop
keeps
start; petal auth token remove me; stop
cp -a /var/lib/petal/meta empty-state
start; petal disk create data --open --size 1MiB; petal debug bench iscsi://127.0.0.1/iqn.2026-11.petal:data/0 --quiet --state state --time 100ms; stop
keeps

# An old copy of the state does not make the data look unused.
mv /var/lib/petal/meta state-with-disk; cp -a empty-state /var/lib/petal/meta
setup || true
test -e /var/lib/petal/brick/super
rm -r /var/lib/petal/*

cp -a packaged /etc/petal/petal.toml
start; stop
setup
if grep /var/lib/petal/brick /etc/petal/petal.toml || test -e /var/lib/petal/brick/super; then exit 1; fi
test "$(du -sm /var/lib/petal/brick | cut -f1)" -lt 10
start; petal status; stop`)
	cmd.Dir, cmd.Env = t.TempDir(), append(os.Environ(), "PETAL="+binary, "PACKAGED="+packaged)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, ends(string(out)))
	}
}
