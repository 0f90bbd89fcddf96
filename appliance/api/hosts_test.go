package api

import "context"

var (
	aGroup = Group{Name: "esx", Initiators: []string{"a"}, Targets: []string{"t"}}
	aShare = Share{Disk: "data", WWID: "60", Export: Export{"t", 3}, Portals: []string{"192.0.2.1:3260"}, Initiators: []string{"esx"}, CHAP: true}
)

func (r *recorder) Groups(context.Context) ([]Group, error) { return []Group{aGroup}, r.note("Groups") }
func (r *recorder) ChangeGroup(_ context.Context, n string, c GroupChange) (Group, error) {
	return aGroup, r.note("ChangeGroup", n, c)
}
func (r *recorder) DeleteGroup(_ context.Context, n string) error { return r.note("DeleteGroup", n) }
func (r *recorder) MaskLUN(_ context.Context, t string, lun uint16, who []string) (Target, error) {
	return aTarget, r.note("MaskLUN", t, lun, who)
}
func (r *recorder) SetCHAPUser(_ context.Context, t, who string, a CHAPAccount) (Target, error) {
	return aTarget, r.note("SetCHAPUser", t, who, a)
}
func (r *recorder) ClearCHAP(_ context.Context, t string) (Target, error) {
	return aTarget, r.note("ClearCHAP", t)
}
func (r *recorder) LimitTarget(_ context.Context, t string, l TargetLimits) (Target, error) {
	return aTarget, r.note("LimitTarget", t, l)
}
func (r *recorder) RenameTarget(_ context.Context, t string, to Rename) (Target, error) {
	return aTarget, r.note("RenameTarget", t, to)
}
func (r *recorder) ShareDisk(_ context.Context, d string, who []string) (Share, error) {
	return aShare, r.note("ShareDisk", d, who)
}
