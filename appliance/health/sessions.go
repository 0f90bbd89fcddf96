package health

import "fmt"

// SessionRoom is the number of iSCSI sessions of a node, and its two limits.
type SessionRoom struct {
	Count int
	Max   int // the limit of the target
	Files int // the file descriptors that the bricks leave for sessions
}

// checkSessions warns when a node has nine tenths of the sessions that it can take.
func (c *checker) checkSessions() {
	x := c.Sessions
	limit := min(x.Max, x.Files)
	if x.Count == 0 || x.Count < limit-limit/10 {
		return
	}
	text := fmt.Sprintf("the node has %d iSCSI sessions, and logins may fail beyond %d", x.Count, limit)
	if x.Files < x.Max {
		c.add(sessionsNearLimit, c.self, text+", because of its limit on open files",
			restartNode(c.self.Name, "after you have set LimitNOFILE=1048576 for its service"))
		return
	}
	c.add(sessionsNearLimit, c.self, text, look("give each host paths to fewer nodes, or put several disks into one target", "petal session list"))
}
