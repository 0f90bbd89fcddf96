package erasure

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/klauspost/reedsolomon"

	"petal/placement"
)

//testenv:norace The package starts no goroutines.

// stripe returns random data with the parity that reedsolomon itself makes.
func stripe(t testing.TB, k, m, size int) (row Row, code reedsolomon.Encoder) {
	random := rand.NewChaCha8([32]byte{})
	for i := range k + m {
		row[i] = make([]byte, size)
		random.Read(row[i])
	}
	code, err := reedsolomon.New(k, m, reedsolomon.WithMaxGoroutines(1))
	if err != nil || code.Encode(row[:k+m]) != nil {
		t.Fatal("no parity", err)
	}
	return row, code
}

func TestAnyMAreRebuilt(t *testing.T) {
	for _, c := range []Coder{{K: 2, M: 1}, {K: 2, M: 2}, {K: 4, M: 1}, {K: 4, M: 2}, {K: 8, M: 1}, {K: 8, M: 2}} {
		whole, _ := stripe(t, c.K, c.M, placement.BlockSize)
		all := placement.ShardSet(1<<(c.K+c.M) - 1)
		for lost := placement.ShardSet(1); lost <= all; lost++ {
			for _, want := range []placement.ShardSet{lost, lost & -lost} {
				row := whole
				for i := range lost.All() {
					row[i] = bytes.Repeat([]byte{0xee}, placement.BlockSize)
				}
				err := c.Fill(&row, all&^lost, want)
				if (err == ErrTooFew) != (lost.Len() > c.M) {
					t.Fatalf("%d+%d without %b: %v", c.K, c.M, lost, err)
				}
				for i := range want.All() {
					if err != ErrTooFew && !bytes.Equal(row[i], whole[i]) {
						t.Fatalf("%d+%d without %b: shard %d is wrong: %v", c.K, c.M, lost, i, err)
					}
				}
			}
		}
	}
}

// TestMatrixIsFrozen checks the coefficients with which existing parity was computed, in case a later library
// version changes its default.
func TestMatrixIsFrozen(t *testing.T) {
	for k, want := range map[int][]string{2: {"0302", "0203"}, 4: {"1b1c1214", "1c1b1412"}, 8: {"1a84ba33e710c627", "841a33ba10e727c6"}} {
		for m := 1; m <= 2; m++ {
			var row Row
			for i := range k + m {
				row[i] = make([]byte, k)
				row[i][i%k] = 1
			}
			err := (&Coder{K: k, M: m}).Fill(&row, 1<<k-1, (1<<m-1)<<k)
			if got := fmt.Sprintf("%x", row[k:k+m]); err != nil || got != fmt.Sprint(want[:m]) {
				t.Errorf("%d+%d has %s: %v", k, m, got, err)
			}
		}
	}
}

// BenchmarkStripe compares encoding a 4+2 stripe block by block, as petal does, with reedsolomon on whole
// shards. Throughput counts data bytes only.
func BenchmarkStripe(b *testing.B) {
	whole, code := stripe(b, 4, 2, placement.ChunkSize)
	run := func(name string, f func() error) {
		b.Run(name, func(b *testing.B) {
			b.SetBytes(4 * placement.ChunkSize)
			for b.Loop() {
				if err := f(); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
	rows := func(want placement.ShardSet) (err error) {
		c := Coder{K: 4, M: 2}
		for off := 0; off < placement.ChunkSize && err == nil; off += placement.BlockSize {
			var row Row
			for i := range 6 {
				row[i] = whole[i][off:][:placement.BlockSize]
			}
			err = c.Fill(&row, 63&^want, want)
		}
		return err
	}
	run("encode/petal", func() error { return rows(0b110000) })
	run("encode/reedsolomon", func() error { return code.Encode(whole[:6]) })
	run("rebuild/petal", func() error { return rows(0b000011) })
	run("rebuild/reedsolomon", func() error {
		whole[0], whole[1] = whole[0][:0], whole[1][:0]
		return code.Reconstruct(whole[:6])
	})
}
