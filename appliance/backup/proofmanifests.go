package backup

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

// These begin the IDs of the findings for backups that the catalog lacks.
const (
	unreadablePrefix = "unreadable/" // the store does not deliver the manifest; a Writer then passes over it
	vanishedPrefix   = "vanished/"   // the store no longer lists the manifest; the finding remains for PassInterval
	missingPrefix    = "missing/"    // the store has data of an earlier backup, but not its manifest; a sequence number follows
)

// nameOfManifest returns the ID and the sequence number in the key of a manifest.
func nameOfManifest(key string) (id string, sequence uint64) {
	sequence, _ = sequenceOf(path.Base(key))
	return manifestKey.FindStringSubmatch(key)[2], sequence
}

// isUnreadable reports whether a list has the finding that a manifest cannot be read.
func isUnreadable(list []Finding, key string) bool {
	id, _ := nameOfManifest(key)
	return slices.ContainsFunc(list, func(f Finding) bool { return f.ID == unreadablePrefix+id })
}

// listManifests sets the catalog. It fails if a manifest cannot be read, until that has lasted for maxStuck and become a finding.
func (r *prover) listManifests(ctx context.Context) (err error) {
	stuck := false
	r.unreadable = map[string]bool{}
	r.catalog, err = r.listPassing(ctx, r.diskID, func(key string, err error) bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		id, sequence := nameOfManifest(key)
		if !isUnreadable(r.Findings, key) {
			if r.Store.readOther(ctx, Filter{Origin: OriginOf(r.Secret)}, key) != nil {
				return false
			}
			stuck = true
			if r.stick(Bookmark{}); !r.overdue(Bookmark{}) {
				return false
			}
			r.add(Finding{ID: unreadablePrefix + id, Sequence: sequence,
				Text: fmt.Sprintf("the manifest %s has been unreadable for an hour (%s), "+
					"and later backups do not expire until it is repaired or deleted", key, api.OneLine(err.Error()))})
		}
		r.unreadable[unreadablePrefix+id] = true
		return true
	})
	if err == nil {
		err = r.Store.checkThere(ctx)
	}
	if err != nil && !stuck || err == nil && r.StuckAt == (Bookmark{}) {
		r.unstick()
	}
	return err
}

// findMissing returns a finding for each gap in the sequence numbers whose last backup has lost its manifest before its time. No later
// backup need build on that one, so only its data shows that it has existed. Prune also deletes manifests before their data, but
// only when they have expired.
func (r *prover) findMissing(ctx context.Context) (missing []Finding, _ error) {
	const clockSlack = time.Hour // between the store and the node
	unexpired := func(t time.Time) bool { return r.Policy.Keep > 0 && r.now().Sub(t) < r.Policy.Keep-clockSlack }
	listed := map[uint64]bool{0: true}
	for key := range r.catalog.Ignored { // these have their own findings
		_, sequence := nameOfManifest(key)
		listed[sequence] = true
	}
	for _, b := range r.catalog.Undescribed {
		listed[b.Sequence] = true
	}
	for _, b := range r.catalog.Backups {
		listed[b.Sequence] = true
		before := Backup{Origin: b.Origin, DiskID: b.DiskID, Sequence: b.Sequence - 1}
		if listed[before.Sequence] || b.Broken || !unexpired(b.Written) {
			continue
		}
		var stored time.Time
		err := r.Store.scan(ctx, before.prefixIn(dataTree), func(v version) error {
			if v.size >= 0 && v.stored.After(stored) {
				stored = v.stored
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
		if unexpired(stored) {
			missing = append(missing, Finding{ID: fmt.Sprint(missingPrefix, before.Sequence), Sequence: before.Sequence,
				Text: fmt.Sprintf("the backup before %s has not expired, but its manifest has disappeared, and earlier ones may have too", b)})
		}
	}
	return missing, nil
}

// noteManifests drops the findings of backups that have been deleted. It adds the result of findMissing, one finding for all invalid
// manifests, because anybody with the credentials can add those, and one if the newest backup has vanished.
func (r *prover) noteManifests(missing []Finding) {
	listed := func(id string) bool { _, ok := r.catalog.byID[id]; return ok }
	var invalid Finding
	others := 0
	for _, key := range slices.Sorted(maps.Keys(r.catalog.Ignored)) {
		if id, sequence := nameOfManifest(key); !listed(id) && !r.unreadable[unreadablePrefix+id] {
			invalid = Finding{ID: id, Sequence: sequence, Text: fmt.Sprintf("the manifest %s is damaged or forged (%s)", key, r.catalog.Ignored[key])}
			if others > 0 {
				invalid.Text += fmt.Sprintf(", as %s %s", phrase.Pick(others, "is", "are"), phrase.Count(others, "earlier one"))
			}
			others++
		}
	}
	r.Findings = slices.DeleteFunc(r.Findings, func(f Finding) bool {
		if id, vanished := strings.CutPrefix(f.ID, vanishedPrefix); vanished {
			return listed(id) || r.now().Sub(f.Found).Abs() >= PassInterval
		}
		return !listed(f.ID) && f.ID != invalid.ID && !r.unreadable[f.ID] &&
			!slices.ContainsFunc(missing, func(x Finding) bool { return x.ID == f.ID })
	})
	for _, f := range missing {
		r.add(f)
	}
	if invalid.ID != "" {
		r.add(invalid)
	}
	// Prune deletes a backup only if there is a later one. Write reports the loss itself before it uses the number again.
	if r.LastID != "" && r.LastID != invalid.ID && !r.unreadable[unreadablePrefix+r.LastID] &&
		!slices.ContainsFunc(r.catalog.Backups, func(b Backup) bool { return b.Sequence >= r.New.Sequence }) {
		r.add(Finding{ID: vanishedPrefix + r.LastID, Sequence: r.New.Sequence,
			Text: fmt.Sprintf("the newest backup of the disk with the ID %s has disappeared, and earlier ones may have too", r.diskID)})
	}
}
