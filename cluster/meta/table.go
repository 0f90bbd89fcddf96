package meta

import (
	"hash/maphash"
	"iter"
)

// table is a copy-on-write sorted map. Copying a table costs nothing, because all versions share their common
// parts. That matters because a State is copied for every command, and may have tens of thousands of disks.
// The zero table is empty. Versions may be read concurrently.
//
// It is a treap: a search tree by key, and a heap by the hash of the key. Its shape therefore depends only on
// its keys, and two versions can be compared by visiting only the subtrees that they do not share.
type table[K comparable, V any, O order[K]] struct {
	root *treeNode[K, V]
	size int
	// If loading is true, the method set modifies tree nodes in place, which saves most of the time for decoding a
	// large state. The field must be false from the moment at which the table is first copied.
	loading bool
}

// An order compares keys, and has no state.
type order[K any] interface{ compare(a, b K) int }

// treeNode is never changed once it is in a table, except while table.loading is set.
type treeNode[K comparable, V any] struct {
	key         K
	value       V
	rank        uint64 // at least that of each child
	left, right *treeNode[K, V]
}

var rankSeed = maphash.MakeSeed()

func (t *table[K, V, O]) len() int { return t.size }

// get returns the value of k, or the zero value.
func (t *table[K, V, O]) get(k K) V {
	v, _ := t.find(k)
	return v
}

func (t *table[K, V, O]) find(k K) (v V, ok bool) {
	var o O
	for n := t.root; n != nil; {
		switch c := o.compare(k, n.key); {
		case c < 0:
			n = n.left
		case c > 0:
			n = n.right
		default:
			return n.value, true
		}
	}
	return v, false
}

// set stores v under the key k. Like remove, it does not affect other copies of the table.
func (t *table[K, V, O]) set(k K, v V) {
	if _, had := t.find(k); !had {
		t.size++
	}
	t.root = t.insert(t.root, &treeNode[K, V]{key: k, value: v, rank: maphash.Comparable(rankSeed, k)})
}

// include adds k to a set if the last argument is true, and removes k otherwise. If that would change
// nothing, the set's tree is not copied.
func include[K comparable, O order[K]](set *table[K, struct{}, O], k K, in bool) {
	if !in {
		set.remove(k)
	} else if _, had := set.find(k); !had {
		set.set(k, struct{}{})
	}
}

func (t *table[K, V, O]) insert(n, add *treeNode[K, V]) *treeNode[K, V] {
	if n == nil {
		return add
	}
	var o O
	c := o.compare(add.key, n.key)
	switch {
	case c == 0:
		add.left, add.right = n.left, n.right
		return add
	case add.rank > n.rank: // so the key is not in this subtree
		add.left, _, add.right = t.split(n, add.key)
		return add
	}
	m := t.modifiable(n)
	if c < 0 {
		m.left = t.insert(n.left, add)
	} else {
		m.right = t.insert(n.right, add)
	}
	return m
}

func (t *table[K, V, O]) modifiable(n *treeNode[K, V]) *treeNode[K, V] {
	if t.loading {
		return n
	}
	return new(*n)
}

func (t *table[K, V, O]) remove(k K) {
	if _, had := t.find(k); !had {
		return
	}
	t.size--
	left, _, right := t.split(t.root, k)
	t.root = joinTrees(left, right)
}

// split returns the subtree of keys before k, the node of k if there is one, and the subtree of keys after k.
func (t *table[K, V, O]) split(n *treeNode[K, V], k K) (left, at, right *treeNode[K, V]) {
	if n == nil {
		return nil, nil, nil
	}
	var o O
	c := o.compare(k, n.key)
	if c == 0 {
		return n.left, n, n.right
	}
	m := t.modifiable(n)
	if c < 0 {
		left, at, m.left = t.split(n.left, k)
		return left, at, m
	}
	m.right, at, right = t.split(n.right, k)
	return m, at, right
}

// joinTrees joins two trees. All keys of a must precede those of b.
func joinTrees[K comparable, V any](a, b *treeNode[K, V]) *treeNode[K, V] {
	switch {
	case a == nil:
		return b
	case b == nil:
		return a
	case a.rank >= b.rank:
		m := *a
		m.right = joinTrees(a.right, b)
		return &m
	}
	m := *b
	m.left = joinTrees(a, b.left)
	return &m
}

// all iterates in key order.
func (t *table[K, V, O]) all() iter.Seq2[K, V] {
	return func(yield func(K, V) bool) { t.root.walk(yield) }
}

func (n *treeNode[K, V]) walk(yield func(K, V) bool) bool {
	return n == nil || n.left.walk(yield) && yield(n.key, n.value) && n.right.walk(yield)
}

// from is like all, but skips the keys before k.
func (t *table[K, V, O]) from(k K) iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		var o O
		var walk func(n *treeNode[K, V]) bool
		walk = func(n *treeNode[K, V]) bool {
			if n == nil {
				return true
			}
			if o.compare(n.key, k) < 0 {
				return walk(n.right)
			}
			return walk(n.left) && yield(n.key, n.value) && n.right.walk(yield)
		}
		walk(t.root)
	}
}

func (t *table[K, V, O]) values() []V {
	out := make([]V, 0, t.size)
	for _, v := range t.all() {
		out = append(out, v)
	}
	return out
}

// since calls f, in key order, with the old and the new value of each key that differs between old and t. If
// the key is missing from one version, that value is zero. For each changed key, f may also be called with a
// few unchanged keys.
func (t *table[K, V, O]) since(old *table[K, V, O], f func(k K, then, now V)) {
	t.differ(old.root, t.root, f)
}

// changes calls f, in the order of the keys, for each value that differs between two versions of a table.
func changes[K, V comparable, O order[K]](old, t *table[K, V, O], f func(then, now V)) {
	t.since(old, func(_ K, then, now V) {
		if then != now {
			f(then, now)
		}
	})
}

func (t *table[K, V, O]) differ(a, b *treeNode[K, V], f func(k K, then, now V)) {
	switch {
	case a == b:
	case b == nil || a != nil && a.rank >= b.rank:
		left, at, right := t.split(b, a.key)
		t.differ(a.left, left, f)
		var now V
		if at != nil {
			now = at.value
		}
		f(a.key, a.value, now)
		t.differ(a.right, right, f)
	default:
		left, at, right := t.split(a, b.key)
		t.differ(left, b.left, f)
		var then V
		if at != nil {
			then = at.value
		}
		f(b.key, then, b.value)
		t.differ(right, b.right, f)
	}
}
