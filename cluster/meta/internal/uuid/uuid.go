// Package uuid has the identifiers of clusters, bricks, disks and cuts. Other packages know their type as meta.ID.
package uuid

import (
	"bytes"
	"encoding/hex"
	"fmt"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
)

// ID is a UUID.
type ID [16]byte

// Text formats an ID in the standard form, as the API shows it.
func Text(id ID) string {
	b := make([]byte, 0, 36)
	for _, part := range [...][]byte{id[0:4], id[4:6], id[6:8], id[8:10]} {
		b = append(hex.AppendEncode(b, part), '-')
	}
	return string(hex.AppendEncode(b, id[10:]))
}

// Decode converts an id from a message. The second argument describes the id for error messages.
func Decode(b []byte, what string) (ID, error) {
	if len(b) != len(ID{}) {
		return ID{}, change.Refuse(change.ErrInvalid, what, fmt.Sprintf("it has an invalid length (%d bytes)", len(b)), "")
	}
	return ID(b), nil
}

// DecodeAll is Decode for a list.
func DecodeAll(list [][]byte, what string) ([]ID, error) {
	return conv.TryMap(list, func(b []byte) (ID, error) { return Decode(b, what) })
}

// EncodeAll is the inverse of DecodeAll.
func EncodeAll(ids []ID) [][]byte { return conv.Map(ids, func(id ID) []byte { return id[:] }) }

// Order sorts the keys of a table by their bytes.
type Order struct{}

// Compare implements table.Order.
func (Order) Compare(a, b ID) int { return bytes.Compare(a[:], b[:]) }
