package backup

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"filippo.io/age"

	"petal/appliance/api"
)

// A cluster saves its settings, which are opaque to this package, in files of the form
//
//	settings/ORIGIN/SEQUENCE-WRITTEN-KEEP-HASH-TAG
//
// WRITTEN and KEEP are in seconds. Each file thus has its own retention, which a later change of the plans cannot shorten.
// TAG authenticates the rest of the name to the writer, which therefore numbers and prunes its files without reading one.
const (
	settingsTree = "settings/"
	kindSettings = "petal cluster settings\n"

	maxSettingsFile = 16 << 20 // bytes
	maxSettings     = 64 << 20 // bytes, before compression
	settingsPadding = 4096     // the size of a file must not show whether a label that somebody has chosen matches a secret

	// SettingsEvery is the longest interval at which a running cluster saves its settings.
	SettingsEvery = time.Hour
)

var settingsKey = regexp.MustCompile(`^(settings/([0-9a-f]{32})/([0-9]{10})-([0-9]{1,12})-([0-9]{1,9}))-([0-9a-f]{32})-[0-9a-f]{16}$`)

// settingsName is the parsed key of a file with settings.
type settingsName struct {
	head     string // the key up to KEEP
	origin   string
	sequence uint64
	written  time.Time
	keep     time.Duration
	sum      string
}

func parseSettingsKey(key string) (settingsName, bool) {
	m := settingsKey.FindStringSubmatch(key)
	if m == nil {
		return settingsName{}, false
	}
	number := func(digits string) int64 { n, _ := strconv.ParseInt(digits, 10, 64); return n }
	return settingsName{m[1], m[2], uint64(number(m[3])), time.Unix(number(m[4]), 0).UTC(), time.Duration(number(m[5])) * time.Second, m[6]}, true
}

// settingsFile is the signed content of such a file.
type settingsFile struct {
	Head string `json:"head"` // so that nobody can pass old settings off as newer ones
	Data []byte `json:"data"` // compressed, padded and encrypted
}

// Reach returns the age up to which a backup is kept, and locked if the policy has locks.
func (p Policy) Reach() time.Duration { return p.Keep + p.chain() }

func (w *Writer) settingsKey(head, sum string) string {
	mac := hmac.New(sha256.New, w.Secret)
	fmt.Fprintf(mac, "%s%s-%s", kindSettings, head, sum)
	return fmt.Sprintf("%s-%s-%x", head, sum, mac.Sum(nil)[:8])
}

// ownSettings returns the files that this writer has saved, oldest first.
func (w *Writer) ownSettings(ctx context.Context) (own []settingsName, _ error) {
	seen := map[string]bool{}
	err := w.Store.scan(ctx, settingsTree+OriginOf(w.Secret)+"/", func(v version) error {
		if n, ok := parseSettingsKey(v.key); ok && !seen[v.key] && v.key == w.settingsKey(n.head, n.sum) {
			own, seen[v.key] = append(own, n), true
		}
		return nil
	})
	slices.SortFunc(own, func(a, b settingsName) int { return strings.Compare(a.head, b.head) })
	return own, err
}

// SaveSettings stores the settings of the cluster, signed and encrypted like a backup. They are durable on return. The file is
// kept for the time keep, and cannot be deleted for the time lock, which may be 0.
func (w *Writer) SaveSettings(ctx context.Context, settings []byte, keep, lock time.Duration) error {
	encrypted, err := sealSettings(settings, w.Recipients)
	if err != nil {
		return err
	}
	own, err := w.ownSettings(ctx)
	if err != nil {
		return err
	}
	now, sequence, until := w.now().Truncate(time.Second), uint64(1), time.Time{}
	if len(own) > 0 {
		sequence = own[len(own)-1].sequence + 1
	}
	if lock > 0 {
		until = now.Add(lock)
	}
	head := fmt.Sprintf("%s%s/%010d-%d-%d", settingsTree, OriginOf(w.Secret), sequence, now.Unix(), max(keep, lock)/time.Second)
	data, err := sign(signingKey(w.Secret), kindSettings, settingsFile{head, encrypted})
	if err != nil {
		return err
	}
	key := w.settingsKey(head, shortHash(data))
	if !settingsKey.MatchString(key) || len(settings) > maxSettings || len(data) > maxSettingsFile {
		return fmt.Errorf("the settings would be unreadable: %s has %d bytes, and %d before compression", key, len(data), len(settings))
	}
	return w.Store.put(ctx, key, hash(data), data, until)
}

func sealSettings(settings []byte, to []string) ([]byte, error) {
	recipients, err := parseRecipients(to)
	if err != nil {
		return nil, err
	}
	var packed, out bytes.Buffer
	z := gzip.NewWriter(&packed)
	z.Write(settings) // writing to a buffer cannot fail
	z.Close()
	packed.Write(make([]byte, settingsPadding-packed.Len()%settingsPadding))
	encrypted, err := age.Encrypt(&out, recipients...)
	if err != nil {
		return nil, err
	}
	_, err = packed.WriteTo(encrypted)
	err = cmp.Or(err, encrypted.Close())
	return out.Bytes(), err
}

// PruneSettings deletes the saved settings that have expired, but never the newest. As for backups, their age must be
// confirmed by the gaps between the later files, so a jump of the clock deletes nothing.
func (w *Writer) PruneSettings(ctx context.Context) error {
	own, err := w.ownSettings(ctx)
	if err != nil {
		return err
	}
	expired, age := map[uint64]bool{}, time.Duration(0)
	for i := len(own) - 2; i >= 0; i-- {
		saves := min(own[i+1].sequence-own[i].sequence, 1<<20) // files in between may have had a shorter retention
		age += min(max(own[i+1].written.Sub(own[i].written), 0), time.Duration(saves)*2*SettingsEvery)
		byClock := w.now().Sub(own[i].written) // negative if a clock is or was wrong
		if age >= own[i].keep && (byClock >= own[i].keep || byClock < 0) && own[i].sequence != own[len(own)-1].sequence {
			expired[own[i].sequence] = true
		}
	}
	if len(expired) == 0 {
		return nil
	}
	prefix := settingsTree + OriginOf(w.Secret) + "/"
	_, err = w.Store.removeAll(ctx, prefix, func(v version) (bool, error) {
		sequence, ok := sequenceOf(strings.TrimPrefix(v.key, prefix))
		return ok && expired[sequence], nil
	})
	return err
}

// maxOrigins limits the lists of origins and of their successors.
const maxOrigins = 1000

// SettingsOrigins returns the origins that begin with the given digits and have saved settings, each with the time at which
// the store has received its last file. It checks no signatures.
func (s *Store) SettingsOrigins(ctx context.Context, digits string) (map[string]time.Time, error) {
	if len(digits) > 32 || !isHex(digits, len(digits)) {
		return nil, refuse(api.Invalid, "`petal backup list STORE --origin all` shows the origins", "%q is not an origin", digits)
	}
	last := map[string]time.Time{}
	return last, s.scan(ctx, settingsTree+digits, func(v version) error {
		if n, ok := parseSettingsKey(v.key); ok && v.size > 0 && !v.stored.Before(last[n.origin]) {
			last[n.origin] = v.stored
		}
		if len(last) > maxOrigins {
			return refuse(api.Invalid, "choose one with --origin", "the store has the settings of more than %d origins", maxOrigins)
		}
		return nil
	})
}

// SavedSettings is one saved state of a cluster's settings, whose signature is verified.
type SavedSettings struct {
	Sequence uint64    // numbers the files of an origin from 1
	Written  time.Time // by the cluster's clock, rounded down to a second; it is signed, so a copy of the file does not change it
	Ignored  int       // number of later files that are damaged, unreadable or forged

	encrypted []byte
}

// LastSettings returns the newest intact settings of an origin from before a time, by both clocks. The time may be zero.
// It needs no private key.
func (s *Store) LastSettings(ctx context.Context, origin string, before time.Time) (*SavedSettings, error) {
	return s.lastSettings(ctx, origin, before, 10000)
}

// lastSettings holds only a page of names at a time. No number of forged files can hide the intact ones.
func (s *Store) lastSettings(ctx context.Context, origin string, before time.Time, page int) (*SavedSettings, error) {
	ignored := 0
	for after := (*version)(nil); ; {
		files, err := s.newestSettings(ctx, origin, before, after, page)
		if err != nil {
			return nil, err
		}
		for i, v := range files {
			if saved, err := s.readSettings(ctx, v, files); IsArchived(err) && i+1 < len(files) && files[i+1].key == v.key {
				continue // the next version may be its copy
			} else if err != nil {
				return nil, err
			} else if saved != nil {
				saved.Ignored = ignored
				return saved, nil
			}
			ignored++
		}
		if len(files) < page {
			break
		}
		after = &files[page-1]
	}
	if ignored > 0 {
		return nil, refuse(api.Invalid, "use another copy of the store; `petal backup restore` restores single disks without settings",
			"all %d files with settings of origin %s are damaged or forged", ignored, origin)
	}
	return nil, refuse(api.NotFound, "choose a later time; `petal backup restore` restores single disks without settings",
		"the store has no settings of origin %s from before that time", origin)
}

// newestSettings lists up to limit files, newest first. Unless after is nil, it begins after that file.
func (s *Store) newestSettings(ctx context.Context, origin string, before time.Time, after *version, limit int) (files []version, _ error) {
	order := func(a, b version) int {
		return cmp.Or(strings.Compare(b.key, a.key), a.stored.Compare(b.stored), strings.Compare(a.id, b.id))
	}
	trim := func() {
		slices.SortFunc(files, order)
		files = slices.CompactFunc(files, func(a, b version) bool { return a.key == b.key && a.id == b.id })
		files = files[:min(len(files), limit)]
	}
	err := s.scan(ctx, settingsTree+origin+"/", func(v version) error {
		name, valid := parseSettingsKey(v.key)
		early := before.IsZero() || v.stored.Before(before) && name.written.Sub(before) <= clockSlack
		if valid && early && v.size > 0 && v.size <= maxSettingsFile && (after == nil || order(*after, v) < 0) {
			if files = append(files, v); len(files) > 2*limit {
				trim()
			}
		}
		return nil
	})
	trim()
	return files, err
}

// readSettings returns nil if a file is damaged or forged, or if it is unreadable although one of the others is not.
func (s *Store) readSettings(ctx context.Context, v version, others []version) (*SavedSettings, error) {
	name, _ := parseSettingsKey(v.key)
	var data []byte
	alone, err := isolate(ctx, func() (err error) {
		if data, err = s.forIsolate().get(ctx, v, name.sum); err == errGone || err == errMismatch {
			return nil
		}
		return err
	}, func() error {
		for _, other := range others[max(len(others)-parallel, 0):] {
			if other.key == v.key && other.id == v.id {
				continue
			}
			if _, err := s.get(ctx, other, ""); err == nil {
				return nil
			}
		}
		return errEnough
	})
	if err != nil && !alone {
		return nil, err
	}
	if encrypted, ok := parseSettingsFile(name, data); ok {
		return &SavedSettings{Sequence: name.sequence, Written: name.written, encrypted: encrypted}, nil
	}
	return nil, nil
}

func parseSettingsFile(name settingsName, data []byte) (encrypted []byte, ok bool) {
	var f settingsFile
	ok = parseSigned(data, name.origin, kindSettings, &f) == nil && f.Head == name.head
	return f.Data, ok
}

// Open decrypts the settings.
func (x *SavedSettings) Open(keys Keys) ([]byte, error) {
	const earlier = "choose an earlier time with --before"
	packed, err := age.Decrypt(bytes.NewReader(x.encrypted), keys...)
	if _, wrong := errors.AsType[*age.NoIdentityMatchError](err); wrong {
		return nil, refuse(api.Invalid, "name the right key with --identity; if somebody has changed the store's recipients, "+earlier,
			"the private key does not fit the settings of %s", x.Written.Local().Format(time.DateTime))
	}
	var settings []byte
	if err == nil {
		settings, err = unpackSettings(packed)
	}
	if err != nil {
		return nil, refuse(api.Invalid, earlier, "the settings of %s are invalid: %s", x.Written.Local().Format(time.DateTime), api.OneLine(err.Error()))
	}
	return settings, nil
}

func unpackSettings(packed io.Reader) ([]byte, error) {
	z, err := gzip.NewReader(packed)
	if err != nil {
		return nil, err
	}
	z.Multistream(false) // the padding follows
	settings, err := io.ReadAll(io.LimitReader(z, maxSettings+1))
	if len(settings) > maxSettings {
		return nil, errors.New("they are too large")
	}
	return settings, err
}

// LastBackup returns the newest backup of a disk, and reads only its manifest. The result is zero if that is damaged or forged,
// and like one of Catalog.Undescribed if it is archived.
func (s *Store) LastBackup(ctx context.Context, d StoredDisk) (Backup, error) {
	c, err := s.List(ctx, Filter{Origin: d.Origin, DiskID: d.DiskID, firstKey: d.newest})
	if err == nil && len(c.Undescribed) > 0 {
		return c.Undescribed[0], nil
	}
	if err != nil || len(c.Backups) == 0 {
		return Backup{}, err
	}
	return c.Backups[len(c.Backups)-1], nil
}
