// Package initiator is a small iSCSI initiator (RFC 7143, ErrorRecoveryLevel 0, one connection per session)
// for measuring and testing targets. It is not a block device. It never retries commands, except that it can
// optionally resend those interrupted by a lost connection.
//
// It has two layers, the first built on the second:
//
//	Session   queued tasks, R2T, digests, reconnection         Dial, Submit, Flush
//	Conn      single PDUs, optionally with deliberate errors   Connect, Send, Recv
//
// A Session normally has one goroutine, which reads responses and runs the callbacks. After handling
// everything that it has read, it sends the tasks that the callbacks submitted with one writev. A load
// generator that runs in the callbacks therefore never switches goroutines, and makes two system calls per
// batch at any queue depth. That matters because initiator and target often share a machine.
package initiator
