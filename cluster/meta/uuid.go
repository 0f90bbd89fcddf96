package meta

import "encoding/hex"

// UUID formats an ID as people and the API see it.
func UUID(id ID) string {
	b := make([]byte, 0, 36)
	for _, part := range [...][]byte{id[0:4], id[4:6], id[6:8], id[8:10]} {
		b = append(hex.AppendEncode(b, part), '-')
	}
	return string(hex.AppendEncode(b, id[10:]))
}
