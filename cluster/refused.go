package cluster

import (
	"strings"
	"time"

	"petal/cluster/meta"
)

// Bounds of the events about refused connections and logins: strangers must not flood the
// event log.
const (
	refusedFor    = time.Hour // the same is not told again for so long
	refusedMost   = 32        // different ones in that time
	refusedOfHost = 4         // of them from one host
	refusedText   = 300       // bytes
	loginText     = 500       // bytes, of a login: two iSCSI names may be in it
)

// refusedKey is what was told, and of which host, if that counts.
type refusedKey struct{ host, text string }

// refusals are what was told, and when.
type refusals map[refusedKey]time.Duration

// add reports whether an event is to be written, and remembers it.
func (r refusals) add(k refusedKey, now time.Duration) bool {
	ofHost := 0
	for old, at := range r {
		if now-at >= refusedFor {
			delete(r, old)
		} else if old.host == k.host && k.host != "" {
			ofHost++
		}
	}
	if _, told := r[k]; told || len(r) >= refusedMost || ofHost >= refusedOfHost {
		return false
	}
	r[k] = now
	return true
}

// logRefusal writes an event about a server that was refused and can't write one itself. It
// does not wait.
func (n *Node) logRefusal(text string) {
	if text = truncate(text, refusedText); n.logRefusalOnce(meta.JoinRefused, n.refused, refusedKey{"", text}) {
		n.opt.Log.Warn("refused", "what", text)
	}
}

// LoginRefused writes an event about an initiator that was refused, from that host. It does
// not wait. Logins and servers are counted apart, so that strangers can't keep events
// about servers out.
func (n *Node) LoginRefused(host, text string) {
	n.logRefusalOnce(meta.LoginRefused, n.refusedLogins, refusedKey{host, truncate(text, loginText)})
}

func (n *Node) logRefusalOnce(code meta.EventCode, list refusals, k refusedKey) bool {
	now := n.env.Clock.Now()
	n.mu.Lock()
	told := !n.closed && list.add(k, now)
	n.mu.Unlock()
	if told {
		n.logEvent(code, k.text, nil)
	}
	return told
}

// truncate makes valid text of at most most bytes.
func truncate(text string, most int) string {
	return strings.ToValidUTF8(text[:min(len(text), most)], "")
}

// logEvent writes an event into the agreed state. then, if not nil, is called when that has
// succeeded or failed.
func (n *Node) logEvent(code meta.EventCode, text string, then func()) {
	n.ProposeAsync(meta.Note(code, meta.AboutNode(n.self), text), func(_ *meta.State, err error) {
		if err != nil {
			n.opt.Log.Info("an event could not be recorded", "event", text, "error", err)
		}
		if then != nil {
			then()
		}
	})
}
