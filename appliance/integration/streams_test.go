package integration

import (
	"bytes"
	"context"
	"io"
	"math/rand/v2"
	"regexp"
	"strings"
	"sync"
	"testing"

	"petal/appliance/api"
	"petal/appliance/stream"
	"petal/tools/testenv"
)

// TestStreamCutShort kills a node while it receives a snapshot. No disk may exist afterwards. The next
// receive must resume and produce all data, even if the sender omits what has already arrived. The snapshot
// must be sent back unchanged, and a stream with a flipped bit must be rejected.
func TestStreamCutShort(t *testing.T) {
	testenv.Long(t)
	const size, hole = 160 << 20, 40 << 20
	random := make([]byte, 1<<20)
	rand.NewChaCha8([32]byte{7}).Read(random)
	made := func(from uint64, data func(offset uint64) []byte) []byte {
		var b bytes.Buffer
		w, err := stream.NewWriter(&b, stream.Header{Disk: "far", Snapshot: "monday", ID: "7", Size: size, BlockSize: 4096, From: from})
		for at := uint64(0); at < size && err == nil; at += 1 << 20 {
			if at+1<<20 > from && (at < hole || at >= 2*hole) {
				err = w.Add(stream.Pack([]stream.Extent{{Offset: at, Length: 1 << 20, Data: data(at)}}))
			}
		}
		if err == nil {
			err = w.End()
		}
		if err != nil {
			t.Fatal(err)
		}
		return b.Bytes()
	}
	turned := func(at uint64) []byte { return append(random[at>>20:len(random):len(random)], random[:at>>20]...) }
	whole := made(0, turned)

	n, ctx := startNode(t, ""), context.Background()
	cut := &killer{r: bytes.NewReader(whole), left: len(whole) * 9 / 10, kill: func() { n.kill() }}
	if _, err := n.client().Receive(ctx, "near", api.Receive{}, cut); err == nil {
		t.Fatal("a killed node has received a disk")
	}
	n.start(t)
	if _, err := n.client().Disk(ctx, "near"); err == nil {
		t.Error("half a disk looks like a whole one")
	}
	bad := bytes.Clone(whole)
	bad[len(bad)-1<<20] ^= 1
	if _, err := n.client().Receive(ctx, "near", api.Receive{}, bytes.NewReader(bad)); err == nil ||
		!regexp.MustCompile(`^far@monday is damaged at byte \d+ \(offset \d+ of the disk\)`).MatchString(err.Error()) {
		t.Errorf("a flipped bit: %v", err)
	}
	reached, err := n.client().Reached(ctx, "near", api.Reached{ID: "7"})
	if err != nil || reached.Offset == 0 {
		t.Fatalf("%+v has come, %v", reached, err)
	}
	if _, err := n.client().Receive(ctx, "near", api.Receive{}, bytes.NewReader(made(reached.Offset+4096, turned))); err == nil {
		t.Error("a stream with a gap before it is taken")
	}
	if _, err := n.client().Receive(ctx, "near", api.Receive{}, bytes.NewReader(made(reached.Offset, turned))); err != nil {
		t.Fatal(err)
	}
	if !regexp.MustCompile(`resuming a stream.* offset=[1-9]`).MatchString(n.log.String()) {
		t.Error("the transfer restarted instead of resuming")
	}
	// The disk yields and receives the same snapshot again. As a replica, it rolls back to that snapshot.
	yielded, err := n.client().Yield(ctx, api.Yield{Disks: []string{"near"}})
	if err != nil || !yielded.Disks[0].Replica {
		t.Fatal(yielded, err)
	}
	if _, err := n.client().Receive(ctx, "near", api.Receive{Replica: true}, bytes.NewReader(whole)); err != nil {
		t.Fatal(err)
	}
	if now, err := n.client().TakeOver(ctx, api.Takeover{Disks: []string{"near"}}); err != nil || now.Snapshot != "monday" {
		t.Errorf("it goes on as %q, %v", now.Snapshot, err)
	}
	var back bytes.Buffer
	if err := n.client().Send(ctx, "near", api.Contents{Snapshot: "monday"}, &back); err != nil {
		t.Fatal(err)
	}
	if got, want := contentsOf(t, back.Bytes()), contentsOf(t, whole); !bytes.Equal(got, want) {
		t.Error("what comes out is not what went in")
	}
	remove := sync.OnceFunc(func() {
		if err := n.client().DeleteSnapshot(ctx, "near", "monday"); err != nil {
			t.Error(err)
		}
	})
	if err := n.client().Send(ctx, "near", api.Contents{Snapshot: "monday"}, onWrite(remove)); err == nil ||
		!strings.Contains(err.Error(), "near@monday was deleted while it was being sent") {
		t.Errorf("a snapshot that is deleted while it is sent: %v", err)
	}
}

// onWrite is a writer that calls the function on each write.
type onWrite func()

func (f onWrite) Write(b []byte) (int, error) {
	f()
	return len(b), nil
}

// killer kills a node after a given number of bytes have been read.
type killer struct {
	r    io.Reader
	left int
	kill func()
}

func (k *killer) Read(b []byte) (int, error) {
	if k.left <= 0 {
		k.kill()
		return 0, io.ErrUnexpectedEOF
	}
	n, err := k.r.Read(b)
	k.left -= n
	return n, err
}

// contentsOf returns the disk contents that a stream holds.
func contentsOf(t testing.TB, b []byte) []byte {
	t.Helper()
	s, err := stream.NewReader(bytes.NewReader(b))
	if err != nil {
		t.Fatal(err)
	}
	disk := make([]byte, s.Header.Size)
	for {
		f, err := s.Next()
		if err == io.EOF {
			return disk
		}
		list, bad := f.Extents()
		if err != nil || bad != nil {
			t.Fatal(err, bad)
		}
		for _, x := range list {
			copy(disk[x.Offset:], x.Data)
		}
	}
}
