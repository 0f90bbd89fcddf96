// Package initiator is a small iSCSI initiator (RFC 7143, ErrorRecoveryLevel 0, one connection per session)
// for measuring and testing targets. It is not a block device. It never retries commands, except that it can
// optionally resend those interrupted by a lost connection.
//
// It has two layers. Session is built on Conn:
//
//	Session   queued tasks, R2T, digests, reconnection         Dial, Submit, Flush
//	Conn      single PDUs, optionally with deliberate errors   Connect, Send, Recv
//
// A Session normally has one goroutine, which reads responses and runs the callbacks. After handling
// all responses that it has read, it uses one writev to send all tasks that the callbacks have submitted. A load
// generator that runs in the callbacks therefore never switches goroutines, and makes two system calls per
// batch at any queue depth. That matters because initiator and target often share a machine.
package initiator
