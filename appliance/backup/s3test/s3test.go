// Package s3test starts S3 servers on the loopback interface for tests. Shipped code does not import it.
package s3test

import (
	"bytes"
	"encoding/pem"
	"encoding/xml"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// The buckets and the account that every server has.
const (
	Bucket      = "backups" // has versions and object locks
	PlainBucket = "plain"   // has neither
	AccessKey   = "tester"
	SecretKey   = "secret-of-the-tester"
)

// Server is an S3 server. It stops at the end of the test.
type Server struct {
	Endpoint string
	Client   *minio.Client // bypasses Intercept

	handler   http.Handler
	intercept atomic.Pointer[Interceptor]
}

// Interceptor handles a request in place of the server, which it can call as next.
type Interceptor func(w http.ResponseWriter, r *http.Request, next http.Handler)

// Start starts a server in this process, which keeps its data in memory. It checks the access key, but no signatures.
func Start(t testing.TB) *Server {
	fake := gofakes3.New(s3mem.New(), gofakes3.WithIntegrityCheck(false))
	return serve(t, &locks{next: fake.Server(), until: map[string]time.Time{}}, func(s *Server) error {
		if err := s.makeBuckets(t); err != nil {
			return err
		}
		return s.Client.EnableVersioning(t.Context(), Bucket)
	})
}

func serve(t testing.TB, handler http.Handler, prepare func(*Server) error) *Server {
	s := &Server{handler: handler}
	direct, front := httptest.NewServer(handler), httptest.NewServer(s)
	t.Cleanup(direct.Close)
	t.Cleanup(front.Close)
	s.Endpoint = front.URL
	var err error
	s.Client, err = minio.New(direct.Listener.Addr().String(), &minio.Options{Creds: credentials.NewStaticV4(AccessKey, SecretKey, ""),
		Region: "us-east-1", Transport: direct.Client().Transport, MaxRetries: 4}) // S3 asks clients to repeat a request after status 500
	if err == nil {
		err = prepare(s)
	}
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *Server) makeBuckets(t testing.TB) error {
	if err := s.Client.MakeBucket(t.Context(), Bucket, minio.MakeBucketOptions{ObjectLocking: true}); err != nil {
		return err
	}
	return s.Client.MakeBucket(t.Context(), PlainBucket, minio.MakeBucketOptions{})
}

// StartTLS makes the server also listen for HTTPS. It returns that endpoint, and its certificate in PEM format.
func (s *Server) StartTLS(t testing.TB) (endpoint string, ca []byte) {
	front := httptest.NewUnstartedServer(s)
	front.Config.ErrorLog = log.New(io.Discard, "", 0) // tests provoke failed handshakes
	front.StartTLS()
	t.Cleanup(front.Close)
	return front.URL, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: front.Certificate().Raw})
}

// Intercept passes all further requests to f, or directly to the server if f is nil.
func (s *Server) Intercept(f Interceptor) { s.intercept.Store(&f) }

// ServeHTTP serves a request that arrives at Endpoint.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if f := s.intercept.Load(); f != nil && *f != nil {
		(*f)(w, r, s.handler)
	} else {
		s.handler.ServeHTTP(w, r)
	}
}

// Versions lists all versions and delete markers in Bucket whose keys begin with prefix.
func (s *Server) Versions(t testing.TB, prefix string) []minio.ObjectInfo {
	all := slices.Collect(s.Client.ListObjectsIter(t.Context(), Bucket, minio.ListObjectsOptions{Prefix: prefix, Recursive: true, WithVersions: true}))
	if n := len(all); n > 0 && all[n-1].Err != nil {
		t.Fatal(all[n-1].Err)
	}
	return all
}

// LockedUntil returns the time at which the first lock ends among the versions whose keys begin with prefix. It ignores
// delete markers. The result is zero if a version has no lock, or if there is none.
func (s *Server) LockedUntil(t testing.TB, prefix string) (first time.Time) {
	for _, v := range s.Versions(t, prefix) {
		if v.IsDeleteMarker {
			continue
		}
		_, until, err := s.Client.GetObjectRetention(t.Context(), Bucket, v.Key, v.VersionID)
		if err != nil || until == nil {
			return time.Time{}
		}
		if first.IsZero() || until.Before(first) {
			first = *until
		}
	}
	return first
}

// Put adds a version to Bucket.
func (s *Server) Put(t testing.TB, key string, data []byte) {
	_, err := s.Client.PutObject(t.Context(), Bucket, key, bytes.NewReader(data), int64(len(data)), minio.PutObjectOptions{DisableContentSha256: true})
	if err != nil {
		t.Fatal(err)
	}
}

// Vandalize makes every change to Bucket that the credentials allow. It tries to shorten the lock of each version and
// to delete it. It then adds a version of the same size with other contents, and a delete marker.
func (s *Server) Vandalize(t testing.TB) {
	ctx, mode, soon := t.Context(), minio.Governance, time.Now().Add(2*time.Second)
	for _, v := range s.Versions(t, "") {
		// These two requests fail for a locked version.
		s.Client.PutObjectRetention(ctx, Bucket, v.Key,
			minio.PutObjectRetentionOptions{GovernanceBypass: true, Mode: &mode, RetainUntilDate: &soon, VersionID: v.VersionID})
		s.Client.RemoveObject(ctx, Bucket, v.Key, minio.RemoveObjectOptions{VersionID: v.VersionID, GovernanceBypass: true})
		s.Put(t, v.Key, make([]byte, v.Size))
		if err := s.Client.RemoveObject(ctx, Bucket, v.Key, minio.RemoveObjectOptions{}); err != nil {
			t.Fatal(err)
		}
	}
}

// Refuse answers a request with an error of S3.
func Refuse(w http.ResponseWriter, status int, code string) { Error{status, code, code}.Send(w) }

// locks adds object locks in compliance mode to a server that has versions.
type locks struct {
	next  http.Handler
	mu    sync.Mutex
	until map[string]time.Time // by version ID
}

func (l *locks) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body) // before the mutex is taken, because the client may be slow
	r.Body = io.NopCloser(bytes.NewReader(body))
	l.mu.Lock()
	result := httptest.NewRecorder()
	if err != nil {
		Refuse(result, http.StatusBadRequest, "IncompleteBody")
	} else {
		l.serve(result, r)
	}
	l.mu.Unlock()
	Replay(w, result, result.Body.Bytes())
}

func (l *locks) serve(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	until := l.until[query.Get("versionId")]
	requested, _ := time.Parse(time.RFC3339, r.Header.Get(lockDate))
	hasChecksum := r.Header.Get("Content-Md5") != "" || r.Header.Get("X-Amz-Checksum-Sha256") != ""
	switch {
	case !strings.Contains(r.Header.Get("Authorization"), "Credential="+AccessKey+"/"):
		Refuse(w, http.StatusForbidden, "InvalidAccessKeyId")
	case query.Has("retention") && r.Method == http.MethodGet && !until.IsZero():
		fmt.Fprintf(w, "<Retention><Mode>COMPLIANCE</Mode><RetainUntilDate>%s</RetainUntilDate></Retention>", until.Format(time.RFC3339))
	case query.Has("retention") && r.Method == http.MethodPut:
		l.extend(w, r, query.Get("versionId"))
	case query.Has("retention"), r.Method == http.MethodDelete && until.After(time.Now()):
		Refuse(w, http.StatusForbidden, "AccessDenied")
	case !requested.IsZero() && (!strings.HasPrefix(r.URL.Path, "/"+Bucket+"/") || !hasChecksum):
		Refuse(w, http.StatusBadRequest, "InvalidRequest")
	default:
		l.next.ServeHTTP(w, r)
		if id := w.Header().Get("X-Amz-Version-Id"); id != "" && r.Header.Get(lockMode) == "COMPLIANCE" {
			l.until[id] = requested
		}
	}
}

// extend answers a request to change the lock of a version.
func (l *locks) extend(w http.ResponseWriter, r *http.Request, id string) {
	var lock struct {
		Mode            string
		RetainUntilDate time.Time
	}
	if xml.NewDecoder(r.Body).Decode(&lock) != nil || id == "" || lock.Mode != "COMPLIANCE" || lock.RetainUntilDate.Before(l.until[id]) {
		Refuse(w, http.StatusForbidden, "AccessDenied")
		return
	}
	l.until[id] = lock.RetainUntilDate
}

// Replay sends the status and the header of a recorded response, and then the given body.
func Replay(w http.ResponseWriter, recorded *httptest.ResponseRecorder, body []byte) {
	for name, values := range recorded.Header() {
		w.Header()[name] = values
	}
	w.WriteHeader(recorded.Code)
	w.Write(body)
}
