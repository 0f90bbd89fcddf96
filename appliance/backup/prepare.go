package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"petal/appliance/api"
)

const (
	probesTree = "probes/"
	hintLocks  = "locks need an S3 bucket that was created with object lock enabled"
)

// Prepare makes a store ready for a Writer. It writes, lists, reads and deletes a small file. A store that refuses the deletion
// can still receive backups, so that causes only a warning (see api.Warn).
//
// If lock is true, Prepare instead locks the file for a minute, and checks that the store extends the lock and refuses to
// delete the file. A later call removes it.
func (s *Store) Prepare(ctx context.Context, lock bool) error {
	if d, ok := s.backend.(directory); ok {
		if err := d.mark(ctx); err != nil {
			return err
		}
	}
	key, err := s.writeProbe(ctx, lock)
	if err != nil {
		return err
	}
	result, err := s.removeAll(ctx, key, nil)
	switch refused := result.Locked > 0 || api.IsKind(err, api.Forbidden); {
	case err != nil && !refused:
		return err
	case lock && !refused:
		return refuse(api.Invalid, hintLocks, "%s does not enforce object locks: a locked file could be deleted", s.url)
	case lock:
	case err != nil:
		api.Warn(ctx, fmt.Sprintf("expired backups will remain in the store until it allows their deletion: %v", err))
	case refused:
		api.Warn(ctx, s.url+" locks every new file, so backups remain until the bucket's own retention time has passed, even if --keep is shorter")
	}
	_, err = s.removeAll(ctx, probesTree, func(v version) (bool, error) { // other programs may use a directory of the same name
		return isHex(strings.TrimPrefix(v.key, probesTree), 64) && time.Since(v.stored) > time.Hour, nil
	})
	if api.IsKind(err, api.Forbidden) {
		return nil
	}
	return err
}

// writeProbe stores a small file, reads it back, and returns its key.
func (s *Store) writeProbe(ctx context.Context, lock bool) (key string, _ error) {
	var until time.Time
	if lock {
		until = time.Now().Add(time.Minute).Truncate(time.Second)
	}
	data := []byte(rand.Text())
	key = probesTree + hash(data)
	if err := s.put(ctx, key, hash(data), data, until); err != nil {
		return "", err
	}
	if _, err := s.getNamed(ctx, key, hash(data), int64(len(data))); errors.Is(err, errGone) || errors.Is(err, errMismatch) {
		return "", refuse(api.Invalid, "use another store", "%s does not return a file that was just written to it: %v", s.url, err)
	} else if err != nil || !lock {
		return key, err
	}
	// A service may ignore the lock, and keep the file for another reason.
	return key, s.scanParallel(ctx, key, nil, func(ctx context.Context, v version) error {
		return s.retry(ctx, func() error { return s.backend.lock(ctx, v, time.Now().Add(time.Minute+time.Second)) })
	})
}

// Ping checks that a store which has been prepared is there: a bucket can be listed, and a directory has its mark.
func (s *Store) Ping(ctx context.Context) error {
	if err := s.checkThere(ctx); err != nil {
		return err
	}
	return s.scan(ctx, probesTree, func(version) error { return errEnough })
}

// Lead returns how far the store's clock is ahead of this machine's. In a directory, it writes and deletes a small file.
func (s *Store) Lead(ctx context.Context) (lead time.Duration, _ error) {
	if b, ok := s.backend.(*bucket); ok {
		err := s.Ping(ctx)
		return time.Duration(b.transport.skew.Load()), err
	}
	key, err := s.writeProbe(ctx, false)
	if err != nil {
		return 0, err
	}
	_, err = s.removeAll(ctx, key, func(v version) (bool, error) {
		lead = time.Until(v.stored)
		return true, nil
	})
	return lead, err
}
