package peer

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"petal/cluster/peer/pki"
	"petal/cluster/phrase"
	"petal/placement"
)

// Joining takes one exchange on a separate connection, with the TLS protocol "petal-join/1". The new node has
// no certificate. It verifies the cluster against the fingerprint in its token, and sends the token's secret.
// Each side sends a length (u32, big-endian) followed by that many bytes of JSON.

// JoinRequest describes the node that wants to join.
type JoinRequest struct {
	CSR     []byte   `json:"csr"` // pki.Key.Request
	Name    string   `json:"name"`
	Site    string   `json:"site,omitempty"`
	Kind    string   `json:"kind"`            // "data" or "witness"
	Addrs   []string `json:"addrs"`           // addresses at which other nodes reach the node
	Portals []string `json:"portals"`         // addresses at which initiators reach the node
	Release string   `json:"release"`         // release of the node's program
	Extra   []byte   `json:"extra,omitempty"` // for the caller's own use
}

// JoinAnswer holds what the new node needs to act as a member.
type JoinAnswer struct {
	Node       placement.NodeID `json:"server"`               // the ID assigned to the new node
	Cert       []byte           `json:"cert"`                 // for the key of its CSR, PEM
	Authority  []byte           `json:"authority"`            // PEM
	SealKey    []byte           `json:"sealKey"`              // decrypts the secrets in the cluster state
	Members    []Peer           `json:"members"`              // the other members
	Generation uint64           `json:"generation,omitempty"` // see Peer.Generation
	Lost       string           `json:"lost,omitempty"`       // the data that a replacement has given up, for the administrator
	Extra      []byte           `json:"extra,omitempty"`
}

// Joiner admits new members; package cluster implements it. Join is called once for each request, from any
// goroutine, and may block until ctx is done, which is when the new node gives up. If Join returns one of the
// errors below, the new node receives an error that matches it with errors.Is. Any other error arrives as
// ErrRefused, with the original text.
type Joiner interface {
	Join(ctx context.Context, secret [16]byte, request *JoinRequest) (*JoinAnswer, error)
}

// Reasons for refusing a new node.
var (
	ErrTokenUnknown = errors.New("peer: the cluster does not know this join token")
	ErrTokenUsed    = errors.New("peer: this join token has been used: create a new token")
	ErrTokenExpired = errors.New("peer: this join token has expired: create a new token")
	// ErrOtherCluster means that the node at the token's address does not match the token's cluster or
	// authority.
	ErrOtherCluster = errors.New("peer: this join token is for another cluster, " +
		"or it became invalid when a node was removed: create a new token")
	// ErrNotReady means that the cluster currently has no majority, or that the contacted node does not
	// accept new nodes.
	ErrNotReady = errors.New("peer: the cluster cannot accept new nodes at the moment: try again")
	// ErrRefused means that the cluster refused the new node. The reason follows in the error text.
	ErrRefused = errors.New("peer: the cluster refused")
)

// joinErrors maps names on the wire to errors.
var joinErrors = map[string]error{
	"unknown": ErrTokenUnknown, "used": ErrTokenUsed, "expired": ErrTokenExpired, "not-ready": ErrNotReady, "refused": ErrRefused,
}

// joinMessage is a join request or its answer.
type joinMessage struct {
	Secret  []byte       `json:"secret,omitempty"`
	Request *JoinRequest `json:"request,omitempty"`
	Answer  *JoinAnswer  `json:"answer,omitempty"`
	Error   string       `json:"error,omitempty"` // a key of joinErrors
	Text    string       `json:"text,omitempty"`
	Hint    string       `json:"hint,omitempty"`
}

// hintedError is an error from the other side, with advice on how to fix it.
type hintedError struct {
	error
	hint string
}

func (a hintedError) Unwrap() error { return a.error }

func (a hintedError) Hint() string { return a.hint }

const (
	joinRequestMax = 12 << 10 // the new node is unauthenticated; see unauthenticatedBytes
	joinAnswerMax  = 1 << 20
	joinTextMax    = 1 << 10
	// joinTimeout is how long the cluster may take to admit a new node.
	joinTimeout = 30 * time.Second
)

// Join requests membership at each of the token's addresses until one answers. The error is one of those
// above, the error of ctx, or the reason why no address was reachable.
func Join(ctx context.Context, token Token, request *JoinRequest) (*JoinAnswer, error) {
	if len(token.Addrs) == 0 {
		return nil, fmt.Errorf("%w: it has no address", ErrTokenMistyped)
	}
	var errs []error
	for _, addr := range token.Addrs {
		answer, err := joinAt(ctx, addr, token, request)
		if err == nil {
			return answer, nil
		}
		err = fmt.Errorf("%s: %w", addr, err)
		if answered(err) {
			return nil, err
		}
		errs = append(errs, err)
	}
	// After a removal, the token still has the address of the removed node. That this address is unreachable
	// must not hide the fact that the token is invalid.
	all := errors.Join(errs...)
	if i := slices.IndexFunc(errs, func(e error) bool { return errors.Is(e, ErrOtherCluster) }); i >= 0 && !errors.Is(all, ErrNotReady) {
		return nil, errs[i]
	}
	return nil, all
}

// answered reports whether err is a definite refusal, which the other addresses would only repeat.
func answered(err error) bool {
	return slices.ContainsFunc([]error{ErrTokenUnknown, ErrTokenUsed, ErrTokenExpired, ErrRefused}, func(e error) bool { return errors.Is(err, e) })
}

func joinAt(ctx context.Context, addr string, token Token, request *JoinRequest) (*JoinAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	raw, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { raw.Close() })()
	t := tls.Client(raw, pki.JoinConfig(protocolJoin, token.Cluster, token.Fingerprint))
	if err := t.HandshakeContext(ctx); err != nil {
		if errors.Is(err, pki.ErrOther) || errors.Is(err, pki.ErrName) {
			return nil, fmt.Errorf("%w (%w)", ErrOtherCluster, err)
		}
		return nil, err
	}
	if err := writeJoin(t, &joinMessage{Secret: token.Secret[:], Request: request}, joinRequestMax); err != nil {
		return nil, err
	}
	var m joinMessage
	if err := readJoin(t, &m, joinAnswerMax); err != nil {
		return nil, cmp.Or(ctx.Err(), err)
	}
	if m.Error != "" {
		return nil, m.err()
	}
	if m.Answer == nil || m.Answer.Node == 0 {
		return nil, fmt.Errorf("%w without giving a reason", ErrRefused)
	}
	return m.Answer, nil
}

func (m *joinMessage) err() error {
	err := joinErrors[m.Error]
	switch {
	case err == nil:
		err = fmt.Errorf("%w: %s", ErrRefused, m.Text)
	case m.Text != "":
		err = fmt.Errorf("%w: %s", err, m.Text)
	}
	if m.Hint != "" {
		return hintedError{err, m.Hint}
	}
	return err
}

// serveJoin answers one request. The new node is still unauthenticated, so its byte limit stays in force.
func (p *Peers) serveJoin(s *unauthenticatedConn, t *tls.Conn) error {
	defer s.Conn.Close()
	var m joinMessage
	if err := readJoin(t, &m, joinRequestMax); err != nil {
		return err
	}
	if err := s.Conn.SetDeadline(time.Now().Add(joinTimeout)); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(p.ctx, joinTimeout)
	defer cancel()
	answer, err := p.join(ctx, &m)
	if err != nil {
		p.opt.Log.Warn("join failed", "from", s.RemoteAddr(), "err", err)
		return writeJoin(t, errorMessage(err), joinAnswerMax)
	}
	p.opt.Log.Info("joined", "from", s.RemoteAddr(), "server", answer.Node)
	return writeJoin(t, &joinMessage{Answer: answer}, joinAnswerMax)
}

func (p *Peers) join(ctx context.Context, m *joinMessage) (*JoinAnswer, error) {
	if m.Request == nil || len(m.Secret) != len(Token{}.Secret) {
		return nil, fmt.Errorf("%w: no request", ErrRefused)
	}
	if p.opt.Joiner == nil {
		return nil, ErrNotReady
	}
	return p.opt.Joiner.Join(ctx, [16]byte(m.Secret), m.Request)
}

func errorMessage(err error) *joinMessage {
	for name, known := range joinErrors {
		if errors.Is(err, known) {
			text := ""
			if err != known {
				text = err.Error()
			}
			return &joinMessage{Error: name, Text: truncate(text)}
		}
	}
	return &joinMessage{Error: "refused", Text: truncate(err.Error()), Hint: truncate(phrase.HintOf(err))}
}

func truncate(text string) string { return text[:min(len(text), joinTextMax)] }

func writeJoin(w io.Writer, m *joinMessage, limit int) error {
	b, err := json.Marshal(m)
	if err != nil {
		return err
	}
	if len(b) > limit {
		return fmt.Errorf("peer: the join message is too long (%d bytes; the limit is %d)", len(b), limit)
	}
	_, err = w.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(b))), b...))
	return err
}

func readJoin(r io.Reader, m *joinMessage, limit int) error {
	var n [4]byte
	if _, err := io.ReadFull(r, n[:]); err != nil {
		return err
	}
	length := binary.BigEndian.Uint32(n[:])
	if length > uint32(limit) {
		return fmt.Errorf("peer: the join message is too long (%d bytes; the limit is %d)", length, limit)
	}
	b := make([]byte, length)
	if _, err := io.ReadFull(r, b); err != nil {
		return err
	}
	return json.Unmarshal(b, m)
}
