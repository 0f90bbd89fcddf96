package target

import "time"

// These limits apply to unauthenticated clients and to the server as a whole. Package iscsi limits PDUs and
// text, and package session limits each session.
const (
	// maxHalfOpen limits the connections in the login phase. Each needs a goroutine and an iscsi.LoginBuffer,
	// about 12 KiB in total.
	maxHalfOpen = 1024
	// maxSessions limits the sessions of the server, including discovery sessions.
	maxSessions = 4096
	// maxDiscovery limits the discovery sessions, which hosts may open without a secret. Beyond the limit,
	// the server ends the oldest one from the address that has the most.
	maxDiscovery = 256
	// DefaultTotalBudget limits the bytes that the commands in flight of all sessions may borrow together.
	// Each session may run one command regardless of this limit.
	DefaultTotalBudget = 1 << 30
	// DefaultLoginTimeout limits each stage of a login.
	DefaultLoginTimeout = 15 * time.Second
	// reinstateTimeout is how long a login waits for the tasks of the session
	// that it reinstates. ESXi gives a login 5 s.
	reinstateTimeout = 4 * time.Second
	// drainGrace is how long initiators have to log out before they are disconnected.
	drainGrace = 2 * time.Second
	// guestTimeout is how long a host that another node redirects here may take to log in.
	guestTimeout = 30 * time.Second
	// guestDelay is how long a redirected host normally takes to log in if it can reach this node.
	guestDelay = time.Second
	// guestMemory is how long a node remembers that a redirected host never logged in.
	guestMemory = 10 * time.Minute
	// asksPerTimeout divides Moving.Patience to give the timeout of one question to another node.
	asksPerTimeout = 5

	// The server answers at most one refused login per refusalPause for each initiator and target, and delays
	// the other answers. If the delay would exceed maxRefusalWait, it closes the connection without an
	// answer.
	refusalPause   = time.Second
	maxRefusalWait = 3 * time.Second
	// currentLimit is how long a node may take to bring its configuration up to date before it refuses a
	// login. The sum of this and maxRefusalWait is below the 5 s login timeout of ESXi.
	currentLimit = 1500 * time.Millisecond
	// maxRefusals limits the number of refused initiators that the server remembers.
	maxRefusals = 1024

	// acceptPause is how long the server stops accepting after an error such as EMFILE.
	acceptPause = 50 * time.Millisecond
)
