package cluster

import (
	"strings"
	"sync"
	"time"

	"petal/cluster/meta"
)

// Bounds of the events about refused connections and logins: strangers must not flood the
// event log.
const (
	refusedWindow     = time.Hour // the same is not told again for so long
	refusedMax        = 32        // different ones in that time
	refusedMaxPerHost = 4         // of them from one host
	refusedTextMax    = 300       // bytes
	loginTextMax      = 500       // bytes, of a login: two iSCSI names may be in it
)

// refusedKey is what was told, and of which host, if that counts.
type refusedKey struct{ host, text string }

// refusals are what was told, and when.
type refusals map[refusedKey]time.Duration

// add reports whether an event is to be written, and remembers it.
func (r refusals) add(k refusedKey, now time.Duration) bool {
	ofHost := 0
	for old, at := range r {
		if now-at >= refusedWindow {
			delete(r, old)
		} else if old.host == k.host && k.host != "" {
			ofHost++
		}
	}
	if _, seen := r[k]; seen || len(r) >= refusedMax || ofHost >= refusedMaxPerHost {
		return false
	}
	r[k] = now
	return true
}

// refusalLog writes events about refusals, within the limits above.
type refusalLog struct {
	*base

	mu     sync.Mutex
	recent refusals
}

// log proposes an event without waiting, unless a limit is reached. It reports whether the event was within the limits.
func (l *refusalLog) log(code meta.EventCode, k refusedKey) bool {
	l.mu.Lock()
	admitted := !l.closed.Load() && l.recent.add(k, l.env.Clock.Now())
	l.mu.Unlock()
	if admitted && l.readyGroup.Load() != nil { // the transport listens before the state is open
		l.logEvent(code, k.text, nil)
	}
	return admitted
}

// logRefusal writes an event about a server that was refused and can't write one itself. It
// does not wait.
func (n *Node) logRefusal(text string) {
	if text = truncate(text, refusedTextMax); n.refusals.log(meta.JoinRefused, refusedKey{"", text}) {
		n.opt.Log.Warn("refused", "what", text)
	}
}

// LoginRefused writes an event about an initiator that was refused, from that host. It does
// not wait. Logins and servers are counted apart, so that strangers can't keep events
// about servers out.
func (x *Sessions) LoginRefused(host, text string) {
	x.refusals.log(meta.LoginRefused, refusedKey{host, truncate(text, loginTextMax)})
}

// truncate makes valid text of at most most bytes.
func truncate(text string, most int) string {
	return strings.ToValidUTF8(text[:min(len(text), most)], "")
}
