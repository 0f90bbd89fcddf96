package rebuild

import (
	"cmp"
	"context"
	"slices"

	"petal/appliance/api"
	"petal/cluster/meta/disks"
)

// protection is what the new cluster has of stores, plans, schedules and locks. These are restored by adding what is missing,
// so that a repeated run keeps the changes that an administrator has made since the first.
type protection struct {
	done      names
	whole     names             // those that are done, or have arrived with their whole group
	ids       map[string]string // of all disks, by the names that this run knows for them
	stores    map[string]bool
	plans     []api.NewBackupPlan // without those of policies
	schedules []api.Schedule
	autoLocks map[string]bool
}

// names has the present names of some disks, by their saved names.
type names map[string]string

// prepareProtection restores the settings of the cluster and the store, and reads the plans that exist.
func (r *run) prepareProtection(ctx context.Context) error {
	var locks api.Locks
	var trash api.Trash
	var plans []api.BackupPlan
	x, s := &r.protection, r.settings
	if err := retry(ctx, func() error {
		var errs [4]error
		locks, errs[0] = r.node.Locks(ctx)
		trash, errs[1] = r.node.Trash(ctx)
		plans, errs[2] = r.node.BackupPlans(ctx)
		x.schedules, errs[3] = r.node.Schedules(ctx)
		return cmp.Or(errs[:]...)
	}); err != nil {
		return err
	}
	x.done, x.stores, x.autoLocks = names{}, map[string]bool{}, map[string]bool{}
	for name, d := range r.here.byName {
		x.ids[name] = d.ID
	}
	for _, d := range s.Disks {
		if now, exists := r.here.byID[d.ID]; exists && !disks.IsRestoring(now.Name) {
			if x.whole[d.Name] = now.Name; r.here.isDone(now) {
				x.done[d.Name] = now.Name
			}
		}
	}
	for _, store := range r.here.stores {
		x.stores[store.Name] = true
	}
	for _, plan := range plans {
		if plan.Policy == "" {
			x.plans = append(x.plans, plan.NewBackupPlan)
		}
	}
	for _, d := range locks.Disks {
		x.autoLocks[d.Disk] = d.Auto != nil
	}
	if s.LockLimit > locks.Limit {
		r.try(ctx, "the limit of locks", func() error { return r.node.SetLockLimit(ctx, api.Lock{For: s.LockLimit}) })
	}
	if s.TrashKeep > trash.Keep {
		r.try(ctx, "the trash", func() error { return only(r.node.SetTrash(ctx, api.TrashChange{Keep: s.TrashKeep})) })
	}
	if !x.stores[r.store.Name] {
		x.stores[r.store.Name] = r.try(ctx, "store "+r.store.Name, func() error { return r.addStore(ctx) })
	}
	return nil
}

// addStore adds the store at the place from which it is being read. It gets a new origin, so neither cluster can prune the backups
// of the other.
func (r *run) addStore(ctx context.Context) error {
	n, old := r.config.Place, r.store
	n.Name, n.Recipients, n.Limit = old.Name, old.Recipients, old.Limit
	n.Verify, n.LendKey, n.SaveSettings = &old.Verify, old.LendKey, &old.SaveSettings
	if _, err := r.node.AddBackupStore(ctx, n); !api.IsKind(err, api.Exists) { // the answer to an earlier attempt may have been lost
		return err
	}
	return nil
}

// try performs a step, and records its failure.
func (r *run) try(ctx context.Context, what string, step func() error) bool {
	err := retry(ctx, step)
	if err != nil && ctx.Err() == nil {
		r.failed(what, err)
	}
	return err == nil
}

func only[T any](_ T, err error) error { return err }

func (r *run) hasOwnPlan(m *member) bool {
	return slices.ContainsFunc(r.settings.Plans, func(x BackupPlan) bool { return x.Policy == "" && slices.Contains(x.Disks, m.Name) })
}

// present returns the present names of those disks that the map has.
func (n names) present(saved []string) (list []string) {
	for _, name := range saved {
		if now, ok := n[name]; ok {
			list = append(list, now)
		}
	}
	return list
}

// rename records that a disk of a whole group has got its saved name.
func (x *protection) rename(saved string) {
	for _, plan := range x.plans {
		if at := slices.Index(plan.Disks, x.whole[saved]); at >= 0 {
			plan.Disks[at] = saved
		}
	}
	x.ids[saved] = x.ids[x.whole[saved]]
	x.whole[saved] = saved
}

// maxBound is the number of disks whose names and IDs fit into the headers of a request.
const maxBound = 128

// tryFor is like try for a request that names some disks. It fails if another disk has taken one of the names. The node checks
// the last maxBound names together with the change. The others are checked before and after it.
func (r *run) tryFor(ctx context.Context, what string, disks []string, request func(context.Context) error) bool {
	split, bound := max(0, len(disks)-maxBound), ctx
	for _, name := range disks[split:] {
		if id, known := r.protection.ids[name]; known {
			bound = api.BindDisk(bound, name, id)
		}
	}
	return r.try(ctx, what, func() error {
		if err := r.checkNames(ctx, disks[:split]); err != nil {
			return err
		}
		if err := request(bound); err != nil {
			return err
		}
		return r.checkNames(ctx, disks[:split])
	})
}

// checkNames returns an error if another disk has taken one of some names.
func (r *run) checkNames(ctx context.Context, names []string) error {
	if len(names) == 0 {
		return nil
	}
	all, err := r.node.Disks(ctx)
	for _, d := range all {
		if id, known := r.protection.ids[d.Name]; known && id != d.ID && slices.Contains(names, d.Name) {
			return refuse(api.InUse, "check the names with `petal disk list` before you repeat the command",
				"another disk has taken the name %s while the command was running", d.Name)
		}
	}
	return err
}

// protect adds the disks of a group that have just been exported to their plans and schedules, and turns their automatic locks
// on. If the group is nil, it does that for all disks that are done, because an earlier run may have ended before it.
func (r *run) protect(ctx context.Context, g *group) {
	r.mu.Lock()
	defer r.mu.Unlock()
	x, fresh := &r.protection, map[string]bool{}
	for _, m := range cmp.Or(g, &group{}).members {
		if m.State == Restored {
			x.done[m.Name], fresh[m.Name] = m.Name, true
		}
	}
	concerns := func(disks ...string) bool {
		return g == nil || slices.ContainsFunc(disks, func(name string) bool { return fresh[name] })
	}
	r.setPlans(ctx, g)
	for _, saved := range r.settings.Schedules {
		if concerns(saved.Disks...) {
			r.setSchedule(ctx, saved)
		}
	}
	for _, d := range r.settings.Disks {
		if name, done := x.done[d.Name]; done && d.AutoLock > 0 && !x.autoLocks[name] && concerns(d.Name) {
			x.autoLocks[name] = r.tryFor(ctx, "the automatic lock of disk "+name, []string{name}, func(ctx context.Context) error {
				return only(r.node.SetAutoLock(ctx, name, api.Lock{For: d.AutoLock}))
			})
		}
	}
}

// setPlans sets the plans that the disks of a group, or all if it is nil, had apart from policies.
func (r *run) setPlans(ctx context.Context, g *group) {
	for _, saved := range r.settings.Plans {
		concerns := g == nil || slices.ContainsFunc(g.members, func(m *member) bool { return slices.Contains(saved.Disks, m.Name) })
		if saved.Policy == "" && r.protection.stores[saved.Store] && concerns {
			r.setPlan(ctx, saved.NewBackupPlan)
		}
	}
}

// setPlan gives the disks of a saved plan that have no plan for its store that plan, or the one that its other disks have.
func (r *run) setPlan(ctx context.Context, plan api.NewBackupPlan) {
	x := &r.protection
	disks, at := x.whole.present(plan.Disks), -1
	for i, has := range x.plans {
		if rest := without(disks, has.Disks); has.Store == plan.Store && len(rest) < len(disks) {
			disks, at = rest, i
		}
	}
	if len(disks) == 0 {
		return
	}
	if plan.Disks = nil; at >= 0 {
		plan = x.plans[at]
	}
	plan.Disks, plan.DeleteNow = slices.Concat(plan.Disks, disks), false
	set := func(ctx context.Context) error { return only(r.node.SetBackupPlan(ctx, plan)) }
	if r.tryFor(ctx, "the backups of disk "+disks[0]+" to store "+plan.Store, plan.Disks, set) {
		x.plans = put(x.plans, at, plan)
	}
}

func (r *run) setSchedule(ctx context.Context, schedule api.Schedule) {
	x := &r.protection
	disks := x.done.present(schedule.Disks)
	at := slices.IndexFunc(x.schedules, func(has api.Schedule) bool { return has.Name == schedule.Name })
	if schedule.Disks = nil; at >= 0 {
		schedule = x.schedules[at]
	}
	if disks = without(disks, schedule.Disks); len(disks) == 0 {
		return
	}
	schedule.Disks, schedule.DeleteNow = slices.Concat(schedule.Disks, disks), false
	set := func(ctx context.Context) error { return only(r.node.SetSchedule(ctx, schedule)) }
	if r.tryFor(ctx, "schedule "+schedule.Name, schedule.Disks, set) {
		x.schedules = put(x.schedules, at, schedule)
	}
}

// setPolicies creates the policies that are missing, and adds the members that do not match by themselves.
func (r *run) setPolicies(ctx context.Context) {
	var existing []api.Policy
	if len(r.settings.Policies) == 0 || !r.try(ctx, "the policies", func() (err error) { existing, err = r.node.Policies(ctx); return err }) {
		return
	}
	for _, policy := range r.settings.Policies {
		add := r.protection.done.present(policy.Add)
		if at := slices.IndexFunc(existing, func(has api.Policy) bool { return has.Name == policy.Name }); at >= 0 {
			if policy, add = existing[at].NewPolicy, without(add, existing[at].Disks); len(add) == 0 {
				continue
			}
		}
		policy.Add, policy.DeleteNow = add, false
		r.tryFor(ctx, "policy "+policy.Name, add, func(ctx context.Context) error { return only(r.node.SetPolicy(ctx, policy)) })
	}
}

func without(list, others []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(name string) bool { return slices.Contains(others, name) })
}

// put replaces an element of a list, or appends one if the index is negative.
func put[T any](list []T, at int, x T) []T {
	if at < 0 {
		return append(list, x)
	}
	list[at] = x
	return list
}
