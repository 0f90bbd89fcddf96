package integration

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// TestLogIsNotRead checks that a node starts, serves and stops while its standard error is a pipe that is full.
func TestLogIsNotRead(t *testing.T) {
	testenv.Long(t)
	n := &node{dir: t.TempDir(), log: &syncBuffer{}}
	n.writeConfig(t, "")
	fifo := filepath.Join(t.TempDir(), "log")
	must(t, runLimit, "mkfifo", fifo)
	pipe, err := unix.Open(fifo, unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(pipe)
	for err == nil {
		_, err = unix.Write(pipe, make([]byte, 4096))
	}
	n.run(t, command(t, "sh", "-c", `exec "$0" serve --config "$1" 2>"$2"`, binary, n.file(), fifo))
	n.createDisk(t, "data", 1<<20)
	n.stop()
}

// TestConfiguredFilesHang checks a node whose certificate and mail password lie on a share that hangs. It must start, reload, send
// its other alerts and stop, and must name the files.
func TestConfiguredFilesHang(t *testing.T) {
	testenv.Long(t)
	n, share := &node{dir: t.TempDir(), log: &syncBuffer{}}, t.TempDir()
	n.writeConfig(t, fmt.Sprintf(`listen = "127.0.0.1:%d"
certificate = "%s/dashboard.pem"
[notify]
mail_server = "127.0.0.1:%d"
mail_from = "petal@example.test"
mail_to = ["admin@example.test"]
mail_user = "petal"
mail_password_file = "%[2]s/password"`, freePort(t), share, freePort(t)))
	hang(t, share)
	n.start(t)
	n.createDisk(t, "data", 1<<20)
	for want, args := range map[string][]string{"dashboard.pem has not answered": {"status"}, "password has not answered": {"notify", "test"}} {
		if o := n.petal(t, args...); !strings.Contains(o.stdout+o.stderr, want) {
			t.Errorf("petal %s does not say %q:\n%s%s", args, want, o.stdout, o.stderr)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), runLimit)
	defer cancel()
	if err := n.client().Reload(ctx); !api.IsKind(err, api.Invalid) || !strings.Contains(err.Error(), "has not answered") {
		t.Errorf("a reload: %v", err)
	}
	n.stop()
}

// TestNodeDirectoryHangs checks a node that cannot open files in its directory, which holds the audit records and the names of the
// disks. Raft's log is already open, so changes must still complete and reach the hosts. The node must also stop.
func TestNodeDirectoryHangs(t *testing.T) {
	testenv.Long(t)
	n, dir := &node{dir: t.TempDir(), log: &syncBuffer{}}, t.TempDir()
	n.writeConfig(t, fmt.Sprintf("[[brick]]\npath = %q\njournal = \"256MiB\"", n.dir+"/brick"))
	n.edit(t, fmt.Sprintf("dir = %q", n.dir), fmt.Sprintf("dir = %q", dir))
	n.start(t)
	n.createDisk(t, "before", 1<<20)
	hang(t, dir)
	for _, name := range []string{"first", "second"} {
		n.wants(t, 0, "", "disk", "create", name, "--open", "--size", "1MiB")
		awaitLogin(t, n.url(name))
	}
	n.stop()
}

// TestServiceStartsWithoutShare starts the shipped unit, with the lines that the manual gives for a backup share, while the share
// is absent and while it hangs. Only the sandbox matters, so a shell takes the place of petal.
func TestServiceStartsWithoutShare(t *testing.T) {
	testenv.Long(t)
	unit, err := os.ReadFile("../../packaging/petal.service")
	manual, other := os.ReadFile("../../docs/backup.md")
	if err != nil || other != nil {
		t.Fatal(err, other)
	}
	_, paths, _ := strings.Cut(string(manual), " ReadWritePaths=")
	paths, _, _ = strings.Cut(paths, "\n")
	m, _ := bootSystem(t, nil)
	m.step(t, "install", `useradd --system petal
mkdir /etc/systemd/system/petal.service.d
cat >/etc/systemd/system/petal.service <<'END'
`+string(unit)+`END
cat >/etc/systemd/system/petal.service.d/test.conf <<'END'
[Service]
Type=exec
WatchdogSec=0
ExecStart=
ExecStart=/bin/sleep infinity
ReadWritePaths=`+paths+`
END
systemctl daemon-reload`)
	const writes = "nsenter --mount --target $(main) touch /mnt/shares/nas/file\n"
	m.step(t, "no share was ever mounted", "systemctl start petal")
	m.step(t, "the share is mounted after the start", `mkdir -p /mnt/shares/nas
systemctl restart petal
mount -t tmpfs share /mnt/shares/nas
`+writes)
	m.step(t, "the share is mounted before the start", "systemctl restart petal\n"+writes+"umount /mnt/shares/nas")
	m.step(t, "the share hangs", `modprobe fuse
exec 7<>/dev/fuse
mount -i -t fuse -o fd=7,rootmode=40000,user_id=0,group_id=0,allow_other share /mnt/shares/nas
systemctl restart petal
[ "$(cat /proc/$(main)/comm)" = sleep ]
mkdir /run/systemd/system/petal.service.d
printf '[Service]\nReadWritePaths=\nReadWritePaths=-/mnt/shares/nas/petal\nTimeoutStartSec=3\n' >/run/systemd/system/petal.service.d/wrong.conf
systemctl daemon-reload
fails systemctl restart petal # as the manual warns`)
}
