package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"petal/appliance/api"
)

// transport sends requests to one host. It uses no proxy, and never contacts another host that the S3 library or a redirect selects.
type transport struct {
	http.Transport
	endpoint *url.URL
	skew     atomic.Int64 // the time.Duration by which the store's clock was ahead in the last response

	// sign is set for an endpoint of Amazon. The library replaces such a host by one from its table of regions, and takes that of
	// us-east-1 for a region that it does not know. The transport then restores the host, which needs a new signature.
	sign func(http.Request) *http.Request
}

func newTransport(endpoint *url.URL, ca []byte) *transport {
	t := &transport{endpoint: endpoint, Transport: http.Transport{
		MaxIdleConnsPerHost: 2 * parallel, IdleConnTimeout: 30 * time.Second, DisableCompression: true,
		TLSClientConfig: &tls.Config{MinVersion: tls.VersionTLS12},
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := (&net.Dialer{Timeout: 10 * time.Second}).DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return &watchedConn{Conn: conn}, nil
		},
	}}
	if len(ca) > 0 {
		t.TLSClientConfig.RootCAs = x509.NewCertPool()
		t.TLSClientConfig.RootCAs.AppendCertsFromPEM(ca)
	}
	return t
}

func addressOf(u *url.URL) string {
	port := map[string]string{"http": "80", "https": "443"}[u.Scheme]
	return u.Scheme + "://" + net.JoinHostPort(strings.ToLower(u.Hostname()), cmp.Or(u.Port(), port))
}

func (t *transport) RoundTrip(r *http.Request) (*http.Response, error) {
	if addressOf(r.URL) != addressOf(t.endpoint) && t.sign != nil {
		r = r.Clone(r.Context())
		r.URL.Host, r.Host = t.endpoint.Host, t.endpoint.Host
		r = t.sign(*r)
	}
	if addressOf(r.URL) != addressOf(t.endpoint) {
		return nil, refuse(api.Invalid, "if the bucket is there, give that address as --endpoint",
			"a request would go to %s://%s, but the endpoint is %s", r.URL.Scheme, r.URL.Host, t.endpoint)
	}
	response, err := t.Transport.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	if date, err := http.ParseTime(response.Header.Get("Date")); err == nil {
		t.skew.Store(int64(time.Until(date)))
	}
	response.Body = http.MaxBytesReader(nil, response.Body, maxResponse)
	if response.StatusCode == http.StatusOK && r.URL.Query().Has("versions") {
		if err := trimListing(response); err != nil {
			return nil, err
		}
	}
	return response, nil
}

// listingElements are the children of a listing of versions that are needed.
var listingElements = []string{"IsTruncated", "NextKeyMarker", "NextVersionIdMarker", "EncodingType", "Version", "DeleteMarker"}

// trimListing removes all other children from a listing of versions, because the S3 library rejects those that it does not
// know, such as the Tenant of Ceph.
func trimListing(response *http.Response) error {
	defer response.Body.Close()
	var listing struct {
		Children []struct {
			XMLName xml.Name
			Content []byte `xml:",innerxml"`
		} `xml:",any"`
	}
	if err := xml.NewDecoder(response.Body).Decode(&listing); err != nil {
		return fmt.Errorf("the answer is not a whole listing: %w", err)
	}
	out, isListing := bytes.NewBufferString("<ListVersionsResult>"), false
	for _, child := range listing.Children {
		if name := child.XMLName.Local; slices.Contains(listingElements, name) {
			fmt.Fprintf(out, "<%s>%s</%[1]s>", name, child.Content)
			isListing = true
		}
	}
	if !isListing { // any page of a proxy would otherwise pass for an empty bucket
		return errors.New("the answer is not a listing")
	}
	out.WriteString("</ListVersionsResult>")
	response.Body, response.ContentLength = io.NopCloser(out), int64(out.Len())
	return nil
}
