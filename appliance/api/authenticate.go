package api

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"net/http"
	"net/netip"
	"strings"
	"sync"

	"golang.org/x/time/rate"
)

// Authenticator admits requests over the network that show a valid token. Its fields are set
// before the first request.
type Authenticator struct {
	// Known returns the holder of the secret with that SHA-256, or an *Error that says why the
	// request is refused.
	Known func(hash [32]byte) (Caller, error)
	// Refused is called for each refused request.
	Refused func(from netip.Addr, why string)

	mu    sync.Mutex
	wrong map[netip.Addr]*rate.Limiter // for addresses that have shown wrong tokens
}

// These are the limits for wrong tokens: how many an address may show at once, how many per
// second after that before all its requests must wait, and for how many addresses this is
// remembered.
const (
	wrongAtOnce   = 30
	wrongASecond  = 1
	maxWrongAddrs = 4096
)

func (g *Authenticator) wrap(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		who, err := g.admit(r, r.Header.Get("Authorization"))
		if err != nil {
			answerError(w, err)
			return
		}
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), callerKey{}, who)))
	})
}

// Admit returns the holder of a token that came with r in another way than in its header. Wrong
// tokens count against the sender's address as they do there. The error is an *Error.
func (g *Authenticator) Admit(r *http.Request, token string) (Caller, error) {
	return g.admit(r, "Bearer "+token)
}

func (g *Authenticator) admit(r *http.Request, header string) (Caller, error) {
	from := sender(r)
	who, err := g.authenticate(from, header)
	if err != nil {
		g.Refused(from, err.Error())
	}
	return who, err
}

// sender returns the address that a request came from. All addresses of an IPv6 network count as
// one, because whoever has one of them can use them all.
func sender(r *http.Request) netip.Addr {
	at, _ := netip.ParseAddrPort(r.RemoteAddr)
	ip := at.Addr().Unmap().WithZone("")
	if ip.Is6() {
		network, _ := ip.Prefix(64)
		return network.Addr()
	}
	return ip
}

func (g *Authenticator) authenticate(from netip.Addr, header string) (Caller, error) {
	tries := g.tries(from)
	if tries != nil && tries.Tokens() < 1 {
		return Caller{}, &Error{Kind: Unavailable, Message: "too many wrong tokens have come from this address", Advice: "wait a moment, and stop the program that sends them"}
	}
	kind, text, _ := strings.Cut(header, " ")
	token, err := ParseAccessToken(text)
	if header == "" || !strings.EqualFold(kind, "Bearer") {
		err = &Error{Kind: Unauthorized, Message: "a request without a token", Advice: "send the header Authorization: Bearer TOKEN; `petal access create` makes one"}
	}
	var who Caller
	if err == nil {
		who, err = g.Known(sha256.Sum256(token.Secret[:]))
	}
	if err != nil {
		g.count(from)
	}
	return who, err
}

func (g *Authenticator) tries(from netip.Addr) *rate.Limiter {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.wrong[from]
}

func (g *Authenticator) count(from netip.Addr) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.wrong == nil || len(g.wrong) >= maxWrongAddrs { // an attacker with that many addresses would not be slowed down anyway
		g.wrong = map[netip.Addr]*rate.Limiter{}
	}
	if g.wrong[from] == nil {
		g.wrong[from] = rate.NewLimiter(wrongASecond, wrongAtOnce)
	}
	g.wrong[from].Allow()
}

// answerError answers a request that is refused before it reaches an operation.
func answerError(w http.ResponseWriter, err error) {
	e := asError(err).(*Error)
	if e.Kind == Unauthorized {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Connection", "close") // the request's body is not read either
	w.WriteHeader(e.GetStatus())
	json.NewEncoder(w).Encode(e)
}
