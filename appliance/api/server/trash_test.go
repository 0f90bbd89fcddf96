package server

import (
	"context"

	"petal/appliance/api"
)

var (
	aTrash        = api.Trash{Keep: 60, Next: &api.PendingKeep{From: then}, Entries: 1, Used: 3, Locked: 2}
	aTrashEntries = []api.TrashEntry{{Name: "data~1", Disk: "data", Cause: "delete", Health: "healthy", Since: then, Expires: then}}
	anEmptied     = api.Emptied{Deleted: []string{"data~1"}}
)

func (r *recorder) Trash(context.Context) (api.Trash, error) { return aTrash, r.note("Trash") }
func (r *recorder) SetTrash(_ context.Context, c api.TrashChange) (api.Trash, error) {
	return aTrash, r.note("SetTrash", c)
}
func (r *recorder) TrashEntries(context.Context) ([]api.TrashEntry, error) {
	return aTrashEntries, r.note("TrashEntries")
}
func (r *recorder) RestoreTrash(_ context.Context, entry string, x api.Restore) (api.Restored, error) {
	return api.Restored{Disk: x.As}, r.note("RestoreTrash", entry, x)
}
func (r *recorder) EmptyTrash(_ context.Context, entry string) (api.Emptied, error) {
	return anEmptied, r.note("EmptyTrash", entry)
}
