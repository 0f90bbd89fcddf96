package backup

import (
	"bytes"
	"compress/flate"
	"context"
	"encoding/json"
	"io"
	"slices"
)

// A Writer needs the description of every backup of a disk, but must not read every manifest for each increment. A manifest
// therefore has a digest, which describes earlier backups: those since the last multiple of digestEvery, or all of them if
// its own sequence number is such a multiple. Two manifests then describe all others. A full backup also describes all, because the
// manifest of the last multiple may move to an archive with its chain.
//
// A reader uses digests only for archived manifests. They do not show that the earlier manifests are intact, and those of an intruder
// could lie about them.
const (
	digestEvery = 32
	maxDigest   = 10_000   // backups; the digest of an earlier manifest has the rest
	maxDigested = 16 << 20 // bytes of JSON
)

// describesAll reports whether the digest of a backup has all earlier ones. That of a full backup of petal 0.4 may not.
func (b Backup) describesAll() bool { return b.Sequence%digestEvery == 0 || b.Parent == "" }

// digestOf returns the digest for the backup next. The list is ordered from oldest to newest.
func digestOf(earlier []Backup, next Backup) ([]byte, error) {
	list := only(earlier, func(b Backup) bool {
		return next.describesAll() || b.Sequence > next.Sequence-next.Sequence%digestEvery
	})
	if list = list[max(len(list)-maxDigest, 0):]; len(list) == 0 {
		return nil, nil
	}
	for i := range list {
		list[i].With, list[i].Broken, list[i].Archived = nil, false, false
	}
	var out bytes.Buffer
	w, err := flate.NewWriter(&out, flate.BestSpeed)
	if err != nil {
		return nil, err
	}
	if err := json.NewEncoder(w).Encode(list); err != nil {
		return nil, err
	}
	err = w.Close()
	return out.Bytes(), err
}

// parseDigest returns the valid backups of a digest. They lack the field With.
func parseDigest(digest []byte) (list []Backup) {
	d := json.NewDecoder(io.LimitReader(flate.NewReader(bytes.NewReader(digest)), maxDigested))
	if opening, _ := d.Token(); opening != json.Delim('[') {
		return nil
	}
	for b := (Backup{}); len(list) < maxDigest && d.Decode(&b) == nil && b.valid() && manifestKey.MatchString(b.manifestKey()); b = (Backup{}) {
		list = append(list, b)
	}
	return list
}

// listDigested is List for one disk of a Writer. It reads only the manifests that no digest describes,
// and fails if it cannot, unless pass returns true for that manifest. The calls of pass may be concurrent.
func (s *Store) listDigested(ctx context.Context, origin, diskID string, pass func(key string, err error) bool) (*Catalog, error) {
	const maxVersions = 1 << 18
	var versions []version
	f, l := Filter{Origin: origin, DiskID: diskID}, newListing()
	read := func(ctx context.Context, v version) (*manifest, error) {
		m, err := l.read(ctx, s, v)
		if err != nil && m == nil && ctx.Err() == nil && pass(v.key, err) {
			return nil, l.add(v, nil, err)
		}
		return m, err
	}
	err := s.scan(ctx, f.prefix(), func(v version) error {
		switch {
		case !f.selects(v):
		case len(versions) < maxVersions:
			versions = append(versions, v)
		default:
			_, err := read(ctx, v)
			return err
		}
		return nil
	})
	described, present := map[string]Backup{}, map[string]string{}
	var rest []version
	misses := 0 // manifests that have described no other, like those of petal 0.3
	for _, v := range slices.Backward(versions) {
		if b, ok := described[v.key]; err != nil {
			break
		} else if ok {
			err = l.add(v, &manifest{Backup: b}, nil)
		} else if misses == 2 {
			rest = append(rest, v)
		} else {
			var m *manifest
			before := len(described)
			if m, err = read(ctx, v); m != nil {
				described[v.key], present[m.ID], before = m.Backup, m.Present, before+1
				for _, b := range parseDigest(m.Earlier) {
					described[b.manifestKey()] = b
				}
			}
			if len(described) == before {
				misses++
			}
		}
	}
	if err == nil {
		err = forAll(ctx, rest, func(ctx context.Context, i int) error { _, err := read(ctx, rest[i]); return err })
	}
	if err == nil {
		err = l.describeArchived(ctx, s)
	}
	if err != nil {
		return nil, err
	}
	c := l.catalog()
	c.present = present
	return c, nil
}
