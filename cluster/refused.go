package cluster

import (
	"strings"
	"sync"
	"time"

	"petal/cluster/meta/change"
)

// These limits keep refused connections and logins from flooding the event log.
const (
	refusedWindow     = time.Hour // an event is not repeated within this time
	refusedMax        = 32        // events per window
	refusedMaxPerHost = 4         // events per window and host
	refusedTextMax    = 300       // bytes
	loginTextMax      = 500       // bytes; the text of a login may contain two iSCSI names
)

// refusedKey identifies an event. host is empty if the limit per host does not apply.
type refusedKey struct{ host, text string }

// refusals maps recent events to their times.
type refusals map[refusedKey]time.Duration

// add records an event and returns true, unless the event is a repetition or exceeds a limit.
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
func (l *refusalLog) log(code change.EventCode, k refusedKey) bool {
	l.mu.Lock()
	admitted := !l.closed.Load() && l.recent.add(k, l.env.Clock.Now())
	l.mu.Unlock()
	if admitted && l.readyGroup.Load() != nil { // the transport listens before the state is open
		l.logEvent(code, k.text, nil)
	}
	return admitted
}

// logRefusal logs an event about another node that this node has refused. The refused node cannot log the
// event itself. logRefusal does not wait.
func (n *Node) logRefusal(text string) {
	if text = truncate(text, refusedTextMax); n.refusals.log(change.JoinRefused, refusedKey{"", text}) {
		n.opt.Log.Warn("refused", "what", text)
	}
}

// LoginRefused logs an event about a refused login from a host. It does not wait. Logins have separate
// limits, so that they cannot crowd out events about nodes.
func (x *Sessions) LoginRefused(host, text string) {
	x.refusals.log(change.LoginRefused, refusedKey{host, truncate(text, loginTextMax)})
}

// truncate shortens text to the given number of bytes, and removes any invalid UTF-8.
func truncate(text string, most int) string {
	return strings.ToValidUTF8(text[:min(len(text), most)], "")
}
