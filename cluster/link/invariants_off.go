//go:build !invariants

package link

// Invariants reports whether the package was built with its expensive checks.
const Invariants = false

func (m *Machine) check() { m.checks++ }
