package server

import (
	"context"
	"crypto/sha256"
	"net/http"
	"net/netip"
	"strings"
	"sync"

	"golang.org/x/time/rate"

	"petal/appliance/api"
)

// Authenticator admits network requests that have a valid access token. Its fields must be set before the first
// request.
type Authenticator struct {
	// Known returns the holder of the secret with the given SHA-256, or an *api.Error with the reason for refusing
	// it.
	Known func(hash [32]byte) (api.Caller, error)
	// Refused is called for each request without a valid token. why begins with its method and path.
	Refused func(from netip.Addr, why string)
	// Current, if not nil, returns an *api.Error if the node cannot know whether tokens have been revoked. Tokens
	// are then accepted only for the status, the metrics and /openapi.json.
	Current func(context.Context) error

	mu    sync.Mutex
	wrong map[netip.Addr]*rate.Limiter // for addresses that have sent wrong tokens
}

// An address may send wrongBurst wrong tokens, and then wrongPerSecond. Beyond that, all its requests are refused
// for a while. At most maxWrongAddrs addresses are tracked.
const (
	wrongBurst     = 30
	wrongPerSecond = 1
	maxWrongAddrs  = 4096
)

func (g *Authenticator) wrap(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		who, err := g.admit(r, r.Header.Get("Authorization"))
		if err != nil {
			writeError(w, err)
			return
		}
		hash, _ := hashOf(r.Header.Get("Authorization")) // admit has parsed it before
		recheck := func(ctx context.Context) error {
			_, err := g.Known(hash)
			if err == nil && g.Current != nil {
				err = g.Current(ctx)
			}
			return err
		}
		origin{Caller: who, from: r.RemoteAddr, address: addressOf(r), recheck: recheck}.serve(next, w, r)
	})
}

// Admit returns the holder of a token that arrived with r somewhere other than in its Authorization header. Wrong
// tokens count against the sender's address in the same way. The error is an *api.Error.
func (g *Authenticator) Admit(r *http.Request, token string) (api.Caller, error) {
	return g.admit(r, "Bearer "+token)
}

func (g *Authenticator) admit(r *http.Request, header string) (api.Caller, error) {
	who, err := g.authenticate(sender(r), header)
	if err != nil {
		g.Refused(addressOf(r), api.Excerpt(r.Method+" "+r.URL.Path, maxRefusedValue)+": "+err.Error())
	}
	return who, err
}

func addressOf(r *http.Request) netip.Addr {
	at, _ := netip.ParseAddrPort(r.RemoteAddr)
	return at.Addr().Unmap().WithZone("")
}

// sender returns the address against which wrong tokens are counted. For IPv6 it is the /64 network, because a
// machine can use any address in its network.
func sender(r *http.Request) netip.Addr {
	ip := addressOf(r)
	if ip.Is6() {
		network, _ := ip.Prefix(64)
		return network.Addr()
	}
	return ip
}

func (g *Authenticator) authenticate(from netip.Addr, header string) (api.Caller, error) {
	tries := g.tries(from)
	if tries != nil && tries.Tokens() < 1 {
		return api.Caller{}, &api.Error{Kind: api.Unavailable, Message: "too many wrong tokens have come from this address",
			Advice: "wait a moment, and stop the program that sends them"}
	}
	hash, err := hashOf(header)
	var who api.Caller
	if err == nil {
		who, err = g.Known(hash)
	}
	if err != nil {
		g.count(from)
	}
	return who, err
}

// hashOf returns the SHA-256 of the secret in an Authorization header.
func hashOf(header string) ([32]byte, error) {
	kind, text, _ := strings.Cut(header, " ")
	if !strings.EqualFold(kind, "Bearer") {
		return [32]byte{}, &api.Error{Kind: api.Unauthorized, Message: "the request has no access token",
			Advice: "send the header Authorization: Bearer TOKEN; `petal access create` creates a token"}
	}
	token, err := api.ParseAccessToken(text)
	return sha256.Sum256(token.Secret[:]), err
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
		g.wrong[from] = rate.NewLimiter(wrongPerSecond, wrongBurst)
	}
	g.wrong[from].Allow()
}
