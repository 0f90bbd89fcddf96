package login

import (
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha3"
	"crypto/subtle"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"slices"
	"strconv"
	"strings"

	"petal/target/iscsi"
)

// Algorithm is a CHAP algorithm, by its number among the PPP authentication algorithms (section
// 12.1.3).
type Algorithm uint8

// These are the supported algorithms.
const (
	MD5     Algorithm = 5
	SHA1    Algorithm = 6
	SHA256  Algorithm = 7
	SHA3256 Algorithm = 8
)

// hashes holds the constructor of each algorithm's hash. Many initiators support only MD5 and SHA1. These are
// acceptable because CHAP depends on the entropy of the secret, not on collision resistance.
var hashes = map[Algorithm]func() hash.Hash{
	MD5:     md5.New,
	SHA1:    sha1.New,
	SHA256:  sha256.New,
	SHA3256: func() hash.Hash { return sha3.New256() },
}

// Response computes a CHAP response (RFC 1994, section 4.1): the hash over
// identifier, secret and challenge. It panics on an unknown algorithm.
func (a Algorithm) Response(id byte, secret string, challenge []byte) []byte {
	h := hashes[a]()
	h.Write([]byte{id})
	io.WriteString(h, secret)
	h.Write(challenge)
	return h.Sum(nil)
}

func (c *CHAP) allows(a Algorithm) bool {
	return hashes[a] != nil && (len(c.Algorithms) == 0 || slices.Contains(c.Algorithms, a))
}

// offerChallenge answers CHAP_A, the initiator's list of algorithms in order of preference. The initiator names
// its account only in the next request, so offerChallenge chooses the first algorithm that every account allows.
func (a *authenticator) offerChallenge(mine []iscsi.Pair, random io.Reader) ([]iscsi.Pair, *refusal) {
	if no := expect(mine, "CHAP_A"); no != nil {
		return nil, no
	}
	for s := range strings.SplitSeq(mine[0].Value, ",") {
		n, err := strconv.ParseUint(s, 10, 8)
		if err == nil && !slices.ContainsFunc(a.accounts, func(c *CHAP) bool { return !c.allows(Algorithm(n)) }) {
			a.algorithm = Algorithm(n)
			break
		}
	}
	if a.algorithm == 0 {
		return nil, refuse(iscsi.LoginAuthFailure, "none of the initiator's CHAP algorithms (CHAP_A=%.40q) is allowed", mine[0].Value)
	}
	b := make([]byte, 1+iscsi.ChallengeSize)
	if _, err := io.ReadFull(random, b); err != nil {
		return nil, refuse(iscsi.LoginTargetError, "cannot generate a random CHAP challenge: %v", err)
	}
	a.id, a.challenge, a.state = b[0], b[1:], authChallenged
	return []iscsi.Pair{
		{Key: "CHAP_A", Value: strconv.Itoa(int(a.algorithm))},
		{Key: "CHAP_I", Value: strconv.Itoa(int(a.id))},
		{Key: "CHAP_C", Value: encodeBinary(a.challenge)},
	}, nil
}

// verify checks the initiator's response. If the initiator requests mutual authentication, verify also
// answers its challenge. A wrong name and a wrong response cause the same error and take the same time, so
// that an attacker cannot discover which names exist.
func (a *authenticator) verify(mine []iscsi.Pair) ([]iscsi.Pair, *refusal) {
	keys := []string{"CHAP_N", "CHAP_R"}
	mutual := len(mine) > len(keys)
	if mutual {
		keys = append(keys, "CHAP_I", "CHAP_C")
	}
	if no := expect(mine, keys...); no != nil {
		return nil, no
	}
	got, err := decodeBinary(mine[1].Value)
	if err != nil {
		return nil, refuse(iscsi.LoginInitiatorError, "CHAP_R: %v", err)
	}
	for _, c := range a.accounts {
		want := a.algorithm.Response(a.id, c.Secret, a.challenge)
		if subtle.ConstantTimeCompare(got, want)&sameText(mine[0].Value, c.User) == 1 {
			a.proven = c
		}
	}
	if a.proven == nil {
		return nil, refuse(iscsi.LoginAuthFailure, "the CHAP user or secret is wrong")
	}
	a.state = authPassed
	if !mutual {
		return nil, nil
	}
	return a.answer(mine[2].Value, mine[3].Value)
}

// answer proves the target's identity to the initiator.
func (a *authenticator) answer(identifier, challenge string) ([]iscsi.Pair, *refusal) {
	id, err := strconv.ParseUint(identifier, 10, 8)
	if err != nil {
		return nil, refuse(iscsi.LoginInitiatorError, "CHAP_I=%q", identifier)
	}
	c, err := decodeBinary(challenge)
	if err != nil || len(c) == 0 {
		return nil, refuse(iscsi.LoginInitiatorError, "CHAP_C: %v", err)
	}
	// Section 12.1.3: the target must not answer its own challenge, because that would give the initiator the
	// response that it needs to authenticate.
	if subtle.ConstantTimeCompare(c, a.challenge) == 1 {
		return nil, refuse(iscsi.LoginAuthFailure, "the initiator sent back the target's own CHAP challenge")
	}
	if a.proven.MutualSecret == "" {
		return nil, refuse(iscsi.LoginAuthFailure, "the initiator requests mutual CHAP, but the target has no mutual user")
	}
	return []iscsi.Pair{
		{Key: "CHAP_N", Value: a.proven.MutualUser},
		{Key: "CHAP_R", Value: encodeBinary(a.algorithm.Response(byte(id), a.proven.MutualSecret, c))},
	}, nil
}

// sameText returns 1 if a and b are equal, and 0 otherwise. Its timing reveals neither where they differ nor
// whether their lengths do.
func sameText(a, b string) int {
	x, y := sha256.Sum256([]byte(a)), sha256.Sum256([]byte(b))
	return subtle.ConstantTimeCompare(x[:], y[:])
}

// encodeBinary returns a binary value in hexadecimal (section 6.1).
func encodeBinary(b []byte) string { return "0x" + hex.EncodeToString(b) }

// decodeBinary decodes a binary value of at most MaxLargeBinary bytes: 0x and hexadecimal, or 0b
// and base64. If the number of hexadecimal digits is odd, a leading zero was left out.
func decodeBinary(s string) ([]byte, error) {
	if len(s) < 2 || len(s) > iscsi.MaxLargeValue || s[0] != '0' {
		return nil, errors.New("not a binary value: want 0x and hexadecimal, or 0b and base64")
	}
	var b []byte
	var err error
	switch digits := s[2:]; s[1] {
	case 'x', 'X':
		if len(digits)%2 == 1 {
			digits = "0" + digits
		}
		b, err = hex.DecodeString(digits)
	case 'b', 'B':
		b, err = base64.StdEncoding.Strict().DecodeString(digits)
		if strings.ContainsAny(digits, "\r\n") {
			err = errors.New("line break")
		}
	default:
		err = errors.New("want 0x or 0b")
	}
	if err != nil {
		return nil, fmt.Errorf("binary value: %w", err)
	}
	if len(b) > iscsi.MaxLargeBinary {
		return nil, fmt.Errorf("binary value of %d bytes; at most %d are allowed", len(b), iscsi.MaxLargeBinary)
	}
	return b, nil
}

// proof returns a hash of the user name and the secret, or zero if c is nil. It allows the credentials of two
// logins to be compared.
func (c *CHAP) proof() (hash [32]byte) {
	if c == nil {
		return hash
	}
	return sha256.Sum256(fmt.Appendf(nil, "%q %q", c.User, c.Secret))
}
