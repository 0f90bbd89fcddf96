package csi

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/target/initiator"
	"petal/tools/testenv"
)

//testenv:norace The detector would need a second build of gRPC and the libraries of Kubernetes.

// petal is a real cluster of three nodes.
type petal struct {
	program, dir string
	addresses    []string // of the API
	tokenFile    string
	*api.Client  // of the third node's socket
}

func startPetal(t *testing.T) *petal {
	t.Helper()
	testenv.Uncached() // petal's source is in another module
	p := &petal{program: os.Getenv("PETAL_BIN"), dir: t.TempDir()}
	if p.program == "" {
		p.program = filepath.Join(t.TempDir(), "petal")
		if out, err := exec.Command("go", "-C", "../..", "build", "-o", p.program, "./appliance/cmd/petal").CombinedOutput(); err != nil {
			t.Fatalf("go build: %v\n%s", err, out)
		}
	}
	port := freePort(t)
	demo := exec.Command(p.program, "demo", "--dir", p.dir, "--nodes", "3", "--size", "16MiB", "--scale", "5", "--port", fmt.Sprint(port))
	demo.SysProcAttr, demo.Stderr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}, t.Output()
	out, err := demo.StdoutPipe()
	check(t, err)
	check(t, demo.Start())
	t.Cleanup(func() {
		for _, node := range []string{"1", "2", "3"} { // stopping them in order would take seconds
			p.kill(node)
		}
		demo.Process.Signal(syscall.SIGTERM)
		demo.Wait()
	})
	if line, err := bufio.NewReader(out).ReadString('\n'); !strings.HasPrefix(line, "ready ") {
		t.Fatalf("petal demo: %q, %v", line, err)
	}
	for i := 1; i <= 3; i++ {
		p.addresses = append(p.addresses, fmt.Sprintf("127.0.2.%d:%d", i, port))
	}
	p.Client = api.NewClient(filepath.Join(p.dir, "n3", "admin.sock"))
	p.tokenFile = p.newToken(t, api.Operator)
	return p
}

// freePort returns a port for a demo, below the kernel's ephemeral range.
func freePort(t *testing.T) int {
	for range 1000 {
		port := 10000 + rand.IntN(20000)
		if l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port)); err == nil {
			l.Close()
			return port
		}
	}
	t.Fatal("no free port")
	return 0
}

func (p *petal) newToken(t *testing.T, role api.Role) (file string) {
	return p.tokenOf(t, api.NewAccess{Name: "csi-" + string(role), Role: role})
}

func (p *petal) tokenOf(t *testing.T, a api.NewAccess) (file string) {
	access, err := p.CreateAccess(t.Context(), a)
	check(t, err)
	file = filepath.Join(t.TempDir(), "token")
	check(t, os.WriteFile(file, []byte(access.Token+"\n"), 0o600))
	return file
}

func (p *petal) kill(node string) error {
	return exec.Command(p.program, "demo", "kill", "--dir", p.dir, node).Run()
}

func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); !ok(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("not within two minutes: ", what)
		}
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// serve starts a controller. By default it gets all nodes and the operator's token.
func (p *petal) serve(t *testing.T, conf Config) client {
	t.Helper()
	conf.Socket, conf.Log = filepath.Join(t.TempDir(), "s"), slog.New(slog.NewTextHandler(t.Output(), nil))
	if conf.Nodes == nil {
		conf.Nodes = p.addresses
	}
	if conf.TokenFile == "" {
		conf.TokenFile = p.tokenFile
	}
	server, err := newServer(t.Context(), conf)
	check(t, err)
	l, err := net.Listen("unix", conf.Socket)
	check(t, err)
	go server.Serve(l)
	t.Cleanup(server.GracefulStop)
	return connect(t, conf.Socket)
}

// disk returns a disk, which must exist.
func (p *petal) disk(t *testing.T, name string) api.Disk {
	t.Helper()
	check(t, p.Sync(t.Context()))
	d, err := p.Disk(t.Context(), name)
	check(t, err)
	return d
}

// wantNothingOf checks that no disk and no target of a controller is left.
func (p *petal) wantNothingOf(t *testing.T, prefix string) {
	t.Helper()
	check(t, p.Sync(t.Context()))
	disks, err := p.Disks(t.Context())
	check(t, err)
	targets, err := p.Targets(t.Context())
	check(t, err)
	for _, d := range disks {
		if strings.HasPrefix(d.Name, prefix+"-") {
			t.Errorf("disk %s is left", d.Name)
		}
	}
	for _, x := range targets {
		if strings.Contains(x.Name, ":"+prefix+"-") {
			t.Errorf("target %s is left", x.Name)
		}
	}
}

// login logs in to a volume's disk as a host.
func (p *petal) login(t *testing.T, volume, host string) (*initiator.Disk, error) {
	t.Helper()
	url, err := initiator.ParseURL(p.disk(t, volume).URLs[0])
	check(t, err)
	s, err := initiator.Dial(t.Context(), url, initiator.Options{Name: host})
	if err != nil {
		return nil, err
	}
	t.Cleanup(s.Close)
	return initiator.OpenDisk(t.Context(), s)
}

// gate forwards a limited number of requests to a node, and aborts the rest.
type gate struct {
	address string
	left    atomic.Int64
}

func newGate(t *testing.T, to string) *gate {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	context.AfterFunc(t.Context(), func() { l.Close() })
	g := &gate{address: l.Addr().String()}
	go func() {
		for {
			from, err := l.Accept()
			if err != nil {
				return
			}
			go g.pass(from, to)
		}
	}()
	return g
}

// pass forwards one connection. The API client opens one for each request.
func (g *gate) pass(from net.Conn, address string) {
	defer from.Close()
	if g.left.Add(-1) < 0 {
		return
	}
	if to, err := net.Dial("tcp", address); err == nil {
		defer to.Close()
		go io.Copy(to, from)
		io.Copy(from, to)
	}
}
