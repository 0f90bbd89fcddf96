package cache

import "petal/cluster/slab"

// Ref is a run of cached bytes: Len bytes of Buf from Off, multiples of 4 KiB.
type Ref struct {
	Buf      *slab.Buf
	Off, Len int
}

// Bytes is the run's memory. It must not be written.
func (r Ref) Bytes() []byte { return r.Buf.Bytes()[r.Off : r.Off+r.Len] }

// Refs are runs in order. Each holds one reference to its buffer.
type Refs []Ref

// Add appends n bytes of b from off, taking a reference unless they prolong
// the last run.
func (r *Refs) Add(b *slab.Buf, off, n int) {
	if k := len(*r); k > 0 {
		if last := &(*r)[k-1]; last.Buf == b && last.Off+last.Len == off {
			last.Len += n
			return
		}
	}
	*r = append(*r, Ref{b.Retain(), off, n})
}

// Release gives all references back and empties r, keeping its memory.
func (r *Refs) Release() {
	for i := range *r {
		(*r)[i].Buf.Release()
		(*r)[i].Buf = nil
	}
	*r = (*r)[:0]
}

// Join returns a reference to n bytes in one piece that hold the data from off on. Nothing is copied if
// they lie that way already.
func (r Refs) Join(pool *slab.Pool, off, n int) *slab.Buf {
	if len(r) == 1 && r[0].Off == off && r[0].Buf.Len() == n && !r[0].Buf.IsZero() {
		return r[0].Buf.Retain()
	}
	buf := pool.Get(n)
	mem := buf.Bytes()[off:]
	for _, ref := range r {
		mem = mem[copy(mem, ref.Bytes()):]
	}
	return buf
}
