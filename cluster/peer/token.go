package peer

import (
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"strings"
)

// Token holds what a new node needs to join a cluster: the addresses of members, the
// fingerprint by which it recognizes the cluster, and a secret that proves that the node may
// join.
//
// Its text is "petal-" and the base64 (RFC 4648 section 5, no padding) of
//
//	 0  1  version
//	 1 16  cluster
//	17 32  SHA-256 of the authority's certificate
//	49 16  secret
//	65  1  number of addresses; each is
//	   +1  its length, followed by the address
//	..  4  CRC32C of the preceding bytes, big-endian
type Token struct {
	Cluster     [16]byte
	Fingerprint [32]byte // pki.Fingerprint
	Secret      [16]byte
	Addrs       []string // host:port
}

const (
	tokenPrefix  = "petal-"
	tokenVersion = 1
	tokenFixed   = 1 + 16 + 32 + 16 + 1
	// addrsMax and addrMax keep a token short enough to be pasted.
	addrsMax = 8
	addrMax  = 255
	tokenMax = len(tokenPrefix) + (tokenFixed+addrsMax*(1+addrMax)+4)*4/3 + 4
)

// Errors of ParseToken.
var (
	ErrTokenMistyped = errors.New("peer: this is not a join token, or it is incomplete: copy it again")
	ErrTokenVersion  = errors.New("peer: this join token was made by a newer petal: upgrade this node first")
)

func NewSecret() (s [16]byte) {
	rand.Read(s[:]) // never fails: see package crypto/rand
	return s
}

// String returns the token's text. It includes at most eight addresses, and skips any longer than 255 bytes.
func (t Token) String() string {
	b := append([]byte{tokenVersion}, t.Cluster[:]...)
	b = append(b, t.Fingerprint[:]...)
	b = append(b, t.Secret[:]...)
	at := len(b)
	b = append(b, 0)
	for _, a := range t.Addrs {
		if len(a) > 0 && len(a) <= addrMax && b[at] < addrsMax {
			b = append(append(b, byte(len(a))), a...)
			b[at]++
		}
	}
	return tokenPrefix + base64.RawURLEncoding.EncodeToString(appendSum(b))
}

func appendSum(b []byte) []byte {
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
}

// ParseToken parses the text of a token. It ignores white space around and inside the text, which
// pasting may add. The error is ErrTokenMistyped or ErrTokenVersion.
func ParseToken(text string) (t Token, err error) {
	if len(text) > 2*tokenMax {
		return t, ErrTokenMistyped
	}
	text, ok := strings.CutPrefix(strings.Join(strings.Fields(text), ""), tokenPrefix)
	b, err := base64.RawURLEncoding.Strict().DecodeString(text)
	if !ok || err != nil || len(b) < 5 || string(appendSum(b[:len(b)-4:len(b)-4])) != string(b) {
		return t, ErrTokenMistyped
	}
	if b[0] > tokenVersion { // checked after the checksum, so that a typo is not mistaken for a newer version
		return t, ErrTokenVersion
	}
	b = b[:len(b)-4]
	if b[0] != tokenVersion || len(b) < tokenFixed || b[tokenFixed-1] > addrsMax {
		return t, ErrTokenMistyped
	}
	t.Cluster, t.Fingerprint, t.Secret = [16]byte(b[1:]), [32]byte(b[17:]), [16]byte(b[49:])
	n, b := int(b[tokenFixed-1]), b[tokenFixed:]
	for range n {
		if len(b) == 0 || b[0] == 0 || len(b) < 1+int(b[0]) {
			return Token{}, ErrTokenMistyped
		}
		end := 1 + int(b[0])
		t.Addrs = append(t.Addrs, string(b[1:end]))
		b = b[end:]
	}
	if len(b) > 0 {
		return Token{}, ErrTokenMistyped
	}
	return t, nil
}
