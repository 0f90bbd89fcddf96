package server

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// transfers is a Service whose transfers never end by themselves.
type transfers struct {
	ranges
	running  chan struct{}
	ended    chan error // the result in the audit
	creating func()     // called by CreateAccess and CreateToken
}

func (s *transfers) CreateToken(context.Context, api.NewToken) (api.Token, error) {
	s.creating()
	return api.Token{Token: "secret"}, nil
}

func (s *transfers) CreateAccess(context.Context, api.NewAccess) (api.Access, error) {
	s.creating()
	return api.Access{Token: "secret"}, nil
}

func (s *transfers) Audited(c Change) {
	if !c.Started {
		s.ended <- c.Err
	}
}

func (s *transfers) Changes(ctx context.Context, _ string, _ api.Contents, _ func(api.Range) error) error {
	close(s.running)
	<-ctx.Done()
	return ctx.Err()
}

func (s *transfers) Send(_ context.Context, _ string, _ api.Contents, to io.Writer) error {
	close(s.running)
	_, err := io.Copy(to, endless{})
	return err
}

func (s *transfers) Receive(_ context.Context, _ string, _ api.Receive, from io.Reader) (api.Disk, error) {
	close(s.running)
	_, err := io.Copy(io.Discard, from)
	return api.Disk{}, err
}

// revocable serves a Service to one token, which a test can remove.
type revocable struct {
	*transfers
	server         *httptest.Server
	client         *api.Client
	removed, stale atomic.Bool
	called         chan struct{} // gets an element when Current is called
}

func serveRevocable(t *testing.T) *revocable {
	s := &revocable{transfers: &transfers{running: make(chan struct{}), ended: make(chan error, 10)}, called: make(chan struct{}, 1)}
	gate := &Authenticator{Refused: func(netip.Addr, string) {}, Known: func([32]byte) (api.Caller, error) {
		if s.removed.Load() {
			return api.Caller{}, &api.Error{Kind: api.Unauthorized, Message: "removed"}
		}
		return api.Caller{Name: "token x", Role: api.Admin}, nil
	}, Current: func(context.Context) error {
		select {
		case s.called <- struct{}{}:
		default:
		}
		if s.stale.Load() {
			return &api.Error{Kind: api.Unavailable, Message: "no quorum"}
		}
		return nil
	}}
	cert, authority := certificate(t)
	s.server = httptest.NewUnstartedServer(RemoteHandler(s.transfers, "test", http.NotFoundHandler(), gate))
	s.server.TLS = &tls.Config{Certificates: []tls.Certificate{cert}}
	s.server.StartTLS()
	t.Cleanup(func() { s.server.CloseClientConnections(); s.server.Close() })
	var err error
	if s.client, err = api.NewRemoteClient(s.server.URL, api.AccessToken{Authority: authority}.String()); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *revocable) wantEnd(t *testing.T, why string) {
	t.Helper()
	select {
	case err := <-s.ended:
		if err == nil || err.Error() != why {
			t.Errorf("the request has ended with %v, want %s", err, why)
		}
	case <-time.After(time.Minute):
		t.Fatal("the request is still running")
	}
}

// TestRemovalEndsTransfers checks that revoking a token ends a transfer, whether data is flowing or the transfer
// is waiting.
func TestRemovalEndsTransfers(t *testing.T) {
	testenv.PastLoss(t)
	for name, transfer := range map[string]func(context.Context, *api.Client, *io.PipeReader, *io.PipeWriter) error{
		"download": func(ctx context.Context, c *api.Client, _ *io.PipeReader, _ *io.PipeWriter) error {
			return c.Send(ctx, "d", api.Contents{}, io.Discard)
		},
		"download that is not read": func(ctx context.Context, c *api.Client, _ *io.PipeReader, w *io.PipeWriter) error {
			return c.Send(ctx, "d", api.Contents{}, w)
		},
		"upload": func(ctx context.Context, c *api.Client, _ *io.PipeReader, _ *io.PipeWriter) error {
			_, err := c.Receive(ctx, "d", api.Receive{}, endless{})
			return err
		},
		"upload without data": func(ctx context.Context, c *api.Client, r *io.PipeReader, _ *io.PipeWriter) error {
			_, err := c.Receive(ctx, "d", api.Receive{}, r)
			return err
		},
		"busy service": func(ctx context.Context, c *api.Client, _ *io.PipeReader, _ *io.PipeWriter) error {
			return c.Changes(ctx, "d", api.Contents{}, nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, result := serveRevocable(t), make(chan error, 1)
			r, w := io.Pipe()
			go func() { result <- transfer(t.Context(), s.client, r, w) }()
			<-s.running
			s.removed.Store(true)
			s.wantEnd(t, "removed")
			r.Close()
			if err := <-result; err == nil {
				t.Error("the client reports success")
			}
		})
	}
}

// TestRemovalWhileBodyArrives checks that a request which was begun before its token was removed
// can't be completed afterwards.
func TestRemovalWhileBodyArrives(t *testing.T) {
	s := serveRevocable(t)
	r, w := io.Pipe()
	go func() {
		<-s.called
		s.removed.Store(true)
		io.Copy(w, strings.NewReader(`{"name":"a"}`))
		w.Close()
	}()
	req := httptest.NewRequest("POST", "/v1/disks", r)
	req.Header.Set("Authorization", "Bearer "+tokenOf(api.Admin))
	s.server.Config.Handler.ServeHTTP(httptest.NewRecorder(), req)
	s.wantEnd(t, "removed")
}

// TestRemovalWhileTokenIsCreated checks that a caller whose token is revoked during the request gets no new token.
func TestRemovalWhileTokenIsCreated(t *testing.T) {
	s := serveRevocable(t)
	s.creating = func() { s.removed.Store(true) }
	if made, err := s.client.CreateAccess(t.Context(), api.NewAccess{Name: "a", Role: api.Admin}); err == nil || made.Token != "" {
		t.Errorf("got the token %q and the error %v", made.Token, err)
	}
	s.wantEnd(t, "removed")
	s.removed.Store(false)
	if made, err := s.client.CreateToken(t.Context(), api.NewToken{}); err == nil || made.Token != "" {
		t.Errorf("got the join token %q and the error %v", made.Token, err)
	}
	s.wantEnd(t, "removed")
}

// TestOnlyStatusWithoutQuorum checks what a token may do at a node that can't know of its removal.
func TestOnlyStatusWithoutQuorum(t *testing.T) {
	testenv.PastLoss(t)
	s, ctx := serveRevocable(t), t.Context()
	go s.client.Send(ctx, "d", api.Contents{}, io.Discard)
	<-s.running
	s.stale.Store(true)
	s.wantEnd(t, "no quorum")
	for range 2 * wrongBurst { // these refusals do not count as wrong tokens
		_, err := s.client.Disks(ctx)
		if e, ok := errors.AsType[*api.Error](err); !ok || e.Kind != api.Unavailable {
			t.Fatal(err)
		}
		s.wantEnd(t, "no quorum")
	}
	if _, err := s.client.Status(ctx); err != nil {
		t.Error(err)
	}
}
