package form

var restoreRows = []row{
	{name: "restore-backup", route: "POST /v1/restores", label: "Restore a backup", button: "Restore", when: never,
		command: "petal backup restore {store} {backup} {name} --lend-key [--no-wait]",
		about: "The cluster creates a new disk from the backup, in the background. It gets the labels, limits and scheme of the original.\n" +
			"The nodes keep the private key in memory until the restore ends. Meanwhile, root on a node could use it to read all backups.",
		fixed: map[string]string{"id": "", "labels": "", "limits.iops": "", "limits.bandwidth": "", "limits.burst": "",
			"write_back": "", "read_only": "", "offload_by_map": ""},
		fields: []field{{key: "store", label: "Store", pick: "store"},
			{key: "backup", label: "Backup", help: "DISK@ID, or only the disk for its newest backup. The page of a store lists them."},
			{key: "name", label: "Name of the new disk"},
			hostField("the disk is not exported"),
			{key: "secret_key", label: "Private key", flag: "identity",
				help: "Paste the file that `petal backup store keygen` has written, and no other keys."},
			{key: "default_settings", label: "Without the settings of the original",
				help: "For a trial or a scratch copy, which then joins no policy by a label."},
			{key: "scheme", label: "Scheme", rare: true}, classField, sealedField,
			{key: "home", label: "Home", pick: "node", options: []string{"auto"}, rare: true},
			{key: "origin", label: "Origin", rare: true, help: "Needed for a backup that another cluster has made."},
			{key: "salvage", label: "If the backup is damaged, restore the rest", rare: true, help: "Hosts get an I/O error when they read a lost range."}},
		explain: explainLending, done: "Disk {name} is being restored.", next: "backups"},
	{name: "serve-backup", label: "Get files from a backup", command: "petal backup serve {store} {backup}",
		about: "The command below presents a backup as a read-only iSCSI disk with a new CHAP secret, and prints how to log in to it. " +
			"Only the data that you read is downloaded. Run it as root on a node, and end it when you have copied the files.\n" +
			"Without a command, restore the backup as a new disk for a host, copy the files there, and delete that disk.",
		fields: []field{{key: "store", label: "Store", pick: "store", required: true},
			{key: "backup", label: "Backup", required: true, help: "DISK@ID, or only the disk for its newest backup."},
			{key: "identity", label: "File with the private key", initial: "identity.txt", required: true},
			{key: "portal", label: "Listen at", help: "An address of the node. If empty, only the node itself can log in."},
			{key: "scratch", label: "Directory for temporary writes", help: "A file system that was mounted needs this, such as /var/tmp."}},
		next: "backups"},
	{name: "cancel-restore", route: "DELETE /v1/restores/{name}", label: "Cancel a restore", title: "Cancel {restore}", button: "Cancel the restore",
		command: "petal backup cancel {restore}", about: "The data that has been restored so far is deleted, unless the disk is complete. The backup remains.",
		done: "The restore of {restore} was cancelled.", next: "backups"},
}

// explainLending says so before the user enters a private key, if the chosen store will refuse it.
func explainLending(f *Form) {
	for _, store := range f.offered(field{pick: "store"}) {
		if store.Value == f.value("store") && store.object["lend_key"] != true {
			f.About = append(f.About, f.expand("Store {store} does not allow lending the key, so this form will be refused. "+
				"Change the store, or run the command below without `--lend-key`, which keeps the key out of the cluster."))
			f.Related = []Link{{"Change the store", f.address("do/change-backup-store?store={store}")}}
		}
	}
}
