package session

import (
	"testing"

	"petal/target/iscsi"
	"petal/tools/testenv"
)

// TestAbortOfUnreachable checks that the abort of a command that may still take effect gets no answer.
func TestAbortOfUnreachable(t *testing.T) {
	testenv.PastLoss(t)
	inBubble(t, nil, func(r *rig) {
		r.nexus.hold, r.nexus.stubborn, r.nexus.drop = true, true, true
		h := r.command(0x28, 10, 10)
		r.send(h, nil)
		q := r.taskRequest(iscsi.AbortTask)
		q.SetRefITT(h.ITT())
		r.send(q.BHS, nil)
		r.wantNothing()
		r.nexus.completeAll()
		if err := r.wantClosed(); err != ErrUnreachable {
			t.Errorf("ended with %v", err)
		}
	})
}
