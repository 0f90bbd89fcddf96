package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

// The times of the regular proof.
const (
	PassInterval = 30 * day // from the beginning of one pass over all backups of a disk to that of the next
	passTime     = 25 * day // over which a pass spreads its slices; the rest is a reserve for outages

	// maxStuck is for how long a store that answers may fail to deliver a file before that counts as damage. A file system
	// with checksums reports a flipped bit as a read error.
	maxStuck = time.Hour
)

// Proof is the progress of the regular checks of one disk's backups, and their result. The caller stores it between the calls
// of Writer.Prove. The zero value stands before the first check.
//
// Each backup is checked once when it is new, and again in every pass.
type Proof struct {
	New    Bookmark // where the checks of new backups continue
	LastID string   // of the backup that New names

	Old                  Bookmark  // where the pass continues; zero between passes
	PassBegan, PassEnded time.Time // of the latest pass that has begun, and of the latest that has ended
	Resume               time.Time // when the next slice of a pass is due

	// Stuck is the time since which the store answers, but fails to deliver the file at StuckAt. That is zero for a manifest.
	Stuck   time.Time
	StuckAt Bookmark

	Findings []Finding
}

// Bookmark is a position in the backups of a disk. Everything before it has been checked.
type Bookmark struct {
	Sequence uint64
	Offset   uint64 // on the disk, in bytes
}

// Finding is a damaged backup. It remains until the backup is deleted, or a later check finds it intact.
type Finding struct {
	ID              string // of the backup, possibly after unreadablePrefix or vanishedPrefix; see also missingPrefix
	Chain, Sequence uint64 // Chain is 0 if the manifest is unreadable
	Text            string // names the backup, and those that build on it
	Found           time.Time
	Replaced        bool // the backup of a later snapshot has been found intact
}

// ProofOptions are the options of Prove.
type ProofOptions struct {
	Quick   bool // check only that the files exist, as in VerifyOptions
	NewOnly bool // leave the pass to another call

	// Read is called after each object, and with Quick after each backup, with its size in bytes. It returns false to end the slice.
	// The other arguments are the bytes of all backups that have been checked and that are due, as new ones or in the pass.
	Read func(bytes, done, total uint64) (more bool)
}

// Proven describes the backups of a disk after a call of Prove.
type Proven struct {
	Backups int  // in the store
	Current bool // every one has been checked at least once, or is left to the first pass

	// Sound is the newest backup that is known or, if it is from before the first check, assumed to be restorable. It is zero if
	// there is none. SoundChecked tells that it is known.
	Sound        Backup
	SoundChecked bool
}

// Prove checks a slice of a disk's backups, and advances p: first the new backups, and then those of the pass, if that is due.
// It needs no private key, changes nothing in the store, and may run at the same time as Write and Prune. Without
// Policy.Keep, it cannot tell whether a backup on which no other builds has expired or is missing.
//
// Damage is no error, but is added to p.Findings. Archived backups are passed over, unless they are of the newest chain.
// Any other error means that the store has failed. After an error, p is valid up to that point.
// The result is nil if the store could not even be listed.
func (w *Writer) Prove(ctx context.Context, diskID string, p *Proof, o ProofOptions) (*Proven, error) {
	p.Findings = slices.Clone(p.Findings)
	r := &prover{Writer: w, Proof: p, ProofOptions: o, diskID: diskID, began: w.now()}
	if err := r.listManifests(ctx); err != nil {
		return nil, err
	}
	if err := r.catalog.checkNewest(); err != nil {
		return nil, err
	}
	missing, err := r.findMissing(ctx)
	if err != nil {
		return nil, err
	}
	r.noteManifests(missing)
	if len(r.catalog.Backups) == 0 {
		*p = Proof{Resume: w.now().Add(PassInterval), Findings: p.Findings}
		return &Proven{Current: true}, nil
	}
	if err = r.checkNew(ctx); err == nil {
		err = r.checkOld(ctx)
	}
	if err == errEnough {
		err = nil
	}
	return r.result(), err
}

// checkThere fails for a directory whose share is not mounted, in which all backups would seem to have disappeared.
func (s *Store) checkThere(ctx context.Context) error {
	if d, ok := s.backend.(directory); ok {
		return d.change(ctx, d.checkMark)
	}
	return nil
}

// prover is one call of Prove.
type prover struct {
	*Writer
	*Proof
	ProofOptions
	diskID  string
	began   time.Time
	catalog *Catalog

	mu         sync.Mutex      // for the concurrent reads of listManifests
	unreadable map[string]bool // the IDs of the findings for the manifests that listManifests could not read

	done, total uint64 // as in ProofOptions.Read
}

func (r *prover) add(f Finding) {
	if f.Found = r.now(); !slices.ContainsFunc(r.Findings, func(known Finding) bool { return known.ID == f.ID }) {
		r.Findings = append(r.Findings, f)
	}
}

// checkNew checks the backups that have been added since the last call. The first call begins with the newest chain, because a
// restore needs that one, and leaves the others to a pass. So does a call that finds its last backup deleted.
func (r *prover) checkNew(ctx context.Context) error {
	all := r.catalog.Backups
	at, known := r.catalog.byID[r.LastID]
	if !known {
		at = slices.IndexFunc(all, func(b Backup) bool { return b.Chain == all[len(all)-1].Chain })
		if r.New = (Bookmark{}); at == 0 { // this is a pass too
			r.Old, r.PassBegan, r.Resume = Bookmark{}, r.now(), r.now().Add(PassInterval)
		}
	}
	r.measure(all[at:], r.New)
	for i, b := range all[at:] {
		if i > 0 || !known {
			r.New, r.LastID = Bookmark{Sequence: b.Sequence}, b.ID
		}
		if err := r.check(ctx, b, &r.New.Offset); err != nil {
			return err
		}
	}
	return nil
}

// checkOld continues the pass, if that is due. It then schedules the next slice, such that the rest of the pass would end in time
// at the pace of this slice.
func (r *prover) checkOld(ctx context.Context) error {
	if !r.NewOnly && PassDue(r.Resume, r.now()) {
		if r.Old.Sequence == 0 {
			r.Old, r.PassBegan = Bookmark{Sequence: 1}, r.now()
		}
		rest := only(r.catalog.Backups, func(b Backup) bool { return b.Sequence >= r.Old.Sequence })
		r.measure(rest, r.Old)
		before := r.done
		for _, b := range rest {
			if b.Sequence != r.Old.Sequence {
				r.Old = Bookmark{Sequence: b.Sequence}
			}
			err := r.check(ctx, b, &r.Old.Offset)
			if err == errEnough {
				share := float64(r.done-before) / float64(max(r.total-before, r.done-before, 1))
				r.Resume = r.now().Add(time.Duration(share * float64(min(max(r.PassBegan.Add(passTime).Sub(r.now()), 0), passTime))))
			}
			if err != nil {
				return err
			}
		}
		r.Old, r.Resume = Bookmark{}, r.PassBegan.Add(PassInterval)
	}
	if r.Old.Sequence == 0 && r.PassEnded.Before(r.PassBegan) {
		r.PassEnded = r.now()
	}
	return nil
}

// PassDue reports whether a slice of a pass is due, given Proof.Resume. A time too far ahead comes from a wrong clock.
func PassDue(resume, now time.Time) bool {
	return !resume.After(now) || resume.Sub(now) > PassInterval+day
}

// measure sets done and total for a list of backups. It estimates how much of the first one lies before a bookmark.
func (r *prover) measure(list []Backup, at Bookmark) {
	r.done, r.total = 0, 0
	for _, b := range list {
		if r.total += b.Bytes; b.Sequence == at.Sequence {
			r.done = uint64(float64(b.Bytes) * min(float64(at.Offset)/float64(b.Size), 1))
		}
	}
}

// check checks a backup from a disk offset on, which it advances. The offset is the disk's size when the backup is done, whether
// intact or not. The error is errEnough if the slice has ended.
func (r *prover) check(ctx context.Context, b Backup, offset *uint64) error {
	from := *offset
	defer func() {
		if at := r.StuckAt; at.Sequence == b.Sequence && from <= at.Offset && at.Offset < *offset {
			r.unstick()
		}
	}()
	if *offset >= b.Size || hasFinding(r.Findings, b.Chain, b.Sequence-1) { // the damage of an earlier backup is also this one's
		*offset = b.Size
		return nil
	}
	alone, err := isolate(ctx, func() error { return asRefusal(r.read(ctx, b, offset)) }, func() error {
		if err := r.checkListed(ctx, b); err != nil || !r.overdue(Bookmark{b.Sequence, *offset}) {
			return err
		}
		return r.downloadOther(ctx) // a store that lists its files may still refuse all downloads
	})
	damage, damaged := errors.AsType[*Damage](err)
	switch at := (Bookmark{b.Sequence, *offset}); {
	case err == errGone: // it has expired meanwhile
	case IsArchived(err) && b.Chain != r.catalog.Backups[len(r.catalog.Backups)-1].Chain:
	case IsArchived(err):
		r.unstick()
		return b.NeedsArchive()
	case alone && damaged:
		r.add(r.describe(b, damage.What))
	case alone && r.overdue(at):
		r.add(r.describe(b, "a file has been unreadable for an hour, although the store delivers others: "+err.Error()))
	case alone:
		r.stick(at)
		return err
	case *offset < b.Size:
		if err != errEnough { // the store has failed, so the hour begins again
			r.unstick()
		}
		return err
	default:
		if !r.Quick { // somebody may have repaired it
			r.Findings = slices.DeleteFunc(r.Findings, func(f Finding) bool { return f.ID == b.ID })
		}
		return err
	}
	*offset = b.Size
	return nil
}

// asRefusal changes an error of the kind api.Invalid into one that isolate examines. A file in an archive is no damage.
func asRefusal(err error) error {
	if e, ok := errors.AsType[*api.Error](err); ok && e.Kind == api.Invalid && e.Code != api.Archived {
		return &api.Error{Kind: api.Forbidden, Message: e.Message, Advice: e.Advice}
	}
	return err
}

// stick notes that the store answers, but has failed to deliver the file at a position.
func (r *prover) stick(at Bookmark) {
	if r.Stuck.IsZero() || r.StuckAt != at {
		r.Stuck, r.StuckAt = r.began, at
	}
}

func (r *prover) unstick() { r.Stuck, r.StuckAt = time.Time{}, Bookmark{} }

// overdue reports whether the file at a position has been stuck for maxStuck.
func (r *prover) overdue(at Bookmark) bool {
	return !r.Stuck.IsZero() && r.StuckAt == at && r.began.Sub(r.Stuck).Abs() >= maxStuck
}

// downloadOther returns nil if the store delivers one of a few objects of the newest backup, the disk or the origin. The error is
// errEnough if it delivers none.
func (r *prover) downloadOther(ctx context.Context) error {
	newest := r.catalog.Backups[len(r.catalog.Backups)-1]
	origin := dataTree + newest.Origin + "/"
	for _, prefix := range []string{newest.directory(), origin + r.diskID + "/", origin} {
		err := r.Store.readAny(ctx, prefix, func(v version) bool { return strings.HasSuffix(v.key, ".age") && v.size > 0 && v.size <= maxObject })
		if err != errEnough {
			return err
		}
	}
	return errEnough
}

// read makes one attempt at what check does.
func (r *prover) read(ctx context.Context, b Backup, offset *uint64) error {
	advance := func(to, bytes uint64) error {
		if *offset, r.done = to, r.done+bytes; r.Read != nil && !r.Read(bytes, r.done, r.total) {
			return errEnough
		}
		return nil
	}
	if b.Broken {
		_, err := r.catalog.Chain(b)
		return err
	}
	if !r.Quick {
		return r.Store.readObjects(ctx, b, ReadOptions{From: *offset}, func(d *download) error { return advance(d.to, d.Bytes) })
	}
	if err := r.Store.checkPresent(ctx, []Backup{b}); err != nil {
		return err
	}
	return advance(b.Size, b.Bytes)
}

// checkListed checks that the store still answers, and has the manifest of a backup. The error is errGone if it has not. A backup
// is deleted from its manifest on, and before the backups that it builds on.
func (r *prover) checkListed(ctx context.Context, b Backup) error {
	listed, err := r.Store.has(ctx, b.manifestKey())
	if err == nil && !listed {
		return errGone
	}
	return err
}

// hasFinding reports whether a backup of a chain is damaged, up to a sequence number.
func hasFinding(list []Finding, chain, upTo uint64) bool {
	return slices.ContainsFunc(list, func(f Finding) bool { return f.Chain == chain && f.Sequence <= upTo })
}

func (r *prover) describe(b Backup, what string) Finding {
	text := fmt.Sprintf("backup %s of %s is damaged (%s)", b, b.Created.UTC().Format("2006-01-02 15:04 UTC"), api.OneLine(what))
	var later []string
	affected := map[string]bool{b.ID: true}
	for _, x := range r.catalog.Backups {
		if affected[x.Parent] {
			affected[x.ID], later = true, append(later, x.String())
		}
	}
	if n := len(later); n > 3 {
		text += fmt.Sprintf(", and the %s from %s to %s build on it", phrase.Count(n, "backup"), later[0], later[n-1])
	} else if n > 0 {
		text += fmt.Sprintf(", and %s %s on it", phrase.And(later), phrase.Pick(n, "builds", "build"))
	}
	return Finding{ID: b.ID, Chain: b.Chain, Sequence: b.Sequence, Text: text}
}

func (r *prover) result() *Proven {
	all := r.catalog.Backups
	at := r.catalog.byID[r.LastID]
	checked := all[:at]
	if r.New.Offset >= all[at].Size {
		checked = all[:at+1]
	}
	out := &Proven{Backups: len(all), Current: len(checked) == len(all)}
	for _, b := range slices.Backward(checked) {
		if !b.Broken && !hasFinding(r.Findings, b.Chain, b.Sequence) {
			out.Sound, out.SoundChecked = b, b.Chain == all[at].Chain || !r.PassEnded.IsZero()
			break
		}
	}
	for i, f := range r.Findings {
		r.Findings[i].Replaced = f.Replaced || out.SoundChecked && !out.Sound.Created.Before(f.Found)
	}
	return out
}
