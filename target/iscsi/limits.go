package iscsi

// These are the target's limits on data from the network. Lengths are in bytes.
const (
	// MaxDataSegmentField is the largest value of the 24-bit DataSegmentLength.
	MaxDataSegmentField = 1<<24 - 1
	// MaxAHS is the largest length that TotalAHSLength, an 8-bit count of 4-byte words, can express.
	MaxAHS = 255 * 4
	// MaxCDB is the longest CDB with an Extended CDB AHS (SAM-5: 260).
	MaxCDB = 260

	// DefaultRecvDataSegment is the MaxRecvDataSegmentLength that applies if none was declared, as in the
	// login phase and in discovery sessions (section 13.12).
	DefaultRecvDataSegment = 8192
	// RecvDataSegment is the MaxRecvDataSegmentLength that the target declares.
	RecvDataSegment = 256 << 10
	// MaxSendDataSegment is the longest data segment that the target sends, even if the initiator
	// accepts more. Longer PDUs gain nothing.
	MaxSendDataSegment = 256 << 10
	// MaxBurst is the largest MaxBurstLength (section 13.13). It equals the value that open-iscsi requests, 1 KiB
	// less than 16 MiB.
	MaxBurst = 16776192
	// FirstBurst is the largest FirstBurstLength (section 13.14). It is small because an initiator sends this much
	// data without waiting for an R2T, and the target must buffer the data even if it is not ready for it.
	FirstBurst = 256 << 10
	// MinBurst is the smallest MaxBurstLength, FirstBurstLength and MaxRecvDataSegmentLength.
	MinBurst = 512
	// MaxOutstandingR2T limits the R2Ts in flight for one task (section 13.17).
	MaxOutstandingR2T = 8

	// MaxKeyName is the longest name of a text key (section 6.1).
	MaxKeyName = 63
	// MaxValue is the longest value of a text key, unless the key has a separate limit.
	MaxValue = 255
	// MaxLargeBinary is the longest binary value before its encoding, for keys such as CHAP_C and
	// CHAP_R (sections 6.1 and 12.1.3).
	MaxLargeBinary = 1024
	// MaxLargeValue is the longest value of any key: MaxLargeBinary in hexadecimal with its "0x".
	MaxLargeValue = 2 + 2*MaxLargeBinary
	// MaxText is the longest text of one request or response, including continuation PDUs (C bit).
	MaxText = 8192
	// MaxPairs limits the keys in one such text.
	MaxPairs = 64

	// MaxName is the longest iSCSI name (section 4.2.7.1).
	MaxName = 223
	// MaxAlias is the longest alias.
	MaxAlias = 255

	// LoginRequests limits the request PDUs of one login, including continuations (C bit).
	LoginRequests = 32
	// LoginBytes limits the total length of their text.
	LoginBytes = 32 << 10

	// MinSecret and MaxSecret limit the length of a CHAP secret. Section 9.2.1 requires 96 bits
	// without IPsec.
	MinSecret = 12
	MaxSecret = 255
	// MaxUserName is the longest CHAP_N.
	MaxUserName = 255
	// ChallengeSize is the length of the CHAP challenges that the target creates. Section 12.1.3 allows up to
	// 1024 bytes, but 32 random bytes are enough to make a repeated challenge practically impossible.
	ChallengeSize = 32

	// MaxPortals limits the portals that SendTargets returns for one target.
	MaxPortals = 64
	// MaxSendTargets limits the length of the whole response to SendTargets.
	MaxSendTargets = 4 << 20

	// LoginBuffer is the size of a Reader's buffer before login, and ReadBuffer the size afterwards.
	LoginBuffer = 2 << 10
	ReadBuffer  = 128 << 10
)
