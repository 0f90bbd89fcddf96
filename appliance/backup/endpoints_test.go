package backup

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"petal/appliance/backup/s3test"
)

// TestAmazonRegions uses endpoints that the S3 library lacks in its table, or would replace. All connections go to a local server.
func TestAmazonRegions(t *testing.T) {
	server := s3test.Start(t)
	for host, region := range map[string]string{
		"s3.eu-central-1.amazonaws.com":             "eu-central-1",
		"s3.ap-southeast-6.amazonaws.com":           "ap-southeast-6",
		"s3.dualstack.ap-southeast-6.amazonaws.com": "ap-southeast-6",
		"s3.xx-future-1.amazonaws.com":              "xx-future-1",
		"s3.cn-future-1.amazonaws.com.cn":           "cn-future-1",
		"s3.eusc-de-east-1.amazonaws.eu":            "eusc-de-east-1",
		"s3-eu-west-1.amazonaws.com":                "eu-west-1",
		"s3.amazonaws.com":                          "us-east-1",
	} {
		t.Run(host, func(t *testing.T) {
			server.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				if r.Host != host || !s3test.IsSigned(r, region) {
					t.Errorf("a request for %s has the wrong host or signature: %s", r.Host, r.Header.Get("Authorization"))
				}
				next.ServeHTTP(w, r)
			})
			c := configOf(server, s3test.Bucket, pathOf(t))
			c.Endpoint = "http://" + host
			s := open(t, c)
			s.backend.(*bucket).transport.DialContext = func(_ context.Context, network, address string) (net.Conn, error) {
				if address != host+":80" {
					t.Errorf("a connection goes to %s", address)
				}
				return net.Dial(network, strings.TrimPrefix(server.Endpoint, "http://"))
			}
			if err := s.Prepare(t.Context(), true); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestTenant checks a bucket of a tenant of Ceph RGW, whose listings have an element that S3 lacks.
func TestTenant(t *testing.T) {
	server := s3test.Start(t)
	var listings atomic.Int64
	start := regexp.MustCompile(`<List\w*VersionsResult[^>]*>`)
	server.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		answer := httptest.NewRecorder()
		next.ServeHTTP(answer, r)
		body := answer.Body.Bytes()
		if start.Match(body) {
			listings.Add(1)
			body = start.ReplaceAll(body, []byte("$0<Tenant>acme</Tenant>"))
		}
		s3test.Replay(w, answer, body)
	})
	r := newRig(t, server, configOf(server, s3test.Bucket, "site"))
	r.ok(r.Store.Prepare(t.Context(), true))
	r.Policy.Lock = true
	r.daily()
	r.daily()
	server.Vandalize(t)
	r.wantSequences(1, 2)
	r.restoreAll()
	if listings.Load() == 0 {
		t.Error("no listing has had a tenant")
	}
}

// TestAnswerThatIsNoListing checks that neither a page of a proxy nor a part of a listing passes for an empty store.
func TestAnswerThatIsNoListing(t *testing.T) {
	r := onS3(t)
	for _, answer := range []string{"<html><body>Log in</body></html>", "<ListVersionsResult><Tenant>acme</Tenant><IsTruncated>false</IsTruncated>"} {
		r.server.Intercept(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) { io.WriteString(w, answer) })
		if _, err := r.Store.List(t.Context(), Filter{}); err == nil {
			t.Errorf("%s is accepted", answer)
		}
	}
}

// TestListingOfTenant reads an answer of Ceph RGW 16.2.15, with a shorter key.
func TestListingOfTenant(t *testing.T) {
	const answer = `<?xml version="1.0" encoding="UTF-8"?><ListVersionsResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">` +
		`<EncodingType>url</EncodingType><Tenant>acme</Tenant><Name>backups</Name><Prefix>site/probes/</Prefix><MaxKeys>1000</MaxKeys>` +
		`<IsTruncated>false</IsTruncated><KeyMarker></KeyMarker><VersionIdMarker></VersionIdMarker><Version><Key>site%2Fprobes%2F0e5d</Key>` +
		`<VersionId>ekCNyOfLviPyAIYCilFfplcRZiOG05i</VersionId><IsLatest>true</IsLatest><LastModified>2027-01-08T19:32:29.326Z</LastModified>` +
		`<ETag>&quot;e388fb5d5916f18fdf8e57172dafe25a&quot;</ETag><Size>26</Size><StorageClass>STANDARD</StorageClass>` +
		`<Owner><ID>acme$tester</ID><DisplayName>tester</DisplayName></Owner><Type>Normal</Type></Version></ListVersionsResult>`
	server := s3test.Start(t)
	r := newRig(t, server, configOf(server, s3test.Bucket, "site"))
	server.Intercept(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) { io.WriteString(w, answer) })
	if got := r.files(probesTree); len(got) != 1 || got[0].key != "probes/0e5d" || got[0].id != "ekCNyOfLviPyAIYCilFfplcRZiOG05i" || got[0].size != 26 {
		t.Errorf("the listing has %+v", got)
	}
}
