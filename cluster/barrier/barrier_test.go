package barrier

import (
	"bytes"
	"encoding/hex"
	"slices"
	"testing"

	"petal/cluster/query"
	"petal/cluster/replica"
	"petal/cluster/wire"
	"petal/placement"
)

// TestEncoding checks a request and its answer against the bytes that nodes of 0.2 send and expect.
func TestEncoding(t *testing.T) {
	var reply wire.Message
	q := query.New(query.Config{Self: 1, Send: func(_ placement.NodeID, m *wire.Message) bool { reply = *m; return true }})
	Handle(q, func(id replica.BarrierID, disks []replica.DiskVer, done func([]replica.LinkVer)) {
		want := []replica.DiskVer{{Family: 28, Epoch: 2, VVer: 3}, {Family: 10, Epoch: 4, VVer: 5}}
		if id != (replica.BarrierID{Asker: 2, Number: 7}) || !slices.Equal(disks, want) {
			t.Errorf("barrier %v of %v, want %v", id, disks, want)
		}
		done([]replica.LinkVer{{Link: placement.LinkID{GMap: 1, Position: 2}, Ver: 3}})
	})
	body, _ := hex.DecodeString("1c000000020000000300000000000000")
	key := placement.Key{Family: 10, Node: 4}
	q.Receive(2, &wire.Message{Kind: wire.Barrier, Key: key, VVer: 5, Index: 7, Body: body})
	if reply.Kind != wire.BarrierDone || reply.Key != key || reply.VVer != 5 || reply.Index != 7 {
		t.Errorf("answer %v for %v, vver %d, number %d", reply.Kind, reply.Key, reply.VVer, reply.Index)
	}
	if got := hex.EncodeToString(reply.Body); got != "01000000020000000300000000000000" {
		t.Errorf("body of the answer: %s", got)
	}
}

// FuzzLinkVers checks that an answer is bounded and has only one encoding.
func FuzzLinkVers(f *testing.F) {
	f.Add([]byte{})
	f.Add(appendLinkVers(nil, []replica.LinkVer{{Link: placement.LinkID{GMap: 1, Position: 2}, Ver: 3}, {Ver: 1<<64 - 1}}))
	f.Add(make([]byte, verBytes*(versMax+1)))
	f.Add([]byte("not a multiple"))
	f.Fuzz(func(t *testing.T, b []byte) {
		links, ok := parseLinkVers(b)
		if !ok {
			return
		}
		if len(links) > versMax || !bytes.Equal(appendLinkVers(nil, links), b) {
			t.Errorf("%d links from %d bytes", len(links), len(b))
		}
	})
}
