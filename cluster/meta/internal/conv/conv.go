// Package conv converts times, numbers and lists between the cluster state and its protobuf messages.
package conv

import (
	"math"
	"time"

	"petal/placement"
)

// Time converts Unix milliseconds to a time, and 0 to the zero Time.
func Time(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms).UTC()
}

// Millis is the inverse of Time.
func Millis(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}

// Duration converts a number of units from a message to a duration, and caps the result at limit.
func Duration(units uint64, unit, limit time.Duration) time.Duration {
	return time.Duration(min(units, uint64(limit/unit))) * unit
}

// Map returns f of each element, or nil for an empty list.
func Map[A, B any](list []A, f func(A) B) (out []B) {
	for _, a := range list {
		out = append(out, f(a))
	}
	return out
}

// TryMap is Map for a conversion that can fail. It stops at the first error.
func TryMap[A, B any](list []A, decode func(A) (B, error)) (out []B, _ error) {
	for _, a := range list {
		b, err := decode(a)
		if err != nil {
			return nil, err
		}
		out = append(out, b)
	}
	return out, nil
}

// EncodeNodes converts node numbers for a message.
func EncodeNodes(ids []placement.NodeID) []uint32 { return Numbers[uint32](ids) }

// DecodeNodes is the inverse of EncodeNodes.
func DecodeNodes(ids []uint32) []placement.NodeID { return Numbers[placement.NodeID](ids) }

// Numbers changes the integer type of node numbers, which always fit in a NodeID.
func Numbers[B, A ~uint32 | ~uint64](ids []A) []B {
	return Map(ids, func(id A) B { return B(id) })
}

// AddCapped returns a+b, or the largest uint64 if the sum overflows.
func AddCapped(a, b uint64) uint64 { return a + min(b, math.MaxUint64-a) }
