// Package times defines the clock that a node's components use, and the intervals on which the cluster's
// safety and timeouts depend. All nodes of a cluster use the same Times. Scale stretches all intervals
// together for slow machines.
package times

import (
	"fmt"
	"time"
)

// Clock provides monotonic time and timers. Real is the machine's clock; the simulator has its own. A node's
// components use no other source of time.
type Clock interface {
	// Now returns the time since a fixed point in the past, including time spent suspended (CLOCK_BOOTTIME).
	// It never decreases.
	Now() time.Duration
	// AfterFunc calls f once, d from now, from any goroutine.
	AfterFunc(d time.Duration, f func()) Timer
}

// Timer is a scheduled call.
type Timer interface {
	// Stop prevents the call. It returns false if the call has already started or was already stopped.
	Stop() bool
}

// Times are the intervals of a cluster.
type Times struct {
	Lease     time.Duration // validity of a lease, from the time its request was sent
	Renewal   time.Duration // interval between lease requests
	Guard     time.Duration // time after which the leader considers a lease that it has granted to be expired
	Collect   time.Duration // how long the leader gathers requests for one quorum round
	Tick      time.Duration // interval of raft's ticks
	Heartbeat time.Duration // interval of raft's heartbeats
	Election  time.Duration // raft's minimum election timeout; the maximum is twice this
	// Admission is the age above which a head rejects a message (R13). A head also admits no command if less
	// than this time is left of its lease.
	Admission time.Duration
	Command   time.Duration // a coordinator does not resend commands older than this (R13)
	Complain  time.Duration // a member complains about another member if it cannot replicate to it for this long
	Barrier   time.Duration // timeout of a barrier
	Replace   time.Duration // a voter that is down for this long is replaced
}

// Default returns the times of docs/internals/protocol.md.
func Default() Times {
	return Times{
		Lease: 2 * time.Second, Renewal: 250 * time.Millisecond, Guard: 2250 * time.Millisecond, Collect: 50 * time.Millisecond,
		Tick: 50 * time.Millisecond, Heartbeat: 100 * time.Millisecond, Election: 500 * time.Millisecond,
		Admission: time.Second, Command: 4 * time.Second, Complain: 2 * time.Second, Barrier: 10 * time.Second, Replace: 5 * time.Minute,
	}
}

// Scale multiplies every interval by f > 0.
func (t Times) Scale(f float64) Times {
	for _, d := range t.all() {
		*d = time.Duration(float64(*d) * f)
	}
	return t
}

func (t *Times) all() []*time.Duration {
	return []*time.Duration{
		&t.Lease, &t.Renewal, &t.Guard, &t.Collect, &t.Tick, &t.Heartbeat, &t.Election,
		&t.Admission, &t.Command, &t.Complain, &t.Barrier, &t.Replace,
	}
}

// Check verifies the relations between the intervals that the protocol requires. The error names the first
// one that is violated.
func (t Times) Check() error {
	for _, d := range t.all() {
		if *d <= 0 {
			return fmt.Errorf("times: an interval of %v is not positive", *d)
		}
	}
	for _, r := range []struct {
		holds     bool
		rule, why string
	}{
		{t.Guard >= t.Lease+t.Lease/50+t.Lease/10, "guard >= lease + 12 %",
			"each clock may drift by 1 %, and a lease must expire for its holder before it expires for the leader"},
		{t.Renewal <= t.Lease/4, "renewal <= lease / 4", "a lease must survive a few lost renewals"},
		{t.Collect < t.Renewal, "collect < renewal", "a renewal must be answered before the next"},
		{2*t.Election < t.Lease, "2 x election < lease", "losing the raft leader alone must not make any lease expire"},
		{t.Heartbeat >= t.Tick && t.Heartbeat%t.Tick == 0, "heartbeat is a multiple of tick", "raft counts ticks"},
		{t.Election >= 4*t.Heartbeat, "election >= 4 x heartbeat", "one lost heartbeat must not end a term"},
		{t.Admission < t.Lease, "admission < lease", "a node accepts requests only while more than the admission window remains of its lease"},
		{t.Command > t.Guard+t.Admission/2, "command > guard + admission / 2", "a command must survive a failover"},
		{t.Command/2 <= t.Lease, "command <= 2 x lease",
			"nodes agree only on the lease, and must remember a command for as long as another node may resend it"},
		{t.Replace > 4*t.Guard, "replace > 4 x guard", "a node that restarts must not lose its vote"},
	} {
		if !r.holds {
			return fmt.Errorf("times: the rule \"%s\" is violated: %s", r.rule, r.why)
		}
	}
	return nil
}
