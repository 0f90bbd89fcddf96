package cache

import "petal/cluster/slab"

// Ref is a run of cached data: Len bytes of Buf, starting at Off. Both are multiples of 4 KiB.
type Ref struct {
	Buf      *slab.Buf
	Off, Len int
}

// Bytes returns the run's memory, which must not be modified.
func (r Ref) Bytes() []byte { return r.Buf.Bytes()[r.Off : r.Off+r.Len] }

// Refs is a sequence of runs. Each holds one reference to its buffer.
type Refs []Ref

// Add appends n bytes of b, starting at off. It takes a new reference to b, unless the bytes only extend the
// last run.
func (r *Refs) Add(b *slab.Buf, off, n int) {
	if k := len(*r); k > 0 {
		if last := &(*r)[k-1]; last.Buf == b && last.Off+last.Len == off {
			last.Len += n
			return
		}
	}
	*r = append(*r, Ref{b.Retain(), off, n})
}

// Release releases all references and empties r, keeping its capacity.
func (r *Refs) Release() {
	for i := range *r {
		(*r)[i].Buf.Release()
		(*r)[i].Buf = nil
	}
	*r = (*r)[:0]
}

// Join returns a reference to one buffer of n bytes in which the data starts at off. It copies nothing if the
// data is already laid out that way.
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
