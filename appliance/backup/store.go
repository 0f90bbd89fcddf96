package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"io"
	"iter"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"petal/appliance/api"
)

// backend is a place that holds files. Its methods are safe for concurrent use, and make one attempt. An error of the
// kind api.Unreachable or api.Unavailable means that another attempt may succeed.
type backend interface {
	// put stores a file. The file appears whole or not at all, and is durable on return.
	put(ctx context.Context, f file, body io.Reader) error
	// get opens one version of a file. The error is errGone if that version does not exist.
	get(ctx context.Context, v version) (io.ReadCloser, error)
	// list yields all versions of the files whose keys begin with prefix, ordered by key.
	list(ctx context.Context, prefix string) iter.Seq2[version, error]
	// remove deletes one version permanently. The error is errLocked if an object lock forbids that.
	remove(ctx context.Context, v version) error
	// lock locks one version at least until the given time. It succeeds if that version does not exist.
	lock(ctx context.Context, v version, until time.Time) error
	close()
}

// file describes a file that is to be stored.
type file struct {
	key         string
	size        int64
	sha256      string    // in hexadecimal
	lockedUntil time.Time // zero for no lock

	md5 func() []byte // computes that hash; only valid until put returns
}

// version is one version of a stored file.
type version struct {
	key, id string
	size    int64     // -1 for a delete marker
	stored  time.Time // by the clock of the store
}

var (
	errGone     = errors.New("the file is missing")
	errMismatch = errors.New("the file does not match its checksum")
	errLocked   = errors.New("the file is locked")
	errEnough   = errors.New("the rest of the listing is not needed")
)

const (
	parallel   = 4                      // concurrent requests of one operation
	firstPause = 250 * time.Millisecond // see Store.pause
)

// Store is a bucket or a directory with backups. It is safe for concurrent use.
type Store struct {
	url     string
	backend backend
	limiter *rate.Limiter // nil if there is no limit
	pause   time.Duration // before the second attempt at a request; it doubles with each further one

	patience    *patience // nil without WaitWhenAway
	onDirectory bool      // the files are in a directory, which may be that of a node; see forIsolate
}

// limiters holds a *rate.Limiter for each limitedPlace, so that the jobs of a node share the limit of a store.
var limiters sync.Map

type limitedPlace struct {
	url, endpoint string
	limit         uint64
}

// Open returns the store that c describes. It does no I/O.
func Open(c Config) (*Store, error) {
	if err := c.Check(); err != nil {
		return nil, err
	}
	s := &Store{url: c.URL, pause: firstPause, onDirectory: c.IsDirectory()}
	if c.Limit > 0 {
		fresh := rate.NewLimiter(rate.Limit(c.Limit), int(min(max(c.Limit/20, minLimit), maxObject)))
		shared, _ := limiters.LoadOrStore(limitedPlace{c.URL, c.Endpoint, c.Limit}, fresh)
		s.limiter = shared.(*rate.Limiter)
	}
	if c.IsDirectory() {
		s.backend = directory(filepath.Clean(c.directory()))
		return s, nil
	}
	var err error
	s.backend, err = openBucket(c)
	return s, err
}

// Close closes the idle connections of the store.
func (s *Store) Close() { s.backend.close() }

// put stores data, whose hash is sum. The caller may reuse data when put has returned.
func (s *Store) put(ctx context.Context, key, sum string, data []byte, lockedUntil time.Time) error {
	f := file{key, int64(len(data)), sum, lockedUntil, func() []byte { sum := md5.Sum(data); return sum[:] }}
	tries := 0
	err := s.retry(ctx, func() error {
		tries++
		body := &loan{r: bytes.NewReader(data)}
		defer body.end()
		return s.backend.put(ctx, f, s.limited(ctx, body))
	})
	if tries > 1 && api.IsKind(err, api.Forbidden) { // an attempt may have lost only its answer, and some buckets forbid overwriting
		if _, failed := s.getNamed(ctx, key, sum, f.size); failed == nil {
			return nil
		}
	}
	return err
}

// loan lends a buffer to a backend, which may continue to read the body of a request after the request has failed. Such reads
// fail too, because io.EOF would make the backend store a part of the file as the whole.
type loan struct {
	mu sync.Mutex
	r  *bytes.Reader
}

func (l *loan) Read(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.r == nil {
		return 0, io.ErrClosedPipe
	}
	return l.r.Read(b)
}

func (l *loan) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.r = nil
}

// get reads one version, whose size the caller has checked. The error is errMismatch if its hash does not begin with sum.
func (s *Store) get(ctx context.Context, v version, sum string) ([]byte, error) {
	data := make([]byte, v.size)
	read := func() error {
		body, err := s.backend.get(ctx, v)
		if err != nil {
			return err
		}
		defer body.Close()
		if _, err := io.ReadFull(s.limited(ctx, body), data); err != nil {
			return refuse(api.Unavailable, "check the store and the network, and try again", "%s: reading %s has failed: %v", s.url, v.key, err)
		}
		return nil
	}
	for range 2 { // the first copy may have been damaged in transit
		if err := s.retry(ctx, read); err != nil {
			return nil, err
		}
		if strings.HasPrefix(hash(data), sum) {
			return data, nil
		}
	}
	return nil, errMismatch
}

// candidates holds the oldest versions of one file. Nobody knows the name of a file before it is written, so later
// versions cannot displace the original. There is more than one because timestamps may be equal.
type candidates []version

const maxCandidates = 8

func (c candidates) with(v version) candidates {
	if slices.ContainsFunc(c, func(x version) bool { return x.id == v.id }) {
		return c
	}
	c = slices.Insert(c, 0, v) // S3 lists the newest version first
	slices.SortStableFunc(c, func(a, b version) int { return a.stored.Compare(b.stored) })
	return c[:min(len(c), maxCandidates)]
}

// getAny returns the contents of the first candidate that matches sum. If there is none, the error is errGone or errMismatch,
// unless a candidate is in an archive.
func (s *Store) getAny(ctx context.Context, c candidates, sum string) ([]byte, error) {
	result, archived := errGone, error(nil)
	for _, v := range c {
		switch data, err := s.get(ctx, v, sum); {
		case err == errGone:
		case err == errMismatch:
			result = err
		case IsArchived(err): // a later version may be its copy
			archived = err
		default:
			return data, err
		}
	}
	return nil, cmp.Or(archived, result)
}

// getNamed is like getAny for the versions of a key that have at most maxSize bytes.
func (s *Store) getNamed(ctx context.Context, key, sum string, maxSize int64) ([]byte, error) {
	var c candidates
	err := s.scan(ctx, key, func(v version) error {
		if v.key == key && v.size > 0 && v.size <= maxSize {
			c = c.with(v)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return s.getAny(ctx, c, sum)
}

// scan calls each for all versions below a prefix, until it returns an error or errEnough. If the listing fails, scan
// starts again, so each must tolerate repetitions.
func (s *Store) scan(ctx context.Context, prefix string, each func(version) error) error {
	var stopped error
	err := s.retry(ctx, func() error {
		for v, err := range s.backend.list(ctx, prefix) {
			if err != nil {
				return err
			}
			if stopped = each(v); stopped != nil {
				break
			}
		}
		return nil
	})
	if stopped == errEnough {
		return err
	}
	return cmp.Or(err, stopped)
}

// scanParallel is like scan. For each version that pick selects, it calls do concurrently. A nil pick selects all.
func (s *Store) scanParallel(ctx context.Context, prefix string, pick func(version) (bool, error), do func(context.Context, version) error) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallel)
	// A version is held back until the next one arrives. It may be the position at which the next page of the listing
	// begins, and do may delete it.
	var held *version
	release := func() {
		if v := held; v != nil {
			group.Go(func() error { return do(ctx, *v) })
		}
		held = nil
	}
	err := s.scan(ctx, prefix, func(v version) (err error) {
		release()
		picked := pick == nil
		if !picked {
			picked, err = pick(v)
		}
		if picked {
			held = &v
		}
		return err
	})
	if err == nil {
		release()
	}
	return cmp.Or(group.Wait(), err)
}

// removeAll deletes the versions below a prefix that pick selects, except those that are locked.
func (s *Store) removeAll(ctx context.Context, prefix string, pick func(version) (bool, error)) (Pruned, error) {
	var mu sync.Mutex
	var result Pruned
	err := s.scanParallel(ctx, prefix, pick, func(ctx context.Context, v version) error {
		err := s.retry(ctx, func() error { return s.backend.remove(ctx, v) })
		mu.Lock()
		defer mu.Unlock()
		if err == errLocked {
			result.Locked++
			return nil
		}
		if err == nil {
			result.Bytes += uint64(max(v.size, 0))
		}
		return err
	})
	return result, err
}

// limited applies the bandwidth limit to a reader.
func (s *Store) limited(ctx context.Context, r io.Reader) io.Reader {
	if s.limiter == nil {
		return r
	}
	return limitedReader{ctx, r, s.limiter}
}

type limitedReader struct {
	ctx     context.Context
	r       io.Reader
	limiter *rate.Limiter
}

func (l limitedReader) Read(b []byte) (int, error) {
	n, err := l.r.Read(b[:min(len(b), l.limiter.Burst())])
	return n, cmp.Or(l.limiter.WaitN(l.ctx, n), err)
}

// Damage is the error for a backup that has missing or corrupt files.
type Damage struct {
	Backup Backup
	Key    string // the file, relative to the store's URL
	What   string
}

// Error names the backup and the file.
func (d *Damage) Error() string {
	return fmt.Sprintf("backup %s is damaged: %s: %s", d.Backup, d.Key, api.OneLine(d.What))
}

// Hint returns advice for the administrator.
func (d *Damage) Hint() string {
	return "`petal backup verify STORE` shows which backups are intact; restore one of those, use another copy of the store, " +
		"or restore the rest with --salvage; `petal backup now DISK --full` begins a new chain"
}

// asDamage converts errGone and errMismatch to a *Damage, and returns other errors unchanged.
func (b Backup) asDamage(key string, err error) error {
	if err == errGone || err == errMismatch {
		return b.damage(key, err.Error())
	}
	return err
}

func isDamage(err error) bool {
	_, ok := errors.AsType[*Damage](err)
	return ok
}
