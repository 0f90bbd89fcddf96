package backup

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"io"
	"iter"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"
	"github.com/minio/minio-go/v7/pkg/signer"

	"petal/appliance/api"
)

const (
	stallTimeout = 2 * time.Minute  // a request fails if it makes no progress for this long
	maxSkew      = 15 * time.Minute // between the clocks of this machine and the store; S3 has the same limit for signatures
	maxResponse  = 2 * maxObject    // bytes
)

// bucket is a backend in S3.
type bucket struct {
	url, name, prefix string
	client            minio.Core
	transport         *transport
	unversioned       atomic.Bool // the service cannot list versions
}

// md5Until holds, for the address of a bucket, the time.Time until which uploads carry their MD5. A bucket with a default retention
// demands that, but other buckets need not pay for a second hash. The entry outlives a Store, because it costs a failed upload.
var md5Until sync.Map

func openBucket(c Config) (*bucket, error) {
	endpoint, err := c.endpoint()
	if err != nil {
		return nil, err
	}
	parts := validBucket.FindStringSubmatch(c.URL)
	b := &bucket{url: c.URL, name: parts[1], prefix: strings.TrimPrefix(parts[2]+"/", "/"), transport: newTransport(endpoint, c.CA)}
	b.client.Client, err = minio.New(endpoint.Host, &minio.Options{
		Creds:  credentials.NewStaticV4(c.AccessKey, c.SecretKey, ""),
		Secure: endpoint.Scheme == "https", Transport: b.transport,
		Region:       c.region(endpoint),
		BucketLookup: minio.BucketLookupPath, // the alternative puts the bucket into the host name
		MaxRetries:   1,                      // Store.retry repeats requests
	})
	if err != nil {
		return nil, refuse(api.Invalid, "check --endpoint", "the endpoint of %s cannot be used: %v", c.URL, err)
	}
	if s3utils.IsAmazonEndpoint(*endpoint) {
		b.transport.sign = func(r http.Request) *http.Request {
			return signer.SignV4(r, c.AccessKey, c.SecretKey, "", c.region(endpoint))
		}
	}
	return b, nil
}

func (b *bucket) close() { b.transport.CloseIdleConnections() }

func (b *bucket) put(ctx context.Context, f file, body io.Reader) error {
	options := minio.PutObjectOptions{DisableContentSha256: true} // the hash is already known
	if !f.lockedUntil.IsZero() {
		if err := b.checkClock(); err != nil {
			return err
		}
		options.Mode, options.RetainUntilDate = minio.Compliance, f.lockedUntil.UTC()
	}
	// A lock requires a checksum. Content-MD5 is the only one that all services know.
	address, sum := b.transport.endpoint.Host+b.url, ""
	if until, ok := md5Until.Load(address); options.Mode != "" || ok && time.Now().Before(until.(time.Time)) {
		sum = base64.StdEncoding.EncodeToString(f.md5())
	}
	_, err := b.client.PutObject(ctx, b.name, b.prefix+f.key, body, f.size, sum, f.sha256, options)
	switch r := responseOf(err); {
	case err == nil:
		return nil
	case options.Mode != "" && (r.Code == "InvalidRequest" || r.Code == "InvalidBucketState" || r.StatusCode == http.StatusNotImplemented):
		return refuse(api.Invalid, hintLocks, "%s refuses to lock a file: %s", b.url, textOf(err))
	case sum == "" && ctx.Err() == nil && (r.StatusCode == 0 || r.StatusCode == http.StatusBadRequest): // a refusal may also close the connection
		if md5Until.Store(address, time.Now().Add(day)); r.StatusCode != 0 {
			return refuse(api.Unavailable, "try again", "backup store %s: writing has failed: %s", b.url, textOf(err))
		}
	}
	return b.explain("writing", err)
}

// checkClock must precede each request that sets a lock. Nobody can shorten a lock, so a clock that is years ahead
// would be an expensive mistake.
func (b *bucket) checkClock() error {
	if skew := time.Duration(b.transport.skew.Load()).Abs(); skew > maxSkew {
		return refuse(api.Invalid, hintClock, "backups cannot be locked, because the clocks of this machine and %s differ by %v",
			b.url, skew.Round(time.Minute))
	}
	return nil
}

func (b *bucket) lock(ctx context.Context, v version, until time.Time) error {
	if err := b.checkClock(); err != nil {
		return err
	}
	options := minio.PutObjectRetentionOptions{Mode: new(minio.Compliance), RetainUntilDate: new(until.UTC()), VersionID: v.id}
	err := b.client.PutObjectRetention(ctx, b.name, b.prefix+v.key, options)
	if err == nil || isGone(err) {
		return nil
	}
	if responseOf(err).StatusCode/100 == 4 { // the version may already have a longer lock
		if mode, has, failed := b.lockOf(ctx, v); failed != nil || mode == minio.Compliance && !has.Before(until) {
			return failed
		}
	}
	return b.explain("extending a lock", err)
}

// lockOf returns the lock of a version, or zero values if the store does not show one. It fails only if another attempt may succeed.
func (b *bucket) lockOf(ctx context.Context, v version) (minio.RetentionMode, time.Time, error) {
	mode, until, err := b.client.GetObjectRetention(ctx, b.name, b.prefix+v.key, v.id)
	if err == nil && mode != nil && until != nil {
		return *mode, *until, nil
	}
	if err = b.explain("reading a lock", err); !isTransient(err) {
		err = nil
	}
	return "", time.Time{}, err
}

func (b *bucket) get(ctx context.Context, v version) (io.ReadCloser, error) {
	body, _, _, err := b.client.GetObject(ctx, b.name, b.prefix+v.key, minio.GetObjectOptions{VersionID: v.id})
	if isGone(err) {
		return nil, errGone
	}
	if responseOf(err).Code == "InvalidObjectState" {
		return nil, inArchive("the files below "+path.Dir(v.key)+"/", "backup store %s: the file %s is in an archive", b.url, v.key)
	}
	return body, b.explain("reading", err)
}

func (b *bucket) list(ctx context.Context, prefix string) iter.Seq2[version, error] {
	return func(yield func(version, error) bool) {
		options := minio.ListObjectsOptions{Prefix: b.prefix + prefix, Recursive: true, WithVersions: !b.unversioned.Load()}
		for again := true; again; options.WithVersions = false {
			again = false
			for o := range b.client.ListObjectsIter(ctx, b.name, options) {
				if options.WithVersions && responseOf(o.Err).StatusCode == http.StatusNotImplemented {
					b.unversioned.Store(true)
					again = true
					break
				}
				if o.Err != nil {
					yield(version{}, b.explain("listing", o.Err))
					return
				}
				v := version{key: strings.TrimPrefix(o.Key, b.prefix), id: o.VersionID, size: o.Size, stored: o.LastModified}
				if o.IsDeleteMarker {
					v.size = -1
				}
				if strings.HasPrefix(o.Key, options.Prefix) && !yield(v, nil) {
					return
				}
			}
		}
	}
}

func (b *bucket) remove(ctx context.Context, v version) error {
	err := b.client.RemoveObject(ctx, b.name, b.prefix+v.key, minio.RemoveObjectOptions{VersionID: v.id})
	if err == nil || isGone(err) {
		return nil
	}
	// Most services report a lock with the code for a missing permission.
	if r := responseOf(err); r.Code == lockedByRule || lockMessage.MatchString(r.Message) {
		return errLocked
	} else if r.StatusCode/100 == 4 {
		if _, until, failed := b.lockOf(ctx, v); failed != nil || time.Until(until) > -maxSkew {
			return cmp.Or(failed, errLocked)
		}
	}
	return b.explain("deleting", err)
}

// lockedByRule is the error of Cloudflare for a file that a rule of its bucket protects.
const lockedByRule = "ObjectLockedByBucketPolicy"

// lockMessage matches what Amazon S3, Ceph and MinIO say about a locked version. That includes one with a legal hold, which has no date.
var lockMessage = regexp.MustCompile(`(?i)by object lock|WORM protected`)

func responseOf(err error) minio.ErrorResponse {
	response, _ := errors.AsType[minio.ErrorResponse](err)
	return response
}

// isGone reports whether S3 says that a version does not exist. The library gives the same code to the status 404 of a proxy
// that has lost its server, but that answer has no XML.
func isGone(err error) bool {
	r := responseOf(err)
	return (r.Code == "NoSuchKey" || r.Code == "NoSuchVersion") && r.XMLName.Local != ""
}

// textOf returns the text of an error, which a server may have supplied, as one short line.
func textOf(err error) string {
	if failed, ok := errors.AsType[*url.Error](err); ok {
		err = failed.Err
	}
	text := err.Error()
	return api.OneLine(strings.ToValidUTF8(text[:min(len(text), 300)], ""))
}

const hintClock = "set the clocks of this machine and of the store correctly"

// explain gives the error of a request its kind and a hint.
func (b *bucket) explain(action string, err error) error {
	if err == nil {
		return nil
	}
	if refused, ok := errors.AsType[*api.Error](err); ok {
		return refused
	}
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	kind, hint := api.Invalid, "check the URL, --endpoint and --region"
	switch r := responseOf(err); {
	case untrusted:
		hint = "if a private authority has issued the certificate, give its certificate with --ca-file"
	case r.StatusCode == 0:
		kind, hint = api.Unreachable, "check --endpoint, the store and the network"
	case r.Code == "RequestTimeTooSkewed":
		hint = hintClock
	case r.StatusCode == http.StatusInsufficientStorage || strings.HasSuffix(r.Code, "QuotaExceeded") || strings.Contains(r.Message, "storage cap exceeded"):
		kind, hint = api.NoSpace, "free some space in the store, or raise the quota of the bucket"
	case strings.Contains(r.Message, "cap exceeded"):
		hint = "raise the account's cap for downloads and requests"
	case r.StatusCode == http.StatusNotImplemented:
		hint = "the service lacks a function of S3 that petal needs"
	case (r.Code == "AuthorizationHeaderMalformed" || r.StatusCode == http.StatusMovedPermanently) && r.Region != "" && validRegion.MatchString(r.Region):
		hint = "the bucket is in the region " + r.Region + "; give that as --region, and its address as --endpoint"
	case r.StatusCode >= 500 || r.StatusCode == http.StatusTooManyRequests || transientCodes[r.Code]:
		kind, hint = api.Unavailable, "check the store, and try again"
	case r.StatusCode == http.StatusForbidden || r.StatusCode == http.StatusUnauthorized:
		kind, hint = api.Forbidden, "check the credentials, and that they may list, read, write, lock and delete object versions in the bucket"
	case r.StatusCode == http.StatusNotFound:
		kind, hint = api.NotFound, "create the bucket, or check the URL and --endpoint"
	}
	return refuse(kind, hint, "backup store %s: %s has failed: %s", b.url, action, textOf(err))
}

// transientCodes are the errors of S3 for a request that was delayed, damaged in transit, or over a rate limit.
var transientCodes = map[string]bool{"RequestTimeout": true, "IncompleteBody": true, "BadDigest": true, "XAmzContentSHA256Mismatch": true,
	"ClientDisconnect": true, "ConnectionClosed": true, "RequestRateLimitExceeded": true}
