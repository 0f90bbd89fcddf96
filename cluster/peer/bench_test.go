package peer

import (
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"petal/cluster/wire"
	"petal/placement"
)

// echo answers each Write with a Reply, and counts Replies.
type echo struct {
	peers *Peers
	reply wire.Message
	up    chan struct{}
	slots chan struct{}
}

func (e *echo) Receive(from placement.NodeID, _ uint64, m *wire.Message) {
	switch m.Kind {
	case wire.Write:
		if !m.Verify() {
			panic("damaged")
		}
		e.reply = wire.Message{Kind: wire.Reply, Op: m.Op}
		e.peers.Send(from, &e.reply)
	case wire.Reply:
		e.slots <- struct{}{}
	}
}
func (e *echo) Up(placement.NodeID, uint64) { close(e.up) }
func (e *echo) Down(placement.NodeID)       {}

// cpu is the processor time that this process has used.
func cpu() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		panic(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkWrite measures a Write and its Reply between two nodes in this process, over loopback. cpu-ns/op
// is the processor time of both ends, including the kernel and checksum verification.
func BenchmarkWrite(b *testing.B) {
	for _, plain := range []bool{true, false} {
		for _, size := range []int{4 << 10, 64 << 10} {
			for _, depth := range []int{1, 32} {
				name := map[bool]string{true: "plain", false: "tls"}[plain]
				b.Run(fmt.Sprintf("%s/%dK/x%d", name, size>>10, depth), func(b *testing.B) { benchmarkWrite(b, plain, size, depth) })
			}
		}
	}
}

func benchmarkWrite(b *testing.B, plain bool, size, depth int) {
	f := newFleet(b, plain)
	e1, e2 := &echo{up: make(chan struct{}), slots: make(chan struct{}, depth)}, &echo{up: make(chan struct{})}
	e1.peers, e2.peers = f.start(f.options(1, 1, e1)), f.start(f.options(2, 1, e2))
	e1.peers.SetPeers(f.members)
	e2.peers.SetPeers(f.members)
	<-e1.up
	<-e2.up
	m := f.writeOf(1, 7, size)
	defer m.Data.Release()
	for range depth {
		e1.slots <- struct{}{}
	}
	b.SetBytes(int64(size))
	before := cpu()
	var once sync.Once
	for b.Loop() {
		once.Do(b.ResetTimer)
		<-e1.slots
		if !e1.peers.Send(2, m) {
			b.Fatal("not sent")
		}
	}
	for range depth {
		<-e1.slots
	}
	b.ReportMetric(float64(cpu()-before)/float64(b.N), "cpu-ns/op")
}

// modelledReader is a handler that models a separate core for each connection's reader. It sleeps for as long as such a
// core would take to decrypt and handle the records, so the model needs no CPU.
type modelledReader struct {
	width int
	count [widthMax]atomic.Int64
	up    chan struct{}
	slots chan struct{}
}

// A reader takes modelledPause for every modelledRecords records of 64 KiB, which is 0.7 GiB/s.
const modelledRecords, modelledPause = 64, 5580 * time.Microsecond

func (r *modelledReader) Receive(_ placement.NodeID, _ uint64, m *wire.Message) {
	if r.count[m.Connection(r.width)].Add(1)%modelledRecords == 0 {
		pass(modelledPause)
	}
	r.slots <- struct{}{}
}
func (r *modelledReader) Up(placement.NodeID, uint64) { close(r.up) }
func (r *modelledReader) Down(placement.NodeID)       {}

// BenchmarkWidth sends records of 128 links from one node to another, over loopback. To need little CPU, each message
// carries no data, but counts as 64 KiB, both for the modelledReader and in the result.
func BenchmarkWidth(b *testing.B) {
	for _, width := range []int{1, 2, 4} {
		b.Run(fmt.Sprint(width), func(b *testing.B) {
			const depth = 1024
			f := newFleet(b, false)
			f.width = width
			sender := &echo{up: make(chan struct{})}
			reader := &modelledReader{width: width, up: make(chan struct{}), slots: make(chan struct{}, depth)}
			from, to := f.start(f.options(1, 1, sender)), f.start(f.options(2, 1, reader))
			from.SetPeers(f.members)
			to.SetPeers(f.members)
			<-sender.up
			<-reader.up
			m := &wire.Message{Kind: wire.Replicate, Flags: wire.FlagZero, Key: placement.Key{Family: 1, Node: 1}, Mask: placement.Full}
			b.SetBytes(placement.ChunkSize)
			b.ResetTimer()
			for i := range b.N {
				if i >= depth {
					<-reader.slots
				}
				if m.Link = (placement.LinkID{GMap: 1, Position: uint32(i % 128)}); !from.Send(2, m) {
					b.Fatal("not sent")
				}
			}
			for range min(b.N, depth) {
				<-reader.slots
			}
		})
	}
}
