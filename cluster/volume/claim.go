package volume

import (
	"math"
	"time"

	"petal/cluster/meta/disks"
)

// Claim holds the conditions under which a host's command may change data. It is the same type as lun.Claim, which
// documents the fields.
type Claim = struct {
	Generation uint64
	Age        time.Duration
	Renew      func() (age time.Duration, err error)
}

// Unconditional is the claim of a change for which no host waits, such as that of a background job. The age of each
// op then counts from its own start.
var Unconditional = Claim{Generation: math.MaxUint64}

// Generation returns the index of the cluster state that this node's volumes have.
func (v *Volume) Generation() uint64 { return v.c.volumes.now.Load().Index() }

// Honours reports whether a claim allows a change under the given version of the volume's disk.
func (v *Volume) Honours(claim Claim, d *disks.Disk) bool {
	st := v.state.Load()
	return st.revoked >= d.Revoked && claim.Generation >= st.revokedAt
}

// checkClaim is checkWrite for a change with a claim. A command that arrived before a rollback or a revocation is
// treated like an op that was in flight at the time.
func (v *Volume) checkClaim(st *volumeState, claim Claim, off, n uint64) error {
	if claim.Generation < st.revokedAt {
		return ErrBusy
	}
	return v.checkWrite(st, off, n)
}

// sendBy returns the time after which no op of a change may be sent (R13). It asks for the claim's age again after it has read the
// clock, because this thread may have stalled since the claim was made.
func (c *Coordinator) sendBy(claim Claim) time.Duration {
	now, age := c.clock.Now(), claim.Age
	if claim.Renew != nil {
		present, _ := claim.Renew() // an error does not stop a change that has been admitted
		age = max(age, present)
	}
	return now - age + c.ageMax()
}
