// Package table has the copy-on-write map in which the parts of the cluster state keep their records.
package table

import (
	"hash/maphash"
	"iter"
	"maps"
	"strings"
)

// Table is a copy-on-write sorted map. Copying a table costs nothing, because all versions share their common
// parts. That matters because a State is copied for every command, and may have tens of thousands of disks.
// The zero table is empty. Versions may be read concurrently.
//
// It is a treap: a search tree by key, and a heap by the hash of the key. Its shape therefore depends only on
// its keys, and two versions can be compared by visiting only the subtrees that they do not share.
type Table[K comparable, V any, O Order[K]] struct {
	root *treeNode[K, V]
	size int
	// If Loading is true, the method Set modifies tree nodes in place, which saves most of the time for decoding a
	// large state. The field must be false from the moment at which the table is first copied.
	Loading bool
}

// An Order compares keys, and has no state.
type Order[K any] interface{ Compare(a, b K) int }

// treeNode is never changed once it is in a table, except while Table.Loading is set.
type treeNode[K comparable, V any] struct {
	key         K
	value       V
	rank        uint64 // at least that of each child
	left, right *treeNode[K, V]
}

var rankSeed = maphash.MakeSeed()

// Len returns the number of keys.
func (t *Table[K, V, O]) Len() int { return t.size }

// Get returns the value of k, or the zero value.
func (t *Table[K, V, O]) Get(k K) V {
	v, _ := t.Find(k)
	return v
}

// Find returns the value of k, and whether the table has that key.
func (t *Table[K, V, O]) Find(k K) (v V, ok bool) {
	var o O
	for n := t.root; n != nil; {
		switch c := o.Compare(k, n.key); {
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

// Set stores v under the key k. Like Remove, it does not affect other copies of the table.
func (t *Table[K, V, O]) Set(k K, v V) {
	if _, had := t.Find(k); !had {
		t.size++
	}
	t.root = t.insert(t.root, &treeNode[K, V]{key: k, value: v, rank: maphash.Comparable(rankSeed, k)})
}

// Include adds k to a set if the last argument is true, and removes k otherwise. If that would change
// nothing, the set's tree is not copied.
func Include[K comparable, O Order[K]](set *Table[K, struct{}, O], k K, in bool) {
	if !in {
		set.Remove(k)
	} else if _, had := set.Find(k); !had {
		set.Set(k, struct{}{})
	}
}

func (t *Table[K, V, O]) insert(n, add *treeNode[K, V]) *treeNode[K, V] {
	if n == nil {
		return add
	}
	var o O
	c := o.Compare(add.key, n.key)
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

func (t *Table[K, V, O]) modifiable(n *treeNode[K, V]) *treeNode[K, V] {
	if t.Loading {
		return n
	}
	return new(*n)
}

// Remove deletes the key k, if the table has it.
func (t *Table[K, V, O]) Remove(k K) {
	if _, had := t.Find(k); !had {
		return
	}
	t.size--
	left, _, right := t.split(t.root, k)
	t.root = joinTrees(left, right)
}

// split returns the subtree of keys before k, the node of k if there is one, and the subtree of keys after k.
func (t *Table[K, V, O]) split(n *treeNode[K, V], k K) (left, at, right *treeNode[K, V]) {
	if n == nil {
		return nil, nil, nil
	}
	var o O
	c := o.Compare(k, n.key)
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

// All iterates in key order.
func (t *Table[K, V, O]) All() iter.Seq2[K, V] {
	return func(yield func(K, V) bool) { t.root.walk(yield) }
}

func (n *treeNode[K, V]) walk(yield func(K, V) bool) bool {
	return n == nil || n.left.walk(yield) && yield(n.key, n.value) && n.right.walk(yield)
}

// From is like All, but skips the keys before k.
func (t *Table[K, V, O]) From(k K) iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		var o O
		var walk func(n *treeNode[K, V]) bool
		walk = func(n *treeNode[K, V]) bool {
			if n == nil {
				return true
			}
			if o.Compare(n.key, k) < 0 {
				return walk(n.right)
			}
			return walk(n.left) && yield(n.key, n.value) && n.right.walk(yield)
		}
		walk(t.root)
	}
}

// Values returns a new slice with all values, in the order of their keys.
func (t *Table[K, V, O]) Values() []V {
	out := make([]V, 0, t.size)
	for _, v := range t.All() {
		out = append(out, v)
	}
	return out
}

// Since calls f, in key order, with the old and the new value of each key that differs between old and t. If
// the key is missing from one version, that value is zero. For each changed key, f may also be called with a
// few unchanged keys.
func (t *Table[K, V, O]) Since(old *Table[K, V, O], f func(k K, then, now V)) {
	t.differ(old.root, t.root, f)
}

// Changes calls f, in the order of the keys, for each value that differs between two versions of a table.
func Changes[K, V comparable, O Order[K]](old, t *Table[K, V, O], f func(then, now V)) {
	t.Since(old, func(_ K, then, now V) {
		if then != now {
			f(then, now)
		}
	})
}

func (t *Table[K, V, O]) differ(a, b *treeNode[K, V], f func(k K, then, now V)) {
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

// ByText sorts strings by their bytes.
type ByText struct{}

// Compare implements Order.
func (ByText) Compare(a, b string) int { return strings.Compare(a, b) }

// CloneMap is like maps.Clone, but never returns nil.
func CloneMap[K comparable, V any](m map[K]V) map[K]V {
	if m == nil {
		return map[K]V{}
	}
	return maps.Clone(m)
}

// Same reports whether t is an unchanged copy of other. Tables that have equal contents need not be the same.
func (t *Table[K, V, O]) Same(other *Table[K, V, O]) bool { return t.root == other.root }
