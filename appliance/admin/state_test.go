package admin

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"petal/cluster/consensus"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/cluster/times"
	"petal/journal/vfs"
	"petal/placement"
)

// bubbleClock is the clock of a synctest bubble.
type bubbleClock struct{ began time.Time }

func (c bubbleClock) Now() time.Duration { return time.Since(c.began) }

func (c bubbleClock) AfterFunc(d time.Duration, f func()) times.Timer { return time.AfterFunc(d, f) }

type noPeers struct{}

func (noPeers) Send(placement.NodeID, []byte) bool { return false }

// stateMachine returns a function that applies commands to a new cluster state, and returns the result.
func stateMachine(t *testing.T) func(...*metapb.Command) *meta.State {
	g, err := consensus.Open(consensus.Config{FS: vfs.NewMemory(64 << 20), Dir: "meta", Self: 1, Clock: bubbleClock{time.Now().Add(-time.Hour)},
		Times: times.Default(), Transport: noPeers{}, Rand: rand.New(rand.NewPCG(1, 1)), Wall: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { g.Close() })
	if err := g.Bootstrap(&metapb.Init{ClusterId: append(make([]byte, 15), 1), NodeName: "n1", Release: change.Release,
		Addresses: []string{"h1:1"}}); err != nil {
		t.Fatal(err)
	}
	return func(cmds ...*metapb.Command) (s *meta.State) {
		t.Helper()
		for _, c := range cmds {
			if s, err = g.Propose(context.Background(), c); err != nil {
				t.Fatal(err)
			}
		}
		return s
	}
}

func start(id uint32) *metapb.Command {
	return meta.Command(&metapb.Start{Node: id, Release: change.Release})
}

func join(name string) *metapb.Command {
	return meta.Command(&metapb.Join{Name: name, Release: change.Release})
}

func create(name string, id byte, scheme string) *metapb.Command {
	return meta.Command(&metapb.CreateDisk{Id: append(make([]byte, 15), id),
		Name: name, Size: 1 << 20, BlockSize: 512, Scheme: scheme})
}
