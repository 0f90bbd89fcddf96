package backup

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"iter"
	"regexp"
	"time"

	"petal/appliance/api"
)

// A command can read a store of a cluster through a node, which has the address and the credentials. The node relays the
// files as they are stored, so the command checks and decrypts them, and the private key does not leave it.

// OpenThrough returns a store of a node's cluster, for reading. It does no I/O.
func OpenThrough(node *api.Client, x api.BackupStore) *Store {
	return &Store{url: "store " + x.Name, backend: remote{node.Restores(), x.Name}, pause: firstPause, onDirectory: Config{URL: x.URL}.IsDirectory()}
}

// remote is the backend of OpenThrough.
type remote struct {
	node api.RestoreClient
	name string
}

func (r remote) get(ctx context.Context, v version) (io.ReadCloser, error) {
	data := bytes.NewBuffer(make([]byte, 0, v.size+bytes.MinRead))
	if err := r.node.ReadFile(ctx, r.name, api.StoredFile{Key: v.key, Version: v.id, Size: v.size}, data); err != nil {
		return nil, err
	}
	if data.Len() == 0 && v.size > 0 {
		return nil, errGone
	}
	return io.NopCloser(data), nil
}

func (r remote) list(ctx context.Context, prefix string) iter.Seq2[version, error] {
	return func(yield func(version, error) bool) {
		err := r.node.Files(ctx, r.name, prefix, func(f api.StoredFile) error {
			if !yield(version{key: f.Key, id: f.Version, size: f.Size, stored: f.Stored}, nil) {
				return errEnough
			}
			return nil
		})
		if err != nil && err != errEnough {
			yield(version{}, err)
		}
	}
}

var errReadOnly = errors.New("a store cannot be changed through a node")

func (remote) put(context.Context, file, io.Reader) error     { return errReadOnly }
func (remote) remove(context.Context, version) error          { return errReadOnly }
func (remote) lock(context.Context, version, time.Time) error { return errReadOnly }
func (remote) close()                                         {}

// A bucket or a directory may also hold files of other programs, which a node must not disclose.
var (
	relayedPrefix = regexp.MustCompile(`^(manifests|data|settings)/([0-9a-f]{0,32}|[0-9a-f]{32}/[0-9A-Za-z./-]*)$`)
	relayedKey    = regexp.MustCompile(`^(manifests|data|settings)/[0-9a-f]{32}/[0-9A-Za-z./-]+$`)
)

var errNotRelayed = refuse(api.Invalid, "see docs/internals/backups.md", "the request does not name files of backups")

// RelayList answers api.RestoreClient.Files. It makes one attempt, because the client repeats its requests.
func (s *Store) RelayList(ctx context.Context, prefix string, each func(api.StoredFile) error) error {
	if !relayedPrefix.MatchString(prefix) || !fs.ValidPath(prefix+"x") {
		return errNotRelayed
	}
	for v, err := range s.backend.list(ctx, prefix) {
		if err == nil && relayedKey.MatchString(v.key) {
			err = each(api.StoredFile{Key: v.key, Version: v.id, Size: v.size, Stored: v.stored})
		}
		if err != nil {
			return err
		}
	}
	return context.Cause(ctx) // a cancelled listing ends early without an error
}

// RelayFile answers api.RestoreClient.ReadFile, with one attempt. It holds only a small part of the file, however slow the reader is.
func (s *Store) RelayFile(ctx context.Context, f api.StoredFile, to io.Writer) error {
	if !relayedKey.MatchString(f.Key) || !fs.ValidPath(f.Key) || f.Size < 0 || f.Size > maxObject {
		return errNotRelayed
	}
	v := version{key: f.Key, id: f.Version, size: f.Size}
	relay := func(from io.Reader, n int64) error {
		if _, err := io.CopyN(to, s.limited(ctx, from), n); err != nil {
			return refuse(api.Unavailable, "check the store and the network, and try again", "%s: reading %s has failed: %v", s.url, f.Key, err)
		}
		return nil
	}
	var err error
	var body io.ReadCloser
	if d, ok := s.backend.(directory); ok { // its get would hold the whole file
		err = d.copyTo(ctx, v, func(piece []byte) error { return relay(bytes.NewReader(piece), int64(len(piece))) })
	} else if body, err = s.backend.get(ctx, v); err == nil {
		defer body.Close()
		err = relay(body, f.Size)
	}
	if err == errGone {
		return nil
	}
	return err
}
