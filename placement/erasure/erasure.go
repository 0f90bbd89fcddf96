// Package erasure makes any shards of a stripe from any k others, by a systematic Reed-Solomon code over
// GF(2^8). The bytes at one offset of all shards are a codeword, so it works on rows of any length: on
// whole shards to seal and to rebuild, on one block for a read. The code's matrix is reedsolomon's
// default, and is part of the on-disk format.
package erasure

import (
	"errors"
	"sync"

	"github.com/klauspost/reedsolomon"

	"petal/placement"
)

// ErrTooFew says that fewer than k shards are there.
var ErrTooFew = errors.New("erasure: too few shards are left")

// Row has the same part of each shard of a stripe.
type Row [placement.MaxShards][]byte

// Coder computes shards. It has memory for one call, so only one goroutine uses it at a time.
type Coder struct {
	K, M int // data and parity shards

	last    task
	encoder reedsolomon.Encoder // of last
	parts   Row
}

// task says which shards are made of which.
type task struct {
	k, m       int
	from, want placement.ShardSet
}

// Fill computes the shards of want from the first k of have. To encode is to have the data and to want
// the parity. All these parts of the row must be equally long, and no others are touched. The error is
// ErrTooFew, or says that the lengths differ.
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

// encoders has the encoder of each task that there was. There are 135 tasks for 8+2.
var encoders sync.Map

// encoder returns an encoder whose data are the shards of from, and whose parity are the wanted ones.
// The code is linear: what it rebuilds of the rows of a unit matrix are the coefficients.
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
