package volume

import (
	"math/rand/v2"
	"testing"
	"time"

	"petal/cluster/meta/disks"
	"petal/cluster/replica"
	"petal/cluster/wire"
	"petal/placement"
)

// TestHeadsAreAskedForAllTheyLead checks that Provisioned sends one request to the head of the first chunk,
// and then one to each node for all its links. A node of petal 0.1 gets one request per link.
func TestHeadsAreAskedForAllTheyLead(t *testing.T) {
	places := []placement.Place{{Server: 2}, {Server: 3}, {Server: 4}}
	now, err := placement.NewUniform(1, placement.Mirror, places, 128)
	if err != nil {
		t.Fatal(err)
	}
	then, err := placement.New(1, placement.Mirror, places)
	if err != nil {
		t.Fatal(err)
	}
	for _, g := range []*placement.GMap{now, then} {
		b := newBench(t, placement.Mirror, 2, 3, 4)
		r := routesAtFirst(g)
		r.links[0].Head = 1 // another node is then the head of two links
		const chunks = 4096
		b.v = newVolume(b.c, &disks.Disk{Size: chunks * placement.ChunkSize, BlockSize: 512, Family: 3, Epoch: 1, FirstEpoch: 1}, r)
		var data [chunks]placement.Mask
		rng := rand.New(rand.NewPCG(1, 1))
		for range 60 {
			data[rng.IntN(chunks)] = placement.Span(rng.IntN(8), 8)
		}
		for c := range 40 { // a run that is longer than the first request
			data[300+c] = placement.Full
		}
		for _, s := range []placement.NodeID{2, 3, 4} {
			b.node[s] = func(m *wire.Message) *wire.Message {
				links := placement.Positions(m.Body)
				if !g.Uniform {
					links = placement.Positions{}
					links.Add(m.Link.Position)
				}
				reply, list := &wire.Message{Kind: wire.MappedReply}, []replica.MappedChunk(nil)
				for c := m.Key.Chunk; c <= placement.Chunk(m.Index); c++ {
					p := g.Position(placement.BucketOf(3, c))
					if !links.Has(p) || data[c] == 0 {
						continue
					}
					if r.links[p].head() != s {
						t.Fatalf("node %d is asked about link %d", s, p)
					}
					if len(list) == 1<<m.Code {
						reply.Flags = wire.FlagMore
						break
					}
					list = append(list, replica.MappedChunk{Chunk: c, Mask: data[c]})
				}
				reply.Body = replica.AppendMapped(nil, list)
				return reply
			}
		}
		mapped := func(block int) bool { return data[block/16]>>(block%16)&1 != 0 }
		for at := 0; at < chunks*16; {
			b.sent = nil
			want := at + 1
			for want < chunks*16 && mapped(want) == mapped(at) {
				want++
			}
			ends := make(chan int, 1)
			b.v.ProvisionedAsync(uint64(at)*4096, chunks*placement.ChunkSize, func(m bool, run uint64, err error) {
				if err != nil || m != mapped(at) {
					t.Errorf("block %d: mapped %t, %v", at, m, err)
				}
				ends <- at + int(run/4096)
			})
			b.run(time.Millisecond)
			if end := result(b, ends); end != want {
				t.Fatalf("the run from block %d ends at %d, not %d", at, want, end)
			}
			if len(b.sent) > 1+3 {
				t.Errorf("%d questions for blocks %d to %d", len(b.sent), at, want)
			}
			at = want
		}
	}
}
