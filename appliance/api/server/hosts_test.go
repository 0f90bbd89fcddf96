package server

import (
	"context"

	"petal/appliance/api"
)

var (
	aGroup = api.Group{Name: "esx", Initiators: []string{"a"}, Targets: []string{"t"}}
	aShare = api.Share{Disk: "data", WWID: "60", Export: api.Export{Target: "t", LUN: 3},
		Portals: []string{"192.0.2.1:3260"}, Initiators: []string{"esx"}, CHAP: true}
)

func (r *recorder) Groups(context.Context) ([]api.Group, error) {
	return []api.Group{aGroup}, r.note("Groups")
}
func (r *recorder) ChangeGroup(_ context.Context, n string, c api.GroupChange) (api.Group, error) {
	return aGroup, r.note("ChangeGroup", n, c)
}
func (r *recorder) DeleteGroup(_ context.Context, n string) error { return r.note("DeleteGroup", n) }
func (r *recorder) MaskLUN(_ context.Context, t string, lun uint16, who []string) (api.Target, error) {
	return aTarget, r.note("MaskLUN", t, lun, who)
}
func (r *recorder) SetCHAPUser(_ context.Context, t, who string, a api.CHAPAccount) (api.Target, error) {
	return aTarget, r.note("SetCHAPUser", t, who, a)
}
func (r *recorder) ClearCHAP(_ context.Context, t string) (api.Target, error) {
	return aTarget, r.note("ClearCHAP", t)
}
func (r *recorder) LimitTarget(_ context.Context, t string, l api.TargetLimits) (api.Target, error) {
	return aTarget, r.note("LimitTarget", t, l)
}
func (r *recorder) RenameTarget(_ context.Context, t string, to api.Rename) (api.Target, error) {
	return aTarget, r.note("RenameTarget", t, to)
}
func (r *recorder) ShareDisk(_ context.Context, d string, who []string) (api.Share, error) {
	return aShare, r.note("ShareDisk", d, who)
}
