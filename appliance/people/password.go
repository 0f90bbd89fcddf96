package people

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"encoding/json"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"golang.org/x/crypto/argon2"
	"golang.org/x/text/unicode/norm"

	"petal/appliance/api"
)

// The limits of a password, in characters.
const (
	MinPassword = 12
	MaxPassword = 256
)

// passwordHash is the stored form of a password: Argon2id (RFC 9106) with one lane. It is encoded as JSON.
type passwordHash struct {
	KiB    uint32 `json:"argon2id_kib"`
	Passes uint32 `json:"passes"`
	Salt   []byte `json:"salt"`
	Key    []byte `json:"key"`
}

// New hashes use hashKiB and hashPasses. A later version may raise them up to the limits.
const (
	hashKiB, maxHashKiB       = 19 << 10, 64 << 10
	hashPasses, maxHashPasses = 2, 8
	saltBytes, keyBytes       = 16, 32
)

// A process computes one hash at a time, so that logins take at most one core and the memory of one hash from the
// hosts. A request waits at most hashWait for its turn.
var hashing = make(chan struct{}, 1)

const hashWait = 5 * time.Second

func newHash() passwordHash {
	h := passwordHash{KiB: hashKiB, Passes: hashPasses, Salt: make([]byte, saltBytes)}
	rand.Read(h.Salt) // never fails
	return h
}

func (h passwordHash) keyOf(ctx context.Context, password string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, hashWait)
	defer cancel()
	select {
	case hashing <- struct{}{}:
		defer func() { <-hashing }()
		return argon2.IDKey([]byte(password), h.Salt, h.Passes, h.KiB, 1, keyBytes), nil
	case <-ctx.Done():
		return nil, &api.Error{Kind: api.Unavailable, Message: "this node is busy checking other passwords", Advice: "try again, or use another node"}
	}
}

// normalized makes a password independent of how a keyboard composes its characters, and of the white space that
// copying adds around it.
func normalized(password string) string { return norm.NFKC.String(strings.TrimSpace(password)) }

// UserName returns the name of the user that a person means with the given text.
func UserName(typed string) string { return strings.ToLower(strings.TrimSpace(typed)) }

// HashPassword checks the new password of a user, and returns its stored form. The error is an *api.Error.
func HashPassword(ctx context.Context, user, password string) (_ []byte, err error) {
	password = normalized(password)
	switch n := utf8.RuneCountInString(password); {
	case n < MinPassword || n > MaxPassword:
		return nil, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("a password must have %d to %d characters", MinPassword, MaxPassword),
			Advice: "use several unrelated words, or a password manager"}
	case strings.EqualFold(password, user):
		return nil, &api.Error{Kind: api.Invalid, Message: "the password must differ from the user's name", Advice: "choose another password"}
	}
	h := newHash()
	if h.Key, err = h.keyOf(ctx, password); err != nil {
		return nil, err
	}
	return json.Marshal(h)
}

// parseHash decodes the stored form of a password. If that is missing or damaged, the result matches no password,
// and takes as long to compare as a real one.
func parseHash(stored []byte) (h passwordHash) {
	if json.Unmarshal(stored, &h) != nil || h.KiB > maxHashKiB || h.Passes < 1 || h.Passes > maxHashPasses || len(h.Key) != keyBytes {
		return newHash()
	}
	return h
}

func (h passwordHash) matches(ctx context.Context, password string) (bool, error) {
	key, err := h.keyOf(ctx, normalized(password))
	return err == nil && subtle.ConstantTimeCompare(key, h.Key) == 1, err
}
