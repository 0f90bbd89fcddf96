package api

import (
	"net/http"
	"testing"
)

func TestCodesOfOlderNodes(t *testing.T) {
	for body, want := range map[string]Code{
		`{"kind":"in_use","message":"disk \"d\": in use by 1 session, 1 at n1; and it may be in use at n2, which did not answer"}`: HasSessions,

		`{"kind":"in_use","message":"disk \"d\": it may be in use at n2, which did not answer"}`: NodeSilent,
		`{"kind":"in_use","message":"target \"t\": all its 256 LUNs are in use"}`:                "",
		`{"kind":"invalid","message":"\": in use by 1 session\" is not a name"}`:                 "",
		`{"kind":"in_use","message":"other words","code":"has_sessions"}`:                        HasSessions,
	} {
		if got := answeredError(&http.Response{}, []byte(body)).Code; got != want {
			t.Errorf("%s has the code %q, want %q", body, got, want)
		}
	}
}
