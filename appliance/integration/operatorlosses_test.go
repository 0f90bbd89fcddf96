package integration

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httputil"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/operator"
	"petal/placement"
	"petal/tools/testenv"
)

// TestOperatorLosses runs the plans of operator.NewLossPlan on real processes, and adds transfers that a loss interrupts.
func TestOperatorLosses(t *testing.T) {
	testenv.Long(t)
	seed := cmp.Or(*soakSeed, 2)
	if *soakSeed == 0 && testenv.Soaking() {
		seed = uint64(time.Now().Unix())
	}
	for until := testenv.Search(t, 20); ; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			p := operator.NewLossPlan(seed, processKinds)
			if len(p.Absences) > 0 {
				p.Scenario = func(s *operator.Script, w operator.World) { p.Meddling.Transfers = newTransfers(s, w.(*processWorld)) }
			}
			t.Logf("%+v", operate(t, p))
		})
		if *soakSeed != 0 || time.Now().After(until) {
			return
		}
	}
}

// A resumed transfer repeats 512 chunks, and a restore also one object of up to 16 MiB. The source has four times as much of each.
const sourceChunks, sourceBytes = 2048, 64 << 20

// newTransfers makes an image, a stream and a chain of two backups with the same contents, and returns a transfer of each.
func newTransfers(s *operator.Script, w *processWorld) (all []operator.Transfer) {
	rng := rand.New(rand.NewPCG(w.plan.Seed, 4))
	random := rand.NewChaCha8([32]byte{})
	image, stream := filepath.Join(w.dir, "image"), filepath.Join(w.dir, "stream")
	want := make([]byte, sourceChunks*placement.ChunkSize)
	for chunk := range slices.Chunk(want, placement.ChunkSize) {
		random.Read(chunk[:sourceBytes/sourceChunks])
	}
	v := newVault(w.t, nil)
	s.Do(func() error { return os.WriteFile(image, want, 0o600) })
	s.Petal(fmt.Sprintf("disk import %s source --format raw --block-size %d --open", image, operator.BlockSize))
	s.Petal(strings.Join(v.add("store"), " "))
	s.Petal("backup plan set source --store store --every 366d")
	s.Petal("backup now source")
	for at := 0; at < len(want); at += 2 * placement.ChunkSize {
		block := want[at:][:operator.BlockSize]
		random.Read(block)
		s.Do(func() error { return w.write("source", at, block) })
	}
	s.Petal("backup now source")
	s.Petal("snapshot create source --name sent")
	s.Petal("snapshot send source@sent --output " + stream)
	s.Do(func() error { return os.WriteFile(image, want, 0o600) })
	s.Petal("backup plan delete source")
	s.Petal("disk delete source --snapshots --force")

	add := func(disk string, words ...string) {
		words = append(words, disk, "--scheme", "stripe")
		all = append(all, &interruptedTransfer{w: w, rng: rng, disk: disk, words: words, want: want})
	}
	add("restored", v.restore("source")...)
	add("received", "snapshot", "receive", "--open", stream)
	add("imported", "disk", "import", "--open", "--format", "raw", image)
	return all
}

// interruptedTransfer is an operator.Transfer by a command.
type interruptedTransfer struct {
	w     *processWorld
	rng   *rand.Rand
	disk  string
	words []string // the arguments of petal
	want  []byte
	first *attempt // nil if it has been killed
}

// Begin holds the command's data back, at two thirds or just before the end of a stream. The command is killed or left waiting.
func (x *interruptedTransfer) Begin() error {
	limit := []int64{sourceBytes * 2 / 3, 2 * sourceBytes}[x.rng.IntN(2)]
	x.first = x.start(limit)
	if !x.first.isHeld() {
		return fmt.Errorf("petal %v has ended early: %s", x.words, &x.first.output)
	}
	eventually(x.w.t, healLimit, "half of the data has arrived", func() bool {
		chunks := 0
		for _, name := range x.temporaryDisks() {
			api.NewClient(x.servingMachine().socket()).Changes(x.w.ctx, name, api.Contents{}, func(r api.Range) error {
				chunks += int((r.Length + placement.ChunkSize - 1) / placement.ChunkSize)
				return nil
			})
		}
		return chunks >= sourceChunks/2
	})
	if x.rng.IntN(2) == 0 {
		x.first.kill()
		x.first = nil
	}
	return nil
}

// Finish completes the transfer. If the first attempt still waits, it is canceled, overtaken by a second one, and then continues.
func (x *interruptedTransfer) Finish() error {
	if x.first != nil {
		x.deleteTemporary()
		second := x.start(sourceBytes / 4)
		second.isHeld()
		defer second.kill()
		if x.first.resume() == 0 {
			return x.check()
		}
		second.kill()
	}
	var last *attempt
	for began := x.w.Now(); x.w.Now()-began < healLimit; x.w.Sleep(time.Second) {
		last = x.start(0)
		switch status := last.resume(); status {
		case 0:
			return x.check()
		case 6:
			return fmt.Errorf("petal %v reports a loss, although its source is whole: %s", x.words, &last.output)
		}
	}
	return fmt.Errorf("petal %v keeps failing: %s", x.words, &last.output)
}

// check compares the disk with the source, and deletes it.
func (x *interruptedTransfer) check() error {
	file := filepath.Join(x.w.dir, x.disk+".raw")
	defer os.Remove(file)
	if r := x.petal("disk", "export", x.disk, file); r.Status != 0 {
		return fmt.Errorf("petal %v has succeeded, but the export of its disk has status %d: %s", x.words, r.Status, r.Err)
	}
	got, err := os.ReadFile(file)
	if err != nil || len(got) != len(x.want) {
		return fmt.Errorf("disk %s has %d bytes, want %d (%v)", x.disk, len(got), len(x.want), err)
	}
	wrong := 0
	for at := 0; at < len(got); at += placement.ChunkSize {
		if !bytes.Equal(got[at:][:placement.ChunkSize], x.want[at:][:placement.ChunkSize]) {
			wrong++
		}
	}
	if wrong > 0 {
		return fmt.Errorf("petal %v has succeeded, but %d of %d chunks are wrong", x.words, wrong, sourceChunks)
	}
	x.petal("disk", "delete", x.disk, "--snapshots", "--force")
	x.deleteTemporary()
	return nil
}

// deleteTemporary cancels the transfer in the way that the manual describes.
func (x *interruptedTransfer) deleteTemporary() {
	for _, name := range x.temporaryDisks() {
		x.petal("disk", "delete", name, "--snapshots")
	}
}

func (x *interruptedTransfer) temporaryDisks() (names []string) {
	all, _ := api.NewClient(x.servingMachine().socket()).Disks(x.w.ctx)
	for _, d := range all {
		if strings.HasPrefix(d.Name, x.disk+".") {
			names = append(names, d.Name)
		}
	}
	return names
}

func (x *interruptedTransfer) petal(words ...string) operator.Result {
	r := x.w.petal(x.servingMachine(), words)
	x.w.t.Logf("transfer: petal %v: status %d %s", words, r.Status, r.Err)
	return r
}

func (x *interruptedTransfer) servingMachine() (m *processMachine) {
	eventually(x.w.t, healLimit, "a node serves", func() bool {
		m = x.w.machines[x.w.names[rand.IntN(len(x.w.names))]]
		return m.running() && api.NewClient(m.socket()).Sync(x.w.ctx) == nil
	})
	return m
}

// attempt is a running command, whose streams pass through a proxy that can hold them back.
type attempt struct {
	kill          context.CancelFunc
	held, release chan struct{}
	ended         chan struct{}
	status        int
	output        syncBuffer

	limit, passed atomic.Int64 // bytes of all streams; no limit if it is 0
}

// start runs the command until its streams have reached a limit in bytes, or would end below it.
func (x *interruptedTransfer) start(limit int64) *attempt {
	ctx, cancel := context.WithCancel(x.w.ctx)
	a := &attempt{held: make(chan struct{}), release: make(chan struct{}), ended: make(chan struct{})}
	a.kill = func() { cancel(); <-a.ended }
	a.limit.Store(limit)
	node, socket := x.servingMachine(), filepath.Join(x.w.newDir("proxy"), "sock")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		x.w.t.Fatal(err)
	}
	target, streams := node.socket(), 1
	if x.words[0] == "backup" {
		streams = 2
	}
	server := &http.Server{Handler: &httputil.ReverseProxy{
		ErrorLog: log.New(io.Discard, "", 0),
		Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", target)
		}},
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme, r.Out.URL.Host = "http", "petal"
			if r.In.Method == http.MethodPost && strings.HasSuffix(r.In.URL.Path, "/contents") {
				streams--
				r.Out.Body = io.NopCloser(&heldStream{attempt: a, ctx: ctx, from: bufio.NewReader(r.In.Body), last: streams == 0})
			}
		}}}
	go server.Serve(listener)
	cmd := command(x.w.t, binary, append(slices.Clone(x.words), "--admin", socket)...)
	cmd.Stderr = &a.output
	if err := cmd.Start(); err != nil {
		x.w.t.Fatal(err)
	}
	context.AfterFunc(ctx, func() { cmd.Process.Kill() })
	x.w.busy.Go(func() {
		defer close(a.ended)
		cmd.Wait()
		a.status = cmd.ProcessState.ExitCode()
		cancel()
		server.Close()
		x.w.t.Logf("transfer: petal %v on %s with the limit %d: status %d %s", x.words, node.name, limit, a.status, &a.output)
	})
	return a
}

// isHeld waits until the attempt is held or has ended.
func (a *attempt) isHeld() bool {
	select {
	case <-a.held:
		return true
	case <-a.ended:
		return false
	}
}

// resume lets the attempt run to its end, and returns its exit status.
func (a *attempt) resume() int {
	close(a.release)
	<-a.ended
	return a.status
}

// heldStream is one stream of an attempt.
type heldStream struct {
	*attempt
	ctx  context.Context
	from *bufio.Reader
	last bool // the attempt has no further stream
}

func (s *heldStream) Read(p []byte) (int, error) {
	const tail = 8 // bytes at the end of the last stream
	_, err := s.from.Peek(tail + 1)
	if limit := s.limit.Load(); limit > 0 && (s.passed.Load() >= limit || s.last && errors.Is(err, io.EOF)) {
		s.limit.Store(0)
		close(s.held)
		select {
		case <-s.release:
		case <-s.ctx.Done():
			return 0, s.ctx.Err()
		}
	}
	if ahead := s.from.Buffered() - tail; ahead > 0 {
		p = p[:min(len(p), ahead)]
	}
	n, err := s.from.Read(p)
	s.passed.Add(int64(n))
	return n, err
}
