package backup

import (
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Backup describes the backup of one snapshot of one disk.
type Backup struct {
	ID       string `json:"id,omitempty"`     // hash of the manifest
	Origin   string `json:"origin,omitempty"` // fingerprint of the key that has signed the manifest
	DiskID   string `json:"disk_id"`          // stays the same when the disk is renamed
	Disk     string `json:"disk"`
	Snapshot string `json:"snapshot"`
	Contents string `json:"contents"` // the ID in the header of the stream

	Cut  string   `json:"cut,omitempty"`  // shared by snapshots that were taken together
	With []string `json:"with,omitempty"` // the other disks of the cut that are backed up

	Sequence uint64 `json:"sequence"`         // numbers the backups of a disk from 1, whatever the clock shows
	Chain    uint64 `json:"chain"`            // Sequence of the full backup on which this one builds
	Parent   string `json:"parent,omitempty"` // ID of the backup that this one builds on; empty for a full backup
	Since    string `json:"since,omitempty"`  // Contents of the parent

	Size       uint64 `json:"size"`       // of the disk, in bytes
	Bytes      uint64 `json:"bytes"`      // total size of this backup's objects
	Recipients string `json:"recipients"` // fingerprint of the public keys for which the objects are encrypted
	Attempt    string `json:"attempt"`    // names the directory of the objects

	Created     time.Time `json:"created"`               // when the snapshot was taken
	Written     time.Time `json:"written"`               // when the backup was complete, by the sender's clock
	Stored      time.Time `json:"stored,omitzero"`       // the same by the store's clock, which the sender cannot influence
	LockedUntil time.Time `json:"locked_until,omitzero"` // zero if the backup has no lock
	Stopwatch   Stopwatch `json:"stopwatch,omitzero"`    // read together with Written; zero if petal 0.4 has written the backup

	Loss *Loss `json:"loss,omitempty"` // nil if petal 0.3 has written the backup, which did not record losses
	// AfterLoss means that a loss has been cleared since the previous backup, which may be from before that loss.
	AfterLoss bool `json:"after_loss,omitempty"`

	Exemption Exemption `json:"exemption,omitzero"` // zero if all earlier backups may expire, or petal 0.4 has written this one

	Broken bool `json:"broken,omitempty"` // the manifest of an earlier backup of the chain is missing
	// Archived means that its manifest, or an earlier one of its chain, is in an archive. Other files may be there without it.
	Archived bool `json:"archived,omitempty"`
}

// ShortID returns enough of the ID to name the backup in a command.
func (b Backup) ShortID() string { return b.ID[:min(len(b.ID), 12)] }

// InterimSnapshot returns the name of the snapshot that the backup becomes while a later one of its chain is being restored.
func (b Backup) InterimSnapshot() string { return "backup-" + b.ShortID() }

// IsInterimSnapshot reports whether InterimSnapshot may return a name.
var IsInterimSnapshot = regexp.MustCompile(`^backup-[0-9a-f]{12}$`).MatchString

// String names the backup as commands accept it, such as "data@0123456789ab".
func (b Backup) String() string { return b.Disk + "@" + b.ShortID() }

// manifest is the file that completes a backup. It omits the fields ID, Origin, Stored, Broken and Archived, which a reader derives.
type manifest struct {
	Backup
	Indexes []part `json:"indexes"`

	Settings []byte `json:"settings,omitempty"` // of the disk, encrypted; petal 0.4 neither writes nor reads them

	// These fields save a Writer requests. Readers do not need them, and petal 0.3 does not write them.
	Earlier []byte `json:"earlier,omitempty"` // a digest of earlier backups of the disk
	Present string `json:"present,omitempty"` // the fingerprint of the earlier backups of the chain
}

// index lists a batch of objects, which cover the disk offsets from the first object's From up to To. It is also the
// checkpoint from which an interrupted backup resumes.
type index struct {
	Directory   string    `json:"directory"` // binds the signature to one attempt
	Batch       string    `json:"batch"`     // random name of the subdirectory that holds the objects
	To          uint64    `json:"to"`
	LockedUntil time.Time `json:"locked_until,omitzero"`
	Objects     []part    `json:"objects"`
	Lost        *uint64   `json:"lost,omitempty"`   // bytes that the objects mark as lost; nil if petal 0.3 has written them
	Ranges      *part     `json:"ranges,omitempty"` // the range list; nil if petal 0.3 has written the batch
}

// part refers to an object or an index.
type part struct {
	SHA256 string `json:"sha256"`
	From   uint64 `json:"from"`             // disk offset at which it begins; it ends where the next part begins
	Bytes  uint64 `json:"bytes"`            // size of the object, or of all objects of the index
	Frames int    `json:"frames,omitempty"` // number of extent frames in an object
}

func (p part) begin() uint64 { return p.From }

// Limits of the format. A reader refuses anything larger.
const (
	maxObject   = 16 << 20 // bytes
	maxManifest = 8 << 20  // bytes
	maxIndex    = 1 << 20  // bytes
	maxIndexes  = 60_000   // in a manifest
	maxBatch    = 512      // objects in an index
	maxWith     = 1024
	maxSequence = 9_999_999_999
)

const (
	manifestsTree = "manifests/"
	dataTree      = "data/"
	rangesSuffix  = ".ranges"
)

var (
	manifestKey = regexp.MustCompile(`^manifests/([0-9a-f]{32})/[0-9A-Za-z-]{1,64}/[0-9]{10}-[0-9a-f]{32}-([0-9a-f]{32})$`)
	validID     = regexp.MustCompile(`^[0-9A-Za-z-]{1,64}$`)
	validName   = regexp.MustCompile(`^[!-~]{1,128}$`)
)

func isHex(text string, digits int) bool {
	return len(text) == digits && strings.Trim(text, "0123456789abcdef") == ""
}

// prefixIn returns how the keys of all backups with the same origin, disk and sequence number begin in a tree.
func (b Backup) prefixIn(tree string) string {
	return fmt.Sprintf("%s%s/%s/%010d-", tree, b.Origin, b.DiskID, b.Sequence)
}

func (b Backup) manifestKey() string        { return b.prefixIn(manifestsTree) + b.Attempt + "-" + b.ID }
func (b Backup) directory() string          { return b.prefixIn(dataTree) + b.Attempt + "/" }
func (b Backup) indexKey(sum string) string { return b.directory() + "index/" + sum }
func (x *index) prefix() string             { return x.Directory + x.Batch + "/" }
func (x *index) objectKey(o part) string    { return x.prefix() + o.SHA256 + ".age" }
func (x *index) rangesKey() string          { return x.prefix() + x.Ranges.SHA256 + rangesSuffix }

// attempt returns the value for the field Attempt.
func (b Backup) attempt() string {
	return shortHash(fmt.Appendln(nil, b.Contents, b.Parent, b.Recipients))
}

// sequenceOf returns the sequence number with which a key continues after the directory of its disk.
func sequenceOf(rest string) (uint64, bool) {
	digits, _, _ := strings.Cut(rest, "-")
	n, err := strconv.ParseUint(digits, 10, 64)
	return n, err == nil && len(digits) == 10
}

// format is the version of the layout and of all files.
const format = 1

// envelope is the stored form of a manifest or an index.
type envelope struct {
	Format    int             `json:"format"`
	Key       []byte          `json:"key"`       // Ed25519 public key
	Signature []byte          `json:"signature"` // of the kind, followed by Body
	Body      json.RawMessage `json:"body"`
}

// The kinds of signed files.
const (
	kindManifest = "petal backup manifest\n"
	kindIndex    = "petal backup index\n"
)

func sign(key ed25519.PrivateKey, kind string, v any) ([]byte, error) {
	body, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}
	return json.Marshal(envelope{format, key.Public().(ed25519.PublicKey), ed25519.Sign(key, append([]byte(kind), body...)), body})
}

// parseSigned decodes a file into v, provided that the key of the given origin has signed it.
func parseSigned(data []byte, origin, kind string, v any) error {
	var e envelope
	switch err := json.Unmarshal(data, &e); {
	case err != nil:
		return errors.New("the file is not valid JSON")
	case e.Format > format:
		return errors.New("a newer version of petal has written the file; upgrade petal to read it")
	case len(e.Key) != ed25519.PublicKeySize || shortHash(e.Key) != origin || !ed25519.Verify(e.Key, append([]byte(kind), e.Body...), e.Signature):
		return errors.New("the file does not have the signature of its origin")
	case json.Unmarshal(e.Body, v) != nil:
		return errInvalid
	}
	return nil
}

var errInvalid = errors.New("the file has invalid fields")

// parseManifest decodes and checks the manifest that is stored under a key.
func parseManifest(key string, data []byte) (*manifest, error) {
	name := manifestKey.FindStringSubmatch(key)
	if name == nil || len(data) > maxManifest || shortHash(data) != name[2] {
		return nil, errMismatch
	}
	m := new(manifest)
	if err := parseSigned(data, name[1], kindManifest, m); err != nil {
		return nil, err
	}
	m.Origin, m.ID, m.Stored, m.Broken, m.Archived = name[1], name[2], time.Time{}, false, false
	total, ok := checkParts(m.Indexes, maxIndexes, maxBatch*maxObject, m.Size)
	if !ok || total != m.Bytes || m.Indexes[0].From != 0 || m.manifestKey() != key || !m.valid() {
		return nil, errInvalid
	}
	return m, nil
}

// valid reports whether the fields that a sender supplies are within bounds and safe to print.
func (b Backup) valid() bool {
	full := b.Parent == "" && b.Since == "" && b.Chain == b.Sequence
	incremental := isHex(b.Parent, 32) && validID.MatchString(b.Since) && b.Chain < b.Sequence
	return (full || incremental) && b.Chain > 0 && b.Sequence <= maxSequence && b.Size > 0 && b.Size < 1<<63 && isHex(b.Recipients, 32) &&
		validID.MatchString(b.DiskID) && validID.MatchString(b.Contents) && (b.Cut == "" || validID.MatchString(b.Cut)) &&
		(b.Loss == nil || b.Loss.Bytes <= b.Size) && validName.MatchString(b.Disk) && validName.MatchString(b.Snapshot) &&
		len(b.With) <= maxWith && !slices.ContainsFunc(b.With, func(name string) bool { return !validName.MatchString(name) })
}

// parseIndex decodes and checks an index of a backup.
func parseIndex(b Backup, data []byte) (*index, error) {
	x := new(index)
	if err := parseSigned(data, b.Origin, kindIndex, x); err != nil {
		return nil, err
	}
	if _, ok := checkParts(x.Objects, maxBatch, maxObject, x.To); !ok || x.Directory != b.directory() || !validID.MatchString(x.Batch) {
		return nil, errInvalid
	}
	if x.Ranges != nil {
		if _, ok := checkParts([]part{*x.Ranges}, 1, maxRangesFile, x.To); !ok {
			return nil, errInvalid
		}
	}
	return x, nil
}

// checkParts reports whether a list has 1 to most valid parts, with ascending offsets below end. It returns their total size.
func checkParts(list []part, most int, maxBytes, end uint64) (total uint64, ok bool) {
	for i, p := range list {
		if !isHex(p.SHA256, 64) || p.Bytes == 0 || p.Bytes > maxBytes || p.Frames < 0 || p.From >= end || i > 0 && p.From <= list[i-1].From {
			return 0, false
		}
		total += p.Bytes
	}
	return total, len(list) > 0 && len(list) <= most
}

// asPart returns the reference to an index whose file has the given hash.
func (x *index) asPart(sum string) part {
	p := part{SHA256: sum, From: x.Objects[0].From}
	for _, o := range x.Objects {
		p.Bytes += o.Bytes
	}
	return p
}

// endOf returns the disk offset at which part i of a list ends, given the end of the last one.
func endOf(list []part, i int, end uint64) uint64 {
	if i+1 < len(list) {
		return list[i+1].From
	}
	return end
}
