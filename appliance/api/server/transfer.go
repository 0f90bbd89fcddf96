package server

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"petal/appliance/api/internal/protocol"
)

// upload is the body of a request that may be of any length.
type upload struct {
	body io.Reader
}

// Resolve is called by huma.
func (u *upload) Resolve(ctx huma.Context) []error {
	r, w := humago.Unwrap(ctx)
	u.body = &uploadReader{callOf(ctx.Context()), r.Body, http.NewResponseController(w)}
	return nil
}

// uploadReader reads a request body for as long as the client keeps sending and its token is accepted.
type uploadReader struct {
	call    *call
	r       io.Reader
	control *http.ResponseController
}

func (p *uploadReader) Read(b []byte) (int, error) {
	p.control.SetReadDeadline(time.Now().Add(protocol.IdleTimeout))
	n, err := p.r.Read(b)
	p.control.SetWriteDeadline(time.Now().Add(protocol.IdleTimeout)) // for the response
	if refused := p.call.checkToken(); refused != nil {
		return 0, refused
	}
	p.call.bytes.Add(int64(n))
	return n, err
}

// bufferedResponse holds a response back until its length is known. With a Content-Length, a client that is still
// uploading can tell that it has received the whole response.
type bufferedResponse struct {
	http.ResponseWriter
	status int
	body   bytes.Buffer
}

func (a *bufferedResponse) WriteHeader(status int)      { a.status = status }
func (a *bufferedResponse) Write(b []byte) (int, error) { return a.body.Write(b) }
func (a *bufferedResponse) Unwrap() http.ResponseWriter { return a.ResponseWriter }

func (a *bufferedResponse) send() {
	a.Header().Set("Content-Length", strconv.Itoa(a.body.Len()))
	a.ResponseWriter.WriteHeader(a.status)
	a.ResponseWriter.Write(a.body.Bytes())
}

// boundBodies limits the size of request bodies, except for uploads.
func boundBodies(next http.Handler) http.Handler {
	bounded := http.MaxBytesHandler(next, maxBody)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost || !strings.HasSuffix(r.URL.Path, protocol.ContentsPath) {
			bounded.ServeHTTP(w, r)
			return
		}
		control := http.NewResponseController(w)
		control.EnableFullDuplex()
		answer := &bufferedResponse{ResponseWriter: w, status: http.StatusOK}
		next.ServeHTTP(answer, r)
		control.SetWriteDeadline(time.Now().Add(protocol.Timeout))
		answer.send()
		// A client that is still uploading sees the response only if the connection stays open.
		control.Flush()
		control.SetReadDeadline(time.Now().Add(protocol.Timeout))
		io.Copy(io.Discard, r.Body)
	})
}

// readsTrailers reports whether a client reads trailers. A client normally announces this in the TE header.
// The Go client of petal 0.2 reads trailers without sending that header, so it is recognized by its
// User-Agent.
func readsTrailers(r *http.Request) bool {
	return strings.Contains(r.Header.Get("TE"), "trailers") || strings.HasPrefix(r.UserAgent(), "Go-http-client/")
}

// downloadWriter writes a response for as long as the client keeps reading and its token is accepted.
type downloadWriter struct {
	call        *call
	checkAt     int64 // byte count at which the token is checked again
	w           http.ResponseWriter
	control     *http.ResponseController
	contentType string
	begun       bool
}

func (p *downloadWriter) begin() {
	if !p.begun {
		p.begun = true
		p.w.Header().Set("Content-Type", p.contentType)
		p.w.Header().Set("Trailer", protocol.ErrorTrailer)
		p.w.WriteHeader(http.StatusOK)
	}
}

func (p *downloadWriter) Write(b []byte) (int, error) {
	const checkEvery = 64 << 10
	if written := p.call.bytes.Load(); written >= p.checkAt {
		if err := p.call.checkToken(); err != nil {
			return 0, err
		}
		p.checkAt = written + checkEvery
	}
	p.begin()
	p.control.SetWriteDeadline(time.Now().Add(protocol.IdleTimeout))
	n, err := p.w.Write(b)
	p.call.bytes.Add(int64(n))
	return n, err
}

// download returns the handler of an operation that responds with a stream of any length. f writes the
// stream. An error that occurs after the response has started is sent in a trailer. If the client would
// ignore the trailer, the response is aborted instead, so that the client cannot mistake a partial stream for
// a complete one.
func download[I any](contentType string, f func(context.Context, *I, io.Writer) error) handler {
	return register(func(ctx context.Context, in *I, _ *[]string) (*huma.StreamResponse, error) {
		return &huma.StreamResponse{Body: func(c huma.Context) {
			r, w := humago.Unwrap(c)
			out := &downloadWriter{call: callOf(ctx), w: w, control: http.NewResponseController(w), contentType: contentType}
			switch failed := out.call.end(f(ctx, in, out)); {
			case failed == nil:
				out.begin()
			case !out.begun:
				writeError(w, failed)
			case !readsTrailers(r):
				panic(http.ErrAbortHandler)
			default:
				text, _ := json.Marshal(failed)
				w.Header().Set(protocol.ErrorTrailer, strconv.QuoteToASCII(string(text)))
			}
		}}, nil
	})
}
