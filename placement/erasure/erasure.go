// Package erasure computes any shards of a stripe from any k others, using a systematic Reed-Solomon code
// over GF(2^8). The bytes at the same offset in all shards form a codeword, so the package works on rows of
// any length: whole shards for sealing and rebuilding, or one block for a read. The coding matrix is the
// default of package reedsolomon, and is part of the on-disk format.
package erasure

import (
	"errors"
	"sync"

	"github.com/klauspost/reedsolomon"

	"petal/placement"
)

// ErrTooFew means that fewer than k shards are available.
var ErrTooFew = errors.New("erasure: too few shards are left")

// Row holds the same byte range of each shard of a stripe.
type Row [placement.MaxShards][]byte

// Coder computes shards. It reuses its memory and must not be used concurrently.
type Coder struct {
	K, M int // data and parity shards

	last    task
	encoder reedsolomon.Encoder // the encoder for the last task
	parts   Row
}

// task specifies which shards to compute from which.
type task struct {
	k, m       int
	from, want placement.ShardSet
}

// Fill computes the shards in "want" from the first k shards in "have". To compute parity, pass the data
// shards as "have" and the parity shards as "want". The row's slices for these shards must have equal
// lengths; the others are not touched. Fill returns ErrTooFew, or an error if the lengths differ.
func (c *Coder) Fill(row *Row, have, want placement.ShardSet) (err error) {
	t, parts := task{k: c.K, m: c.M, want: want}, c.parts[:0]
	for i := range (have &^ want).All() {
		if len(parts) < c.K {
			t.from, parts = t.from|1<<i, append(parts, row[i])
		}
	}
	if len(parts) < c.K {
		return ErrTooFew
	}
	for i := range want.All() {
		parts = append(parts, row[i])
	}
	if t != c.last || c.encoder == nil {
		if c.encoder, err = t.encoder(); err != nil {
			return err
		}
		c.last = t
	}
	return c.encoder.Encode(parts)
}

// encoders caches the encoder of each task. There are 135 tasks for 8+2.
var encoders sync.Map

// encoder returns an encoder that treats the shards in t.from as data and those in t.want as parity. The
// Reed-Solomon code is linear, so each wanted shard is a weighted sum of the shards in t.from. To find the weights,
// the method fills the shards in t.from with the rows of an identity matrix, and reconstructs the other shards from
// them.
func (t task) encoder() (reedsolomon.Encoder, error) {
	if e, ok := encoders.Load(t); ok {
		return e.(reedsolomon.Encoder), nil
	}
	code, err := reedsolomon.New(t.k, t.m, reedsolomon.WithMaxGoroutines(1))
	if err != nil {
		return nil, err
	}
	shards, n := make([][]byte, t.k+t.m), 0
	for i := range t.from.All() {
		shards[i] = make([]byte, t.k)
		shards[i][n] = 1
		n++
	}
	if err := code.Reconstruct(shards); err != nil {
		return nil, err
	}
	var matrix [][]byte
	for i := range t.want.All() {
		matrix = append(matrix, shards[i])
	}
	e, err := reedsolomon.New(t.k, len(matrix), reedsolomon.WithCustomMatrix(matrix), reedsolomon.WithMaxGoroutines(1))
	if err != nil {
		return nil, err
	}
	encoders.Store(t, e)
	return e, nil
}
