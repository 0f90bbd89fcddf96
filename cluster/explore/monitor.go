package explore

import "slices"

// The monitor checks linearizability. For each block it tracks every state that a linearizable register could
// be in after giving the same answers as the cluster. A state is a pair (value, writes that have taken
// effect), and the states are kept in a bit set. If the set becomes empty, no register explains the answers.

func bit(value, effect uint8) uint32 { return 1 << (uint32(value)<<maxWrites + uint32(effect)) }

// closure adds the states that result if any of the block's writes in flight take effect.
func (w *world) closure(k *Case, block uint8) {
	for grew := true; grew; {
		grew = false
		for v := uint8(0); v <= uint8(len(k.Writes)); v++ {
			for e := uint8(0); e < 1<<len(k.Writes); e++ {
				if w.mon[block]&bit(v, e) == 0 {
					continue
				}
				for i := range k.Writes {
					// A preempted write cannot take effect after the barrier is answered.
					if k.Writes[i] != block || w.wst[i] == wNew || e>>i&1 != 0 || i == 0 && w.bar == barAnswered {
						continue
					}
					b := bit(uint8(i)+1, e|1<<i)
					grew = grew || w.mon[block]&b == 0
					w.mon[block] |= b
				}
			}
		}
	}
}

// answerWrite keeps the states in which write i has taken effect.
func (w *world) answerWrite(k *Case, i uint8) {
	b := k.Writes[i]
	w.closure(k, b)
	w.keep(b, func(_, e uint8) bool { return e>>i&1 != 0 })
}

// answerRead keeps the states in which the block has the value that was read.
func (w *world) answerRead(k *Case, block, value uint8) {
	w.closure(k, block)
	w.keep(block, func(v, _ uint8) bool { return v == value })
}

func (w *world) keep(block uint8, f func(v, e uint8) bool) {
	for v := uint8(0); v < 4; v++ {
		for e := uint8(0); e < 1<<maxWrites; e++ {
			if !f(v, e) {
				w.mon[block] &^= bit(v, e)
			}
		}
	}
}

// explained reports whether some register explains all answers so far.
func (w *world) explained(k *Case) bool { return !slices.Contains(w.mon[:len(k.Blocks)], 0) }
