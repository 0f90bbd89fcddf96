// Package iscsi is the wire format of iSCSI (RFC 7143, with the additions of RFC 7144): PDUs,
// their headers, digests, text, and the Reader and Writer that frame them on a connection. It has
// no state machine: packages login and session decide what a PDU means and whether it may arrive
// at that point.
//
// A PDU (section 11.1) is
//
//	byte 0    +------------------------------------------+
//	          | Basic Header Segment, 48 bytes           |  BHS and its views
//	48        +------------------------------------------+
//	          | Additional Header Segments (0..1020)     |  AHS
//	          +------------------------------------------+
//	          | Header-Digest, CRC32C (if negotiated)    |
//	          +------------------------------------------+
//	          | Data Segment (0..2^24-1), padded to 4    |
//	          +------------------------------------------+
//	          | Data-Digest, CRC32C (if negotiated, and  |
//	          | if there is data)                        |
//	          +------------------------------------------+
//
// A BHS is an array of 48 bytes. Its methods read and write the fields that all PDUs have. For
// each kind of PDU there is a view of the same bytes:
//
//	h, err := r.Next()
//	switch h.Opcode() {
//	case iscsi.OpSCSICommand:
//		c := h.SCSICommand()
//		c.CmdSN(), c.CDB(), ...
//
// This package checks only the length fields of a header. It compares each with a limit in
// limits.go before it allocates memory. All other fields are passed to the caller unchecked.
//
// The type of an error shows how much it affects. *ConnectionError means that the framing or
// the peer cannot be trusted any more, and the connection must be closed. *RejectError means that
// one PDU is refused, and the connection stays usable.
package iscsi
