package login

import (
	"strconv"

	"petal/target/iscsi"
)

// Params holds the operational parameters of a session (section 13). Lengths are bytes, times are
// seconds.
type Params struct {
	HeaderDigest, DataDigest  bool // CRC32C
	MaxRecv                   int  // the longest data segment that the target accepts, as it declared
	MaxSend                   int  // the longest data segment that the initiator accepts, as it declared
	InitialR2T, ImmediateData bool
	MaxBurst, FirstBurst      int
	MaxOutstandingR2T         int
	Time2Wait, Time2Retain    int
	TaskReporting             string // RFC3720 or ResponseFence (section 13.23)
}

// kind determines how the result of a key is computed (section 6.2).
type kind uint8

const (
	declare  kind = iota // the initiator declares it, and it needs no answer
	and                  // Yes if both sides offer Yes
	or                   // Yes if either side offers Yes
	minimum              // the lesser number
	maximum              // the greater number
	list                 // the initiator's first choice that the target supports
	fixed                // always the same answer
	received             // the target declares it, and an initiator must not send it
)

// when is a set of the phases in which a key may arrive.
type when uint8

const (
	inSecurity when = 1 << iota
	inOperational
	inFullFeature

	inLogin  = inSecurity | inOperational
	anywhere = inLogin | inFullFeature
)

// row describes one text key.
type row struct {
	name      string
	when      when
	discovery bool // the key applies to discovery sessions too; if false, they get the answer Irrelevant
	def       string
	kind      kind
	lo, hi    uint64   // range of a number
	ours      string   // the value that the target offers; for the kind fixed, the answer
	choices   []string // the values of a list that the target supports
	set       func(p *Params, value string)
}

const digitsMax24 = iscsi.MaxDataSegmentField

var digestNames = []string{"CRC32C", "None"}

// rows lists the keys that the target understands: those of RFC 7143, section 13, RFC 7144,
// section 7, and RFC 4850. The keys of the security stage (auth.go) and SendTargets (text.go) are
// not among them. Keys are answered in this order, so MaxBurstLength comes before
// FirstBurstLength, which it limits.
var rows = []row{
	{name: "InitiatorName", when: inLogin, discovery: true, kind: declare},
	{name: "InitiatorAlias", when: anywhere, discovery: true, kind: declare},
	{name: "TargetName", when: inLogin, discovery: true, kind: declare},
	{name: "SessionType", when: inLogin, discovery: true, def: "Normal", kind: declare},
	{name: "X#NodeArchitecture", when: anywhere, discovery: true, kind: declare},
	{name: "TargetAlias", when: anywhere, discovery: true, kind: received},
	{name: "TargetAddress", when: anywhere, discovery: true, kind: received},
	{name: "TargetPortalGroupTag", when: anywhere, discovery: true, kind: received},

	{name: "HeaderDigest", when: inOperational, discovery: true, def: "None", kind: list, choices: digestNames,
		set: func(p *Params, v string) { p.HeaderDigest = v == "CRC32C" }},
	{name: "DataDigest", when: inOperational, discovery: true, def: "None", kind: list, choices: digestNames,
		set: func(p *Params, v string) { p.DataDigest = v == "CRC32C" }},
	{name: "MaxRecvDataSegmentLength", when: anywhere, discovery: true, def: "8192", kind: declare, lo: 512, hi: digitsMax24,
		set: func(p *Params, v string) { p.MaxSend = number(v) }},
	{name: "MaxConnections", when: inOperational, def: "1", kind: minimum, lo: 1, hi: 65535, ours: "1"},
	{name: "InitialR2T", when: inOperational, def: "Yes", kind: or, ours: "No",
		set: func(p *Params, v string) { p.InitialR2T = v == "Yes" }},
	{name: "ImmediateData", when: inOperational, def: "Yes", kind: and, ours: "Yes",
		set: func(p *Params, v string) { p.ImmediateData = v == "Yes" }},
	{name: "MaxBurstLength", when: inOperational, def: "262144", kind: minimum, lo: iscsi.MinBurst, hi: digitsMax24, ours: strconv.Itoa(iscsi.MaxBurst),
		set: func(p *Params, v string) { p.MaxBurst = number(v) }},
	{name: "FirstBurstLength", when: inOperational, def: "65536", kind: minimum, lo: iscsi.MinBurst, hi: digitsMax24, ours: strconv.Itoa(iscsi.FirstBurst),
		set: func(p *Params, v string) { p.FirstBurst = number(v) }},
	{name: "DefaultTime2Wait", when: inOperational, discovery: true, def: "2", kind: maximum, lo: 0, hi: 3600, ours: "2",
		set: func(p *Params, v string) { p.Time2Wait = number(v) }},
	{name: "DefaultTime2Retain", when: inOperational, discovery: true, def: "20", kind: minimum, lo: 0, hi: 3600, ours: "20",
		set: func(p *Params, v string) { p.Time2Retain = number(v) }},
	{name: "MaxOutstandingR2T", when: inOperational, def: "1", kind: minimum, lo: 1, hi: 65535, ours: strconv.Itoa(iscsi.MaxOutstandingR2T),
		set: func(p *Params, v string) { p.MaxOutstandingR2T = number(v) }},
	{name: "DataPDUInOrder", when: inOperational, def: "Yes", kind: or, ours: "Yes"},
	{name: "DataSequenceInOrder", when: inOperational, def: "Yes", kind: or, ours: "Yes"},
	{name: "ErrorRecoveryLevel", when: inOperational, discovery: true, def: "0", kind: minimum, lo: 0, hi: 2, ours: "0"},
	{name: "TaskReporting", when: inOperational, def: "RFC3720", kind: list, choices: []string{"ResponseFence", "RFC3720"},
		set: func(p *Params, v string) { p.TaskReporting = v }},
	{name: "iSCSIProtocolLevel", when: inOperational, def: "1", kind: minimum, lo: 0, hi: 31, ours: "1"},

	// Section 13.25: these keys are obsolete. They are answered with the value that means "no" in
	// the old standard.
	{name: "OFMarker", when: inOperational, discovery: true, def: "No", kind: fixed, ours: "No"},
	{name: "IFMarker", when: inOperational, discovery: true, def: "No", kind: fixed, ours: "No"},
	{name: "OFMarkInt", when: inOperational, discovery: true, kind: fixed, ours: "Reject"},
	{name: "IFMarkInt", when: inOperational, discovery: true, kind: fixed, ours: "Reject"},
}

// number parses a number that has already been validated.
func number(v string) int {
	n, _ := parseNumber(v)
	return int(n)
}

// parseNumber reads a decimal or hexadecimal constant (section 6.1).
func parseNumber(v string) (uint64, bool) {
	digits, base := v, 10
	if len(v) > 2 && v[0] == '0' && (v[1] == 'x' || v[1] == 'X') {
		digits, base = v[2:], 16
	}
	n, err := strconv.ParseUint(digits, base, 64)
	return n, err == nil
}
