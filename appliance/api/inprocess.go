package api

import (
	"bytes"
	"context"
	"io"
	"net/http"

	"petal/appliance/api/internal/protocol"
)

// NewHandlerClient returns a client that calls the API's network handler directly, within this process. The
// handler treats each request as if it had arrived over the network, with the given token and from the given
// address. Roles, limits and the audit log apply as usual, and the log attributes the requests to the
// dashboard. Responses are buffered in memory, so the client is not suitable for the contents of disks.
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
	w := &bufferedResponse{header: http.Header{}, status: http.StatusOK}
	t.handler.ServeHTTP(w, r)
	return &http.Response{StatusCode: w.status, Status: http.StatusText(w.status), Header: w.header, Body: io.NopCloser(&w.Buffer), Request: r}, nil
}

type bufferedResponse struct {
	bytes.Buffer
	header http.Header
	status int
}

func (w *bufferedResponse) Header() http.Header    { return w.header }
func (w *bufferedResponse) WriteHeader(status int) { w.status = status }

// Call sends a request that the caller has derived from the description of the API. The path includes the query. body
// is sent as JSON, and the response is decoded into answer; either may be nil. Prefer the methods of Client.
func Call(ctx context.Context, c *Client, method, path string, body, answer any) error {
	return c.call(ctx, method, path, body, answer)
}
