package server

import (
	"context"
	"io"
	"net"
	"net/http"
	"testing"

	"petal/appliance/api"
	"petal/appliance/api/internal/protocol"
	"petal/tools/testenv"
)

// TestFailedDownloadIsNoticed checks that a client that ignores trailers, such as curl, cannot take a part of an answer for all of it.
func TestFailedDownloadIsNoticed(t *testing.T) {
	testenv.PastLoss(t)
	socket := serve(t, &ranges{n: 5000, err: &api.Error{Kind: api.Unavailable, Message: "a node has failed"}})
	client := http.Client{Transport: &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("unix", socket)
	}}}
	defer client.CloseIdleConnections()
	for _, path := range []string{"/changes", "/contents"} {
		for _, x := range []struct {
			agent, te string
			trailer   bool
		}{{"curl/8", "", false}, {"curl/8", "trailers", true}, {"Go-http-client/1.1", "", true}} {
			req, _ := http.NewRequestWithContext(t.Context(), "GET", "http://petal/v1/disks/d"+path, nil)
			req.Header.Set("User-Agent", x.agent)
			req.Header.Set("TE", x.te)
			resp, err := client.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			_, err = io.Copy(io.Discard, resp.Body)
			resp.Body.Close()
			if got := resp.Trailer.Get(protocol.ErrorTrailer); (err == nil) != x.trailer || (got != "") != x.trailer {
				t.Errorf("%s, %+v: error %v, trailer %q", path, x, err, got)
			}
		}
	}
}
