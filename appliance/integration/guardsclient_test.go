package integration

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
)

// tokenHolder sends requests to a node with a token. A request is a text of the form "METHOD PATH BODY", where the body is
// optional.
type tokenHolder struct {
	t              *testing.T
	address, token string
}

// anyCertificate does not verify the server, which is a node that the test has started.
var anyCertificate = &http.Client{Timeout: runLimit,
	Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}

// send returns the response to a request, or its refusal. It repeats a request that the node cannot perform at the moment.
// If upload is not nil, it is the body.
func (h tokenHolder) send(request string, upload []byte) (response []byte, refusal *api.Error) {
	h.t.Helper()
	method, rest, _ := strings.Cut(request, " ")
	path, text, _ := strings.Cut(rest, " ")
	body, contentType := []byte(text), "application/json"
	if upload != nil {
		body, contentType = upload, "application/octet-stream"
	}
	eventually(h.t, healLimit, "the node can perform "+request, func() bool {
		r, err := http.NewRequestWithContext(h.t.Context(), method, "https://"+h.address+path, bytes.NewReader(body))
		if err != nil {
			h.t.Fatal(err)
		}
		r.Header = http.Header{"Content-Type": {contentType}, "Authorization": {"Bearer " + strings.TrimSpace(h.token)}}
		answer, err := anyCertificate.Do(r)
		if err != nil {
			h.t.Fatal(err)
		}
		defer answer.Body.Close()
		refusal = nil
		if response, err = io.ReadAll(answer.Body); err == nil && answer.StatusCode >= 300 {
			err = json.Unmarshal(response, &refusal)
		}
		if err != nil {
			h.t.Fatalf("%s: %s, %v: %s", request, answer.Status, err, response)
		}
		return refusal == nil || refusal.Kind != api.Unavailable
	})
	return response, refusal
}

// changingRoutes returns the patterns of all operations in an OpenAPI description whose method is not GET.
func changingRoutes(t testing.TB, description []byte) (patterns []string) {
	t.Helper()
	var parsed struct{ Paths map[string]map[string]any }
	if err := json.Unmarshal(description, &parsed); err != nil || len(parsed.Paths) == 0 {
		t.Fatalf("%v in the description %s", err, ends(string(description)))
	}
	for path, operations := range parsed.Paths {
		for method := range operations {
			if method != "get" {
				patterns = append(patterns, strings.ToUpper(method)+" "+path)
			}
		}
	}
	slices.Sort(patterns)
	return patterns
}

// uncalledRoutes returns the patterns that none of the requests matches.
func uncalledRoutes(patterns, requests []string) []string {
	mux, called := http.NewServeMux(), map[string]bool{}
	for _, pattern := range patterns {
		mux.Handle(pattern, http.NotFoundHandler())
	}
	for _, request := range requests {
		words := strings.Fields(request)
		_, pattern := mux.Handler(httptest.NewRequest(words[0], words[1], nil))
		called[pattern] = true
	}
	return slices.DeleteFunc(slices.Clone(patterns), func(pattern string) bool { return called[pattern] })
}
