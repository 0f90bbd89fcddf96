// Package login is the target's side of the iSCSI login phase (RFC 7143, section 6) and of text
// negotiation in the full-feature phase. It consists of state machines without a socket, a clock
// or a goroutine: they take a request PDU and return a response PDU and a verdict. The caller
// owns the connection and enforces time limits.
//
//	                first request: names, version, session, authorization
//	                         |
//	           CSG=0         |         CSG=1 (no authentication required)
//	        +----------------+----------------+
//	        v                                 v
//	+---------------+    T, NSG=1     +---------------+
//	|   security    |---------------->|  operational  |
//	| (auth.go)     |                 | (keys.go)     |
//	+---------------+                 +---------------+
//	        | T, NSG=3                        | T, NSG=3
//	        +----------------+----------------+
//	                         v
//	                       done      any state --> failed
//
// The login keys are rows of one table, in keys.go. An Authority decides who may log in to which
// target, and Sessions looks up the existing sessions.
package login
