package iscsi

import "fmt"

// ConnectionError means that the connection is unusable: either the framing is lost, or the peer has violated
// the protocol so badly that it cannot be trusted. With ErrorRecoveryLevel 0 the session ends with its
// connection.
type ConnectionError struct {
	Why string // the violation, with the relevant section of the RFC
}

func (e *ConnectionError) Error() string { return "iscsi: " + e.Why }

func connectionErrorf(format string, args ...any) error {
	return &ConnectionError{Why: fmt.Sprintf(format, args...)}
}

// RejectError means that one PDU is refused with a Reject (section 11.17). The connection stays usable.
type RejectError struct {
	Reason RejectReason
	Why    string
}

func (e *RejectError) Error() string { return "iscsi: " + e.Reason.String() + ": " + e.Why }
