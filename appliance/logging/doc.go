// Package logging writes a node's log, as text or JSON. It limits the length of values, hides tokens,
// and keeps the latest lines for `petal debug collect`.
package logging
