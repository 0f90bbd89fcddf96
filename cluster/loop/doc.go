// Package loop runs the data path of a node on a few threads, so that a request is not handed from one thread to
// another at each step. Waking a thread costs more CPU time than most steps do.
//
// A Loop waits for sockets and drives in epoll, and then takes a turn. A turn runs the tasks that are ready, in the
// order of their phases. A socket is therefore written once for all the messages that a turn has produced, and a
// journal writes one group for all of the turn's records.
//
//	epoll_wait --> Receive --> Read --> Send --> Store --.
//	    ^                                                |
//	    '------------------------------------------------'
//
// A Task is ordinary sequential code that runs as a coroutine. It returns control to the loop when it calls
// Task.Wait, directly or through a Conn, and must then hold no lock that other tasks need. The code between two such
// calls is a step. Tasks of one loop may run concurrently (see below), so they protect shared data as goroutines do.
//
// # Calls that block
//
// At any time at most one goroutine, the leader, takes the turns of a loop. A task that blocks keeps its goroutine,
// but the lead passes to another goroutine in one of two ways.
//
// A task announces a call that is expected to block, such as a write of the journal, with Task.Block. The lead is
// then vacant during the call. The first event starts a new leader. If no event arrives, the task's goroutine leads
// again after the call, and no other thread has been woken.
//
// Any other step may block in rare cases, for example on a lock whose holder waits for a drive. A watchdog replaces a
// leader that has spent between one and two watchIntervals in one step. The loop then runs each step in a separate
// goroutine, until calmIntervals checks after the end of the stalled step. A drive that hangs therefore delays
// unrelated tasks once, however many tasks it blocks.
package loop
