package backup

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/minio/minio-go/v7/pkg/s3utils"

	"petal/appliance/api"
)

// Config describes how to reach a store.
type Config struct {
	URL      string // s3://BUCKET/PATH, /DIRECTORY or file:///DIRECTORY
	Endpoint string // https://HOST[:PORT] or http://HOST[:PORT]; the only host that is contacted
	Region   string // default: derived from Endpoint, or else us-east-1
	CA       []byte // PEM certificates that replace the system's authorities
	Credentials
	Limit uint64 // bytes per second for all transfers of this process together; 0 means no limit
}

// minLimit is the lowest bandwidth limit, in bytes per second. At a lower one, servers would close the connections as idle.
const minLimit = 64 << 10

var (
	validBucket = regexp.MustCompile(`^s3://([a-z0-9][a-z0-9.-]{1,61}[a-z0-9])((?:/[A-Za-z0-9_=-][A-Za-z0-9._=-]*)*)/?$`)
	validRegion = regexp.MustCompile(`^[A-Za-z0-9_-]{0,64}$`)
)

func refuse(kind api.Kind, hint, format string, args ...any) error {
	return &api.Error{Kind: kind, Message: fmt.Sprintf(format, args...), Advice: hint}
}

// IsDirectory reports whether the store is a directory.
func (c Config) IsDirectory() bool { return filepath.IsAbs(c.directory()) }

func (c Config) directory() string { return strings.TrimPrefix(c.URL, "file://") }

// Check checks the syntax of the settings. It does no I/O.
func (c Config) Check() error {
	const maxURL = 512 // S3 limits a key to 1024 bytes
	switch {
	case len(c.URL) > maxURL:
		return refuse(api.Invalid, "use a shorter path", "the URL of the store is too long (%d bytes; the limit is %d)", len(c.URL), maxURL)
	case c.Limit != 0 && c.Limit < minLimit:
		return refuse(api.Invalid, "give at least 64KiB, such as --limit 50MiB", "the bandwidth limit of %d bytes per second is too low", c.Limit)
	case c.IsDirectory() && (c.Endpoint != "" || c.Region != "" || len(c.CA) > 0 || c.Credentials != Credentials{}):
		return refuse(api.Invalid, "leave out --endpoint, --region, --ca-file and --key-file", "the store %q is a directory, but has settings for S3", c.URL)
	case c.IsDirectory():
		return nil
	case !validBucket.MatchString(c.URL):
		return refuse(api.Invalid, "write s3://BUCKET/PATH with letters, digits, '.', '_' and '-', or the absolute path of a directory",
			"%q is not the URL of a backup store", c.URL)
	case !validRegion.MatchString(c.Region):
		return refuse(api.Invalid, "write a name such as eu-central-1", "%q is not the name of a region", c.Region)
	case !validCredential.MatchString(c.AccessKey) || !validCredential.MatchString(c.SecretKey):
		return refuse(api.Invalid, "give --key-file, a file that contains ACCESS-KEY:SECRET-KEY", "the credentials for %s are missing or invalid", c.URL)
	}
	endpoint, err := c.endpoint()
	if err == nil && len(c.CA) > 0 && (endpoint.Scheme != "https" || !x509.NewCertPool().AppendCertsFromPEM(c.CA)) {
		return refuse(api.Invalid, "give a certificate in PEM or DER, and an endpoint that begins with https://", "the certificate authority cannot be used")
	}
	return err
}

func (c Config) endpoint() (*url.URL, error) {
	u, err := url.Parse(strings.TrimSuffix(c.Endpoint, "/"))
	if err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Hostname() == "" || *u != (url.URL{Scheme: u.Scheme, Host: u.Host}) {
		// The message omits the endpoint, which might contain a password.
		return nil, refuse(api.Invalid, "give --endpoint https://HOST[:PORT] without a path, such as https://s3.eu-central-1.amazonaws.com",
			"the endpoint for %s is missing or invalid", c.URL)
	}
	return u, nil
}

// regionInHost matches the endpoints of Backblaze B2, Wasabi and Amazon's European Sovereign Cloud, which contain the region
// that a request must be signed for. The S3 library knows the other endpoints of Amazon.
var regionInHost = regexp.MustCompile(`(?i)^s3\.(?:dualstack\.)?([a-z0-9-]+)\.(?:backblazeb2\.com|wasabisys\.com|amazonaws\.eu)$`)

func (c Config) region(endpoint *url.URL) string {
	if m := regionInHost.FindStringSubmatch(endpoint.Hostname()); m != nil && c.Region == "" {
		return strings.ToLower(m[1])
	}
	return cmp.Or(c.Region, s3utils.GetRegionFromURL(*endpoint), "us-east-1")
}
