package target

import "time"

// These limits apply to unauthenticated clients and to the server as a whole. Package iscsi limits PDUs and
// text, and package session limits each session.
const (
	// maxHalfOpen limits the connections in the login phase. Each needs a goroutine and an iscsi.LoginBuffer,
	// about 12 KiB in total.
	maxHalfOpen = 1024
	// MaxSessions limits the sessions of the server, including discovery sessions.
	MaxSessions = 32768
	// maxDiscovery limits the discovery sessions, which hosts may open without a secret. Beyond the limit,
	// the server finds the IP address with the most discovery sessions and ends the oldest of them.
	maxDiscovery = 256
	// DefaultTotalBudget limits the buffer memory, in bytes, of the commands in flight in all sessions.
	// Each session may run one command regardless of this limit.
	DefaultTotalBudget = 1 << 30
	// DefaultLoginTimeout limits each stage of a login.
	DefaultLoginTimeout = 15 * time.Second
	// reinstateTimeout is how long a login waits for the tasks of the session
	// that it reinstates. ESXi gives a login 5 s.
	reinstateTimeout = 4 * time.Second
	// drainGrace is how long initiators have to log out before they are disconnected.
	drainGrace = 2 * time.Second
	// guestTimeout is how long this node waits for a redirected host to log in.
	guestTimeout = 30 * time.Second
	// guestDelay is how long a redirected host normally takes to log in if it can reach this node.
	guestDelay = time.Second
	// guestMemory is how long a node remembers that a redirected host never logged in.
	guestMemory = 10 * time.Minute
	// A question to another node times out after Moving.Patience / asksPerTimeout.
	asksPerTimeout = 5

	// Login refusals for the same initiator and target are sent at least refusalPause apart. If a refusal would have to
	// wait longer than maxRefusalWait, the server closes the connection instead.
	refusalPause   = time.Second
	maxRefusalWait = 3 * time.Second
	// currentLimit is the timeout of Config.Current. A node calls that function to bring its configuration up to
	// date before it refuses a login. The sum of currentLimit and maxRefusalWait is below the 5 s login timeout of
	// ESXi.
	currentLimit = 1500 * time.Millisecond
	// maxRefusals limits the number of refused initiators that the server remembers.
	maxRefusals = 1024

	// acceptPause is how long the server stops accepting after an error such as EMFILE.
	acceptPause = 50 * time.Millisecond
)
