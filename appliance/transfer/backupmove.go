package transfer

import (
	"context"
	"fmt"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/plans"
)

// CheckMove checks that the new address of a store leads to its backups. The argument x is the store with the new address, and
// secrets has the credentials for that. If the old address no longer works, CheckMove looks only for those of the plans.
func CheckMove(ctx context.Context, node *cluster.Node, old, x *plans.BackupStore, secrets StoreSecrets) error {
	moved, err := backup.Open(storeConfig(x, secrets))
	if err != nil {
		return err
	}
	defer moved.Close()
	original, _, err := OpenStore(node, old)
	if err == nil {
		defer original.Close()
		err = original.Ping(ctx)
	}
	if err != nil {
		original = nil
		api.Warn(ctx, fmt.Sprintf("only the newest backups of the plans were looked for, because the old address does not work: %v", err))
	}
	lacks, err := moved.CheckCopy(ctx, original, old.Origin, newestBackups(node.State(), old.Name))
	if lacks == "" {
		return err
	}
	return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("%s does not hold the backups of store %s: it lacks %s", x.Place(), x.Name, lacks),
		Advice: "check the address, or copy the files again; --force moves the store anyway, and disks whose last backup is missing begin with a full one"}
}

// newestBackups returns, by disk ID, the ContentsID of the last snapshot that a plan has backed up to a store.
func newestBackups(s *meta.State, store string) map[string]string {
	newest := map[string]string{}
	for _, x := range s.BackupPlans() {
		for _, id := range x.Disks {
			if sent := s.LastBackup(x, id); x.Store == store && sent != nil {
				newest[meta.UUID(id)] = ContentsID(sent)
			}
		}
	}
	return newest
}
