package csi

import (
	"crypto/sha256"
	"fmt"
	"regexp"
	"strings"
)

// Machines that were installed from one image often share their initiator name, so that name cannot tell them apart. A node ID
// therefore begins with the machine's name in Kubernetes, and the machine logs in with a name that is made from the ID:
//
//	node ID      NAME:DIGEST                          worker-1:3fa29c0b7d51e846
//	initiator    iqn.2026-11.petal.csi:NAME:DIGEST
//
// DIGEST is that of the machine's own initiator name. Petal 0.4 used that name as the node ID, and a volume that was published
// to it stays so until it is unpublished. A node ID does not look like an initiator name, so a controller of 0.4 refuses it.
const (
	initiatorPrefix = "iqn.2026-11.petal.csi:"
	maxMachineName  = 63
)

var nodeIDForm = regexp.MustCompile(`^[a-z0-9.-]+:[0-9a-f]{16}$`)

// nodeID returns the ID of a machine, given its name in Kubernetes and its own initiator name.
func nodeID(machine, ownInitiator string) string {
	return shortName(machine, maxMachineName) + digestSuffix(ownInitiator)
}

func digestSuffix(ownInitiator string) string {
	sum := sha256.Sum256([]byte(ownInitiator))
	return fmt.Sprintf(":%x", sum[:8])
}

// initiatorOf returns the name with which the machine of a node ID logs in. The result is no initiator name if the ID is invalid.
func initiatorOf(id string) string {
	if id = strings.ToLower(id); nodeIDForm.MatchString(id) && !isInitiator(id) {
		return initiatorPrefix + id
	}
	return id
}

// nodeIDOf is the inverse of initiatorOf.
func nodeIDOf(initiator string) string { return strings.TrimPrefix(initiator, initiatorPrefix) }

// logsInAs reports whether the machine of a node ID uses an initiator name, or has used it under petal 0.4.
func logsInAs(id, initiator string) bool {
	return initiator == initiatorOf(id) || strings.HasSuffix(id, digestSuffix(initiator))
}
