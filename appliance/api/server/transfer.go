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
	u.body = &patientReader{callOf(ctx.Context()), r.Body, http.NewResponseController(w)}
	return nil
}

// patientReader reads a request for as long as the client keeps sending and its token is accepted.
type patientReader struct {
	call    *call
	r       io.Reader
	control *http.ResponseController
}

func (p *patientReader) Read(b []byte) (int, error) {
	p.control.SetReadDeadline(time.Now().Add(protocol.IdleTimeout))
	n, err := p.r.Read(b)
	p.control.SetWriteDeadline(time.Now().Add(protocol.IdleTimeout)) // for the answer
	if refused := p.call.checkToken(); refused != nil {
		return 0, refused
	}
	p.call.bytes.Add(int64(n))
	return n, err
}

// wholeAnswer keeps an answer until it can say how long that is. Who still sends the request then
// knows at once that it has all of the answer.
type wholeAnswer struct {
	http.ResponseWriter
	status int
	body   bytes.Buffer
}

func (a *wholeAnswer) WriteHeader(status int)      { a.status = status }
func (a *wholeAnswer) Write(b []byte) (int, error) { return a.body.Write(b) }
func (a *wholeAnswer) Unwrap() http.ResponseWriter { return a.ResponseWriter }

func (a *wholeAnswer) send() {
	a.Header().Set("Content-Length", strconv.Itoa(a.body.Len()))
	a.ResponseWriter.WriteHeader(a.status)
	a.ResponseWriter.Write(a.body.Bytes())
}

// boundBodies bounds what requests may send, but for uploads.
func boundBodies(next http.Handler) http.Handler {
	bounded := http.MaxBytesHandler(next, maxBody)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost || !strings.HasSuffix(r.URL.Path, protocol.ContentsPath) {
			bounded.ServeHTTP(w, r)
			return
		}
		control := http.NewResponseController(w)
		control.EnableFullDuplex()
		answer := &wholeAnswer{ResponseWriter: w, status: http.StatusOK}
		next.ServeHTTP(answer, r)
		control.SetWriteDeadline(time.Now().Add(protocol.Timeout))
		answer.send()
		// Who is still sending hears of a refusal only if the connection stays open until then.
		control.Flush()
		control.SetReadDeadline(time.Now().Add(protocol.Timeout))
		io.Copy(io.Discard, r.Body)
	})
}

// readsTrailers reports whether a client looks at trailers. The Client of releases up to 3 does so without a TE header.
func readsTrailers(r *http.Request) bool {
	return strings.Contains(r.Header.Get("TE"), "trailers") || strings.HasPrefix(r.UserAgent(), "Go-http-client/")
}

// patientWriter writes an answer for as long as the client keeps reading and its token is accepted.
type patientWriter struct {
	call        *call
	checkAt     int64 // the token is checked again when so many bytes are written
	w           http.ResponseWriter
	control     *http.ResponseController
	contentType string
	begun       bool
}

func (p *patientWriter) begin() {
	if !p.begun {
		p.begun = true
		p.w.Header().Set("Content-Type", p.contentType)
		p.w.Header().Set("Trailer", protocol.ErrorTrailer)
		p.w.WriteHeader(http.StatusOK)
	}
}

func (p *patientWriter) Write(b []byte) (int, error) {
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

// download returns the handler of an operation that responds with a stream of any length, which f writes.
// An error that occurs after the response has started is sent in a trailer. If the client would ignore
// the trailer, the response is aborted instead, so that a part cannot be mistaken for the whole.
func download[I any](contentType string, f func(context.Context, *I, io.Writer) error) handler {
	return register(func(ctx context.Context, in *I, _ *[]string) (*huma.StreamResponse, error) {
		return &huma.StreamResponse{Body: func(c huma.Context) {
			r, w := humago.Unwrap(c)
			out := &patientWriter{call: callOf(ctx), w: w, control: http.NewResponseController(w), contentType: contentType}
			switch failed := out.call.end(f(ctx, in, out)); {
			case failed == nil:
				out.begin()
			case !out.begun:
				answerError(w, failed)
			case !readsTrailers(r):
				panic(http.ErrAbortHandler)
			default:
				text, _ := json.Marshal(failed)
				w.Header().Set(protocol.ErrorTrailer, strconv.QuoteToASCII(string(text)))
			}
		}}, nil
	})
}
