// Package api provides the types of petal's administration API and a Go client for it.
//
// NewClient connects to the admin socket of a node on the same machine. Any process that can open
// the socket has full access. NewRemoteClient connects over TLS with an access token, whose Role
// limits what the client may do. A refused request returns an *Error, whose Kind is meant for
// programs and whose message and hint are meant for people.
//
//	Client ---- HTTP over the admin socket, or over TLS ---- package server ---- Service
//
// The package is meant for other programs to import. It depends only on the standard library, builds
// on Linux, macOS and Windows, and registers nothing globally. docs/api.md describes the HTTP
// interface, and a node serves its OpenAPI description at /openapi.json.
package api
