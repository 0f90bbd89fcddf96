package lun

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"math/rand/v2"
	"time"

	"petal/target/scsi"
)

// A token represents the data that its ranges held when it was created. Nodes keep no state for tokens, and
// writes do not have to check for them. Instead, POPULATE TOKEN reads the data and stores a digest of each
// piece in the token. WRITE USING TOKEN reads each piece again and writes it only if the digest still
// matches. A token is therefore valid on every node, and detects a change made through any node.
//
// If the unit can copy by reference, the token contains no digests. Instead it names an image, which is a frozen
// view of the source (see Mapper), and the token is valid while that image exists.
//
// The private part of a token has this layout:
//
//	136  length of the image's name, or 0 (1 byte); expiry, Unix milliseconds (7 bytes)
//	144  tokenRanges times: offset (8 bytes) and length (4 bytes) of a range, in bytes
//	240  tokenPieces digests of 8 bytes, or the image's name
//	496  HMAC-SHA-256 of all preceding bytes, truncated
const (
	tokenRanges = 8
	tokenPieces = 32

	tokenExpiryAt  = scsi.TokenPrivate
	tokenRangesAt  = tokenExpiryAt + 8
	tokenDigestsAt = tokenRangesAt + 12*tokenRanges
	tokenMACAt     = tokenDigestsAt + 8*tokenPieces
	tokenMACLen    = len(scsi.Token{}) - tokenMACAt
)

// rod (representation of data) is the data that a token represents. A rod with a nil path is the zero token,
// which represents any amount of zeros.
type rod struct {
	stream
	seed    uint64 // seed of the digests, and the token's identifier
	digests [tokenPieces]uint64
	image   string // if set, replaces digests
}

func (c *Copier) mac(t *scsi.Token) []byte {
	key := c.cfg.Key()
	h := hmac.New(sha256.New, key[:])
	h.Write(t[:tokenMACAt])
	return h.Sum(nil)[:tokenMACLen]
}

// issue creates the token for r.
func (c *Copier) issue(r *rod, expiry time.Time) *scsi.Token {
	u, be := r.path.unit, binary.BigEndian
	t := scsi.NewToken(scsi.RODChangeVulnerable, r.seed, scsi.CopyDevice{NAA: u.naa, BlockLength: uint32(u.block)}, r.length())
	be.PutUint64(t[tokenExpiryAt:], uint64(expiry.UnixMilli()))
	for i, s := range r.spans {
		be.PutUint64(t[tokenRangesAt+12*i:], s.off)
		be.PutUint32(t[tokenRangesAt+12*i+8:], uint32(s.n))
	}
	for i, d := range r.digests {
		be.PutUint64(t[tokenDigestsAt+8*i:], d)
	}
	t[tokenExpiryAt] = byte(copy(t[tokenDigestsAt:tokenMACAt], r.image))
	copy(t[tokenMACAt:], c.mac(t))
	return t
}

// redeem returns the data that a token represents, and adds the source unit's path to the job. A token grants
// no access: the initiator must be allowed to read the source itself.
func (j *copyJob) redeem(t *scsi.Token) (*rod, *failure) {
	be := binary.BigEndian
	switch {
	case !t.LengthValid():
		return nil, copyRefused(scsi.CodeTokenLength)
	case t.Type() == scsi.RODZero:
		return &rod{}, nil
	case t.Type() != scsi.RODChangeVulnerable:
		return nil, copyRefused(scsi.CodeTokenType)
	case !hmac.Equal(t[tokenMACAt:], j.copier.mac(t)):
		return nil, copyRefused(scsi.CodeTokenUnknown)
	case time.Now().UnixMilli() > int64(be.Uint64(t[tokenExpiryAt:])<<8>>8):
		return nil, copyRefused(scsi.CodeTokenExpired)
	}
	r := &rod{stream: stream{path: j.home.reach(t.Source(), scsi.ConflictRead)}, seed: t.ID(), image: string(t[tokenDigestsAt:][:t[tokenExpiryAt]])}
	if r.path == nil {
		return nil, copyRefused(scsi.CodeTokenUnusable)
	}
	for i := range tokenRanges {
		r.spans = append(r.spans, span{be.Uint64(t[tokenRangesAt+12*i:]), uint64(be.Uint32(t[tokenRangesAt+12*i+8:]))})
	}
	for i := range r.digests {
		r.digests[i] = be.Uint64(t[tokenDigestsAt+8*i:])
	}
	j.paths = append(j.paths, r.path)
	return r, j.admit(r.path, scsi.ConflictRead)
}

// nameByCDB assigns the CDB's list identifier to the job of a token command. The parameter code is the result of
// parsing the command's parameter list. nameByCDB returns a failure if the identifier cannot be assigned or if code
// reports an error. If both apply, it returns the failure to assign the identifier.
func (c *Command) nameByCDB(code scsi.Code) *failure {
	f := c.nexus.copies.name(c.job.Load(), scsi.CDB(c.CDB).ListID())
	if f == nil && code != scsi.CodeNone {
		return copyRefused(code)
	}
	return f
}

// ownRanges checks the ranges in the parameter list of a token command, and returns them as a stream of the
// unit that received the command.
func (j *copyJob) ownRanges(ranges []scsi.BlockRange) (stream, *failure) {
	s, ok := streamOf(j.home, ranges...)
	switch {
	case !ok:
		return s, copyRefused(scsi.CodeLBAOutOfRange)
	case s.overlapsItself():
		return s, copyRefused(scsi.CodeInvalidFieldInParams)
	}
	return s, nil
}

func runPopulateToken(c *Command) {
	if !c.gotAll() {
		return
	}
	j := c.job.Load()
	list, code := scsi.ParsePopulateToken(c.param, copyLimits)
	var from stream
	f := c.nameByCDB(code)
	if f == nil {
		from, f = j.planPopulate(list)
	}
	life := time.Duration(cmp.Or(list.Timeout, copyLimits.TimeoutDefault)) * time.Second
	c.startCopy(f, list.Immediate, func() *failure { return j.populate(from, life) })
}

func (j *copyJob) planPopulate(list scsi.PopulateToken) (stream, *failure) {
	from, f := j.ownRanges(list.Ranges)
	if f != nil {
		return from, f
	}
	switch list.Type {
	case 0, scsi.RODPointInTime, scsi.RODChangeVulnerable, scsi.RODPointInTimeAny:
		if list.Timeout <= copyLimits.TimeoutMax && from.length() <= copyLimits.TokenBytes {
			return from, nil
		}
	}
	return from, copyRefused(scsi.CodeInvalidFieldInParams)
}

// populate creates a token for as much of a stream as it can read within the job's time limit (see
// CopierConfig.Window).
func (j *copyJob) populate(from stream, life time.Duration) (f *failure) {
	r := &rod{seed: rand.Uint64(), image: j.freeze(from, from.path.unit)}
	if r.image != "" {
		j.update(func() { j.bytes = from.length() })
	} else {
		f = j.inPieces(span{0, from.length()}, func(piece span) *failure {
			data, f := j.read(from, from.path.unit.disk, piece)
			r.digests[piece.off/copyPiece] = data.digest(r.seed)
			data.release()
			return f
		})
	}
	j.update(func() {
		r.stream = from.part(span{0, j.bytes})
		j.token = j.copier.issue(r, time.Now().Add(life))
	})
	return f
}

// tokenWrite is the work of a WRITE USING TOKEN.
type tokenWrite struct {
	from *rod
	used span // the part of the token's data that is written
	to   stream
}

func runWriteUsingToken(c *Command) {
	if !c.gotAll() {
		return
	}
	j := c.job.Load()
	list, code := scsi.ParseWriteUsingToken(c.param, copyLimits)
	var w tokenWrite
	f := c.nameByCDB(code)
	if f == nil {
		w, f = j.planTokenWrite(&list)
	}
	c.startCopy(f, list.Immediate, func() *failure {
		f := j.transfer(w.from.stream, w.from.image, w.used, w.to, func(piece span) *failure { return j.writePiece(w, piece) })
		if f == nil && w.used.n < w.to.length() {
			return failedLate // the token has less data than requested, so the job ends as a partial copy
		}
		return f
	})
}

// planTokenWrite checks a WRITE USING TOKEN. It refuses to write over the source, because a retry of the command
// would then read data that the first attempt has overwritten (see planSegment).
func (j *copyJob) planTokenWrite(list *scsi.WriteUsingToken) (w tokenWrite, f *failure) {
	if f = j.admit(j.home, scsi.ConflictWrite); f != nil {
		return w, f
	}
	if w.to, f = j.ownRanges(list.Ranges); f != nil {
		return w, f
	}
	if w.from, f = j.redeem(&list.Token); f != nil {
		return w, f
	}
	if w.used.n = w.to.length(); w.from.path == nil {
		return w, nil
	}
	block := j.home.unit.block
	blocks := w.from.length() / block
	if list.Offset >= blocks || w.from.overlaps(w.to) {
		return w, copyRefused(scsi.CodeInvalidFieldInParams)
	}
	w.used = span{list.Offset * block, min(w.used.n, (blocks-list.Offset)*block)}
	return w, nil
}

// writePiece writes a piece of a token's data.
func (j *copyJob) writePiece(w tokenWrite, piece span) *failure {
	data, f := j.readToken(w.from, piece)
	if f != nil {
		return f
	}
	return j.write(w.to.part(span{piece.off - w.used.off, piece.n}), data, piece.off)
}

// readToken reads a piece of a token's data, and fails if the data has changed or is gone. A digest covers a
// whole piece, so the whole piece is read even if only a part is requested.
func (j *copyJob) readToken(r *rod, piece span) (contents, *failure) {
	switch {
	case r.path == nil:
		return contents{}, nil
	case r.image != "":
		// Round to physical blocks, because the source may have larger blocks than the destination.
		first, end := piece.off/physical*physical, (piece.end()+physical-1)/physical*physical
		if image := j.copier.cfg.Mapper.Image(r.path.unit.cfg.UUID, r.image); image != nil {
			data, f := j.read(r.stream, image, span{first, end - first})
			if f == failedInDoubt {
				// The image may be unreachable for a moment. If it has just been deleted, the next attempt says so.
				f = failedLate
			}
			return data, f
		}
	default:
		index := piece.off / copyPiece
		data, f := j.read(r.stream, r.path.unit.disk, span{index * copyPiece, copyPiece})
		if f != nil || data.digest(r.seed) == r.digests[index] {
			return data, f
		}
		data.release()
	}
	return contents{}, copyRefused(scsi.CodeTokenRevoked)
}
