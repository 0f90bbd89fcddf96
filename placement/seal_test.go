package placement

import (
	"bytes"
	"encoding/hex"
	"slices"
	"testing"
)

func TestSealsFormat(t *testing.T) {
	var s, back Seals
	s.Set(1, NewSeal(7, 0x123, 0b1011), 0xa1a2a3a4)
	s.Set(2, NewSeal(8, 0, 1), 0xb1b2b3b4)
	s.Set(15, s.Seal[1], 0xc1c2c3c4)
	const want = "0280" + "0b23010007000000" + "a4a3a2a1" + "c4c3c2c1" + "0400" + "0100000008000000" + "b4b3b2b1"
	b := s.Append(nil)
	if hex.EncodeToString(b) != want || !back.Parse(b) || back != s {
		t.Errorf("%x is read as %+v", b, back)
	}
	if back.Parse(b[:len(b)-1]) || back.Parse(slices.Concat(b, b)) {
		t.Error("bytes are taken that are cut short, or name a block twice")
	}
}

func FuzzSeals(f *testing.F) {
	var s Seals
	for i := range BlocksPerChunk {
		s.Set(i, NewSeal(uint64(1+i%3), 5, 15), uint32(i))
		f.Add(s.Append(nil))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var s Seals
		if s.Parse(b) && !bytes.Equal(s.Append(nil), b) {
			t.Errorf("%x is written as %x", b, s.Append(nil))
		}
	})
}

func TestShardKey(t *testing.T) {
	seal := NewSeal(MaxSealVer, 0xabcdef, 0b0101)
	for i, want := range map[int]Key{3: {0x80000009, MaxSealVer, 0xff3abcdef}, 5: {0xc0000009, MaxSealVer, 0xff5abcdef}} {
		k := ShardKey(9, 255, seal, i, 4)
		if position, shard, number := k.Shard(); k != want || position != 255 || shard != i || number != seal.Number() || k.Family.Disks() != 9 {
			t.Errorf("shard %d has the key %x, which says %d %d %x", i, k, position, shard, number)
		}
	}
	if got := seal.Shards(4, 2); got != 0b110101 {
		t.Errorf("the shards are %b", got)
	}
}

func TestChunksOfALink(t *testing.T) {
	g, err := NewUniform(1, Stripe, []Place{{Server: 1}}, 128)
	if err != nil {
		t.Fatal(err)
	}
	next, want := g.Chunks(77, 5), Chunk(0)
	for c := range Chunk(3 * Buckets) {
		for want < c || g.Position(BucketOf(77, want)) != 5 {
			want++
		}
		if got := next(c); got != want {
			t.Fatalf("from chunk %d on it is %d, not %d", c, got, want)
		}
	}
}
