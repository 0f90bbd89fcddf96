package cli

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"petal/appliance/api"
	"petal/target/initiator"
	"petal/target/iscsi"
	"petal/tools/testenv"
)

// TestScripts runs testdata/*.txtar, which specify what command lines do. In addition to the
// commands of package testscript, there are these:
//
//	start DIR      start a node in DIR at $PORT, with the log DIR.log, and set PETAL_ADMIN
//	halt DIR       SIGTERM, and wait
//	crash DIR      SIGKILL, and wait
//	login IQN      log an initiator in, always with the same ISID; it reconnects if it loses its connection
//	logout
//	luns IQN HOST [USER SECRET]  print the LUNs of the initiator iqn.2026-11.host:HOST; with !, why it is refused
//	secret HOST VAR  set VAR to the CHAP secret of a host
//	wwid IQN       print the NAA name that an initiator reads from LUN 0
//	put FILE IQN   an initiator writes FILE, and zeros up to 4 KiB, to the beginning of LUN 0
//	get IQN        print the text at the beginning of LUN 0
//	corrupt FILE   overwrite all of FILE with garbage
//	newer FILE     change the superblock FILE to format 99, with correct checksums
//	backup DIR DISK@SNAPSHOT  back the snapshot up to the store DIR, and set ORIGIN
//	flip PATTERN   invert the last byte of the matching files
//	occupy PORT    listen on PORT
//	status ARGS    print the exit status of petal ARGS
func TestScripts(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	testscript.Run(t, testscript.Params{Dir: "testdata", UpdateScripts: *rewrite, RequireExplicitExec: true,
		Setup: func(env *testscript.Env) error {
			env.Setenv("PETAL_ADMIN", env.WorkDir+"/none.sock")
			env.Setenv("PORT", freePort(t))
			env.Setenv("PORT2", freePort(t))
			env.Setenv("PORT3", freePort(t))
			env.Setenv("GOGC", "300") // small nodes would spend much of their time on garbage collection
			env.Values[scriptKey{}] = &script{nodes: map[string]*scriptNode{}}
			return nil
		},
		Cmds: map[string]func(ts *testscript.TestScript, neg bool, args []string){
			"start": cmdStart, "halt": cmdStop(syscall.SIGTERM), "crash": cmdStop(syscall.SIGKILL),
			"luns": cmdLUNs, "secret": cmdSecret, "login": cmdLogin, "logout": cmdLogout, "put": cmdPut, "get": cmdGet, "wwid": cmdWWID,
			"corrupt": cmdCorrupt, "newer": cmdNewer, "occupy": cmdOccupy, "status": cmdStatus, "backup": cmdBackUp, "flip": cmdFlip,
		}})
}

// freePort returns a port that nobody listens on, and a different one each time. The port is
// below those that the kernel gives to outgoing connections, because such a connection could use
// it when a node needs it.
func freePort(t *testing.T) string {
	for range 1000 {
		port := strconv.Itoa(10000 + rand.IntN(20000))
		if _, given := portsGiven.LoadOrStore(port, true); given {
			continue // it belongs to another script that runs at the same time
		}
		if l, err := net.Listen("tcp", "127.0.0.1:"+port); err == nil {
			l.Close()
			return port
		}
	}
	t.Fatal("no free port")
	return ""
}

var portsGiven sync.Map

type scriptKey struct{}

// script holds the processes and sessions of one script.
type script struct {
	nodes   map[string]*scriptNode
	session *initiator.Session
}

type scriptNode struct {
	cmd   *exec.Cmd
	ended chan struct{}
}

func of(ts *testscript.TestScript) *script { return ts.Value(scriptKey{}).(*script) }

// cmdStart runs this test binary as petal. $PATH contains it under that name.
func cmdStart(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: start DIR")
	}
	program := ""
	for _, dir := range filepath.SplitList(ts.Getenv("PATH")) {
		if _, err := os.Stat(filepath.Join(dir, "petal")); err == nil {
			program = filepath.Join(dir, "petal")
			break
		}
	}
	dir := ts.MkAbs(args[0])
	log, err := os.Create(dir + ".log")
	ts.Check(err)
	defer log.Close()
	n := &scriptNode{cmd: exec.Command(program, "serve", "--dir", dir, "--portal", "127.0.0.1:"+ts.Getenv("PORT")), ended: make(chan struct{})}
	n.cmd.Stderr = log
	ts.Check(n.cmd.Start())
	go func() { n.cmd.Wait(); close(n.ended) }()
	of(ts).nodes[args[0]] = n
	ts.Defer(func() { n.cmd.Process.Kill(); <-n.ended })
	ts.Setenv("PETAL_ADMIN", filepath.Join(dir, "admin.sock"))
	client := api.NewClient(filepath.Join(dir, "admin.sock"))
	for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(10 * time.Millisecond) {
		if _, err = client.Status(context.Background()); err == nil {
			return
		}
		select {
		case <-n.ended:
			text, _ := os.ReadFile(dir + ".log")
			ts.Fatalf("petal node serve --dir %s: %s\n%s", args[0], n.cmd.ProcessState, text)
		default:
		}
		if time.Now().After(deadline) {
			ts.Fatalf("petal node serve --dir %s is not ready: %v", args[0], err)
		}
	}
}

func cmdStop(sig syscall.Signal) func(*testscript.TestScript, bool, []string) {
	return func(ts *testscript.TestScript, neg bool, args []string) {
		n := of(ts).nodes[args[0]]
		ts.Check(n.cmd.Process.Signal(sig))
		<-n.ended
		if sig == syscall.SIGTERM && n.cmd.ProcessState.ExitCode() != 0 {
			ts.Fatalf("petal node serve ended with %s", n.cmd.ProcessState)
		}
	}
}

func cmdSecret(ts *testscript.TestScript, neg bool, args []string) {
	ts.Check(ts.Exec("petal", "host", "script", args[0], "--json"))
	var script api.HostScript
	ts.Check(json.Unmarshal([]byte(ts.ReadFile("stdout")), &script))
	secrets := slices.Compact(slices.Sorted(maps.Values(script.Secrets)))
	if len(secrets) != 1 {
		ts.Fatalf("host %s has %d secrets", args[0], len(secrets))
	}
	ts.Setenv(args[1], secrets[0])
}

func cmdLogin(ts *testscript.TestScript, neg bool, args []string) {
	s, err := initiator.Dial(context.Background(), initiator.URL{Host: "127.0.0.1:" + ts.Getenv("PORT"), Target: args[0]},
		initiator.Options{Name: "iqn.2026-11.petal:script", ISID: iscsi.ISID{0x80, 1}, Reconnect: time.Minute})
	ts.Check(err)
	of(ts).session = s
	ts.Defer(s.Close)
}

// cmdLogout logs out. With !, the host disconnects without a logout, and cmdLogout waits until
// the node has noticed.
func cmdLogout(ts *testscript.TestScript, neg bool, args []string) {
	if neg {
		of(ts).session.Close()
		for listed := true; listed; listed = strings.Contains(ts.ReadFile("stdout"), "iqn.") {
			ts.Check(ts.Exec("petal", "session", "list"))
		}
		return
	}
	ts.Check(of(ts).session.Logout(context.Background()))
}

func cmdPut(ts *testscript.TestScript, neg bool, args []string) {
	text, err := os.ReadFile(ts.MkAbs(args[0]))
	ts.Check(err)
	d, end := openDisk(ts, args[1])
	defer end()
	ts.Check(d.Write(context.Background(), 0, append(text, make([]byte, 4096-len(text))...)))
}

func cmdGet(ts *testscript.TestScript, neg bool, args []string) {
	d, end := openDisk(ts, args[0])
	defer end()
	text := make([]byte, 4096)
	ts.Check(d.Read(context.Background(), 0, text))
	fmt.Fprintf(ts.Stdout(), "%s", bytes.TrimRight(text, "\x00"))
}

// openDisk logs in to LUN 0 of a target.
func openDisk(ts *testscript.TestScript, iqn string) (d *initiator.Disk, end func()) {
	ctx := context.Background()
	s, err := initiator.Dial(ctx, initiator.URL{Host: "127.0.0.1:" + ts.Getenv("PORT"), Target: iqn}, initiator.Options{Name: "iqn.2026-11.petal:script"})
	ts.Check(err)
	d, err = initiator.OpenDisk(ctx, s)
	ts.Check(err)
	return d, func() { ts.Check(s.Logout(ctx)); s.Close() }
}

// cmdWWID reads the designators of page 83h. Each has 4 bytes of header, which contain type and
// length, and then the name.
func cmdWWID(ts *testscript.TestScript, neg bool, args []string) {
	d, end := openDisk(ts, args[0])
	defer end()
	page := make([]byte, 255)
	n, err := d.Command(context.Background(), initiator.InquiryVPD(0x83, uint8(len(page))), nil, page)
	ts.Check(err)
	for page = page[4:n]; len(page) > 4; page = page[4+int(page[3]):] {
		if page[1]&0x3f == 3 { // an NAA designator of the logical unit
			fmt.Fprintf(ts.Stdout(), "%x\n", page[4:4+int(page[3])])
			return
		}
	}
	ts.Fatalf("%s has no NAA name", args[0])
}

func cmdCorrupt(ts *testscript.TestScript, neg bool, args []string) {
	info, err := os.Stat(ts.MkAbs(args[0]))
	ts.Check(err)
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), bytes.Repeat([]byte("rot!"), int(info.Size()/4)), 0o600))
}

// cmdNewer changes the format in a superblock. The format is at byte 8 and the length at 12. The
// CRC32C is at the end of each copy, and the copies are 64 KiB apart.
func cmdNewer(ts *testscript.TestScript, neg bool, args []string) {
	path := ts.MkAbs(args[0])
	text, err := os.ReadFile(path)
	ts.Check(err)
	changed := 0
	for at := 0; at+16 <= len(text); at += 64 << 10 {
		super := text[at:]
		n := int(binary.LittleEndian.Uint32(super[12:]))
		if !bytes.HasPrefix(super, []byte("petalbrk")) || n < 20 || n > len(super) {
			continue
		}
		binary.LittleEndian.PutUint32(super[8:], 99)
		binary.LittleEndian.PutUint32(super[n-4:], crc32.Checksum(super[:n-4], crc32.MakeTable(crc32.Castagnoli)))
		changed++
	}
	if changed == 0 {
		ts.Fatalf("%s holds no superblock", args[0])
	}
	ts.Check(os.WriteFile(path, text, 0o600))
}

func cmdOccupy(ts *testscript.TestScript, neg bool, args []string) {
	l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%s", strings.TrimSpace(args[0])))
	ts.Check(err)
	ts.Defer(func() { l.Close() })
}

func cmdStatus(ts *testscript.TestScript, neg bool, args []string) {
	err := ts.Exec("petal", args...)
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		ts.Fatalf("petal %v: %v", args, err)
	}
	status := 0
	if exit != nil {
		status = exit.ExitCode()
	}
	fmt.Fprintln(ts.Stdout(), status)
}
