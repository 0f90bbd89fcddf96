package volumetest

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

// registerInput is an operation on one logical block, which is modeled as a register with read, write and
// compare-and-write. A command on several blocks is a separate operation on each.

type registerInput struct {
	kind        byte // 'r', 'w', 'c'
	block       int
	value, want uint64 // want is used only by 'c'
}

// registerOutput is the value read, or the result of the comparison.
type registerOutput struct {
	value uint64
	equal bool
}

var registerModel = porcupine.Model{
	Partition: func(history []porcupine.Operation) [][]porcupine.Operation {
		by := map[int][]porcupine.Operation{}
		for _, op := range history {
			b := op.Input.(registerInput).block
			by[b] = append(by[b], op)
		}
		var parts [][]porcupine.Operation
		for _, p := range by {
			parts = append(parts, p)
		}
		return parts
	},
	Init: func() any { return uint64(0) },
	Step: func(state, input, output any) (bool, any) {
		s, in, out := state.(uint64), input.(registerInput), output.(registerOutput)
		switch in.kind {
		case 'r':
			return out.value == s, s
		case 'w':
			return true, in.value
		}
		if out.equal != (s == in.want) {
			return false, s
		}
		if out.equal {
			return true, in.value
		}
		return true, s
	},
	DescribeOperation: func(input, output any) string { return fmt.Sprintf("%+v -> %+v", input, output) },
}

// Linearize runs concurrent clients on a few blocks around a chunk boundary, and checks that the history is
// linearizable.
func Linearize(t *testing.T, v Disk, seed uint64, clients, steps int) {
	const blocks = 12
	base := uint64(65536) - 512*4 // 4 blocks in one chunk, 8 in the next
	var clock atomic.Int64
	var tag atomic.Uint64
	var mu sync.Mutex
	var history []porcupine.Operation
	add := func(client int, call int64, in registerInput, out registerOutput) {
		end := clock.Add(1)
		mu.Lock()
		history = append(history, porcupine.Operation{ClientId: client, Input: in, Call: call, Output: out, Return: end})
		mu.Unlock()
	}
	var wg sync.WaitGroup
	for client := range clients {
		wg.Go(func() {
			r := rand.New(rand.NewPCG(seed, uint64(client)))
			last := [blocks]uint64{} // the values that this client last saw, which are likely to compare equal
			for range steps {
				b := r.IntN(blocks)
				off := base + uint64(b)*512
				n := min(1+r.IntN(4), blocks-b)
				call := clock.Add(1)
				switch r.IntN(7) {
				case 0, 1:
					value := tag.Add(1)
					if err := <-Write(v, off, Sector(value, 512*n), r.IntN(2) == 0); err != nil {
						t.Error(err)
						return
					}
					for i := range n {
						add(client, call, registerInput{kind: 'w', block: b + i, value: value}, registerOutput{})
					}
				case 2, 3:
					value := tag.Add(1)
					got := <-CompareAndWrite(v, off, Sector(last[b], 512), Sector(value, 512))
					if got.Err != nil {
						t.Error(got.Err)
						return
					}
					add(client, call, registerInput{kind: 'c', block: b, value: value, want: last[b]}, registerOutput{equal: got.Miscompare < 0})
				case 4:
					if err := <-Zero(v, off, uint64(512*n)); err != nil {
						t.Error(err)
						return
					}
					for i := range n {
						add(client, call, registerInput{kind: 'w', block: b + i}, registerOutput{})
					}
				default:
					got := <-Read(v, off, 512*n)
					if got.Err != nil {
						t.Error(got.Err)
						return
					}
					for i := range n {
						value, ok := SectorValue(got.Data[512*i : 512*i+512])
						if !ok {
							t.Errorf("block %d is torn", b+i)
							return
						}
						last[b+i] = value
						add(client, call, registerInput{kind: 'r', block: b + i}, registerOutput{value: value})
					}
				}
			}
		})
	}
	wg.Wait()
	if t.Failed() {
		return
	}
	if res := porcupine.CheckOperationsTimeout(registerModel, history, 5*time.Minute); res != porcupine.Ok {
		t.Fatalf("seed %d: history of %d operations: %s", seed, len(history), res)
	}
}
