package api

import (
	"bytes"
	"context"
	"io"
	"net/http"

	"petal/appliance/api/internal/protocol"
)

// NewHandlerClient returns a client that calls a RemoteHandler in this process, as the holder of
// a token at the address from would over the network. So roles, checks and the log of changes are
// the same; the audit says that the requests came through the dashboard. Answers are held in memory:
// it is not for the contents of disks.
func NewHandlerClient(remote http.Handler, token, from string) *Client {
	return &Client{timeout: protocol.Timeout, token: token, http: http.Client{Transport: handlerTransport{remote, from}}}
}

type handlerTransport struct {
	handler http.Handler
	from    string
}

func (t handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(context.WithValue(r.Context(), protocol.DashboardKey{}, true))
	r.RemoteAddr = t.from
	if r.Body == nil {
		r.Body = http.NoBody
	}
	defer r.Body.Close()
	w := &heldAnswer{header: http.Header{}, status: http.StatusOK}
	t.handler.ServeHTTP(w, r)
	return &http.Response{StatusCode: w.status, Status: http.StatusText(w.status), Header: w.header, Body: io.NopCloser(&w.Buffer), Request: r}, nil
}

// heldAnswer is an http.ResponseWriter that keeps what is written.
type heldAnswer struct {
	bytes.Buffer
	header http.Header
	status int
}

func (w *heldAnswer) Header() http.Header    { return w.header }
func (w *heldAnswer) WriteHeader(status int) { w.status = status }
