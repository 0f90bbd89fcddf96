// Package server serves an api.Service over HTTP, on the admin socket and over the network. It is
// the only package that uses huma, which validates requests and generates /openapi.json.
//
// routes.go has one row for each operation. Every request passes through the same steps, in
// operation.serve:
//
//  1. The caller's role is checked. A caller on the admin socket has every role; a caller on the
//     network has the role of its access token (authenticate.go).
//  2. The request is checked against the size limits (bounds.go).
//  3. huma parses and validates the request, and the Service executes it.
//  4. The request and its result are recorded in the audit log, without secrets (audit.go).
//
// The package also serves /metrics and, on the socket only, /debug/pprof/. It knows nothing about
// the cluster or the iSCSI target. docs/api.md describes the rules for users.
package server
