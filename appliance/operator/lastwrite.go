package operator

import "slices"

// Inject causes a failure. It avoids the known limit of recovery that docs/internals/storage.md describes: a node whose blocks
// the plan corrupts does not crash within Timeouts.Marker after a write was acknowledged. Writes may still be in flight at the
// crash, and blocks may be corrupted at any time.
func (r *run) Inject(f Failure) error {
	if r.plan.crashesWithRot(f) {
		err := r.until("the last write has its marker", func() (proven bool) {
			r.load.locked(func() { proven = r.Now()-r.load.acknowledged >= r.operator.Marker })
			return proven
		})
		if err != nil {
			return err
		}
	}
	return r.World.Inject(f)
}

// rots reports whether the plan corrupts blocks of a node.
func (p Plan) rots(node string) bool {
	return slices.ContainsFunc(p.Failures, func(f Failure) bool { return f.Kind == Rot && f.Node == node })
}

// crashesWithRot reports whether a failure crashes a node whose blocks the plan corrupts, and leaves bricks to recover.
func (p Plan) crashesWithRot(f Failure) bool {
	switch f.Kind {
	case PowerOff, SystemLost, DriveMissing, NewAddress:
		return p.rots(f.Node)
	case SwapAddresses:
		return p.rots(f.Node) || p.rots(f.Other)
	}
	return false
}
