package target

import (
	"net/netip"
	"slices"
	"sync"
	"time"

	"petal/target/iscsi"
)

// Attempt is the latest login of an initiator from one address. The names come from the network, and nothing proves
// them. They are printable text of at most 223 bytes.
type Attempt struct {
	Initiator string
	Target    string // empty for discovery
	Source    netip.Addr
	Refused   bool
	Time      time.Time
}

// These limit the attempts that a server remembers. The limit for one address keeps a host that invents names from
// displacing the other hosts.
const (
	maxAttempts          = 256
	maxAttemptsOfAddress = 16
)

// attempts remembers recent logins, so that an administrator can pick an initiator's name instead of typing it.
type attempts struct {
	mu   sync.Mutex
	list []Attempt // oldest first
}

func (a *attempts) record(x Attempt) {
	var err error
	if x.Initiator, err = iscsi.InitiatorName(x.Initiator); err != nil {
		return
	}
	if x.Target != "" {
		if x.Target, err = iscsi.FoldName(x.Target); err != nil {
			return
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.list = slices.DeleteFunc(a.list, func(old Attempt) bool { return old.Initiator == x.Initiator && old.Source == x.Source })
	oldest, count := 0, 0 // of this address
	for i, old := range slices.Backward(a.list) {
		if old.Source == x.Source {
			oldest, count = i, count+1
		}
	}
	if count >= maxAttemptsOfAddress {
		a.list = slices.Delete(a.list, oldest, oldest+1)
	} else if len(a.list) >= maxAttempts {
		a.list = slices.Delete(a.list, 0, 1)
	}
	a.list = append(a.list, x)
}

// Attempts returns the latest logins at this server, oldest first. They include discovery and refused logins, and are
// not kept across restarts. There are at most 256, of which at most 16 come from one address.
func (s *Server) Attempts() []Attempt {
	s.attempts.mu.Lock()
	defer s.attempts.mu.Unlock()
	return slices.Clone(s.attempts.list)
}
