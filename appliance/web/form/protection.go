package form

var replicationRows = []row{
	{name: "set-replication", route: "PUT /v1/replications", label: "Replicate", title: "Replicate disks to another cluster", button: "Save",
		command: "petal replicate set {disks}", identity: []string{"disks"}, fixed: map[string]string{"delete_now": ""},
		about: "The other cluster receives snapshots of these disks, all of the same moment, and can take over if this cluster is lost.",
		fields: []field{disksField,
			{key: "to", label: "Nodes of the other cluster", flag: "remote",
				help: "The addresses of their dashboards, such as 198.51.100.7:3261, separated by commas."},
			{key: "token", label: "Token of the other cluster", flag: "remote-token-file", optional: true,
				help: "Create it there, with the role replica. If empty, an existing replication keeps its token."},
			{key: "every_seconds", label: "Send a new snapshot every", initial: "1h", zero: "0",
				help: "Such as 15m or 1d. If empty, the snapshots that you or a schedule take are sent."},
			{key: "keep", label: "Snapshots that the other cluster keeps", flag: "keep-last", initial: "7",
				help: "A lower number takes effect after 24 hours."},
			bandwidthField,
			{key: "names", label: "Names of the replicas", flag: "as", rare: true, follows: "disks",
				help: "One for each disk. If empty, they have the names of the disks."},
			{key: "scheme", label: "Scheme of new replicas", rare: true},
			{key: "class", label: "Class of new replicas", rare: true, help: "A class of the other cluster, such as hdd. Existing replicas keep their class."},
			{key: "sealed_class", label: "Class for their sealed data", rare: true, help: "For replicas with parity: a class of the other cluster."}},
		done: "The replication of {disks} was saved.", next: "replications"},
	{name: "replicate-now", route: "POST /v1/replications/{name}/now", label: "Replicate now", title: "Replicate {disk} now", when: never,
		command: "petal replicate now {disk}", about: "The cluster takes a snapshot, and sends it in the background.",
		done: "A new snapshot of {disk} is being sent.", next: "replications"},
	{name: "delete-replication", route: "DELETE /v1/replications/{name}", label: "Stop replicating", title: "Stop replicating {disk}", when: never,
		command: "petal replicate delete {disk}", confirm: "{disk}",
		about: "This also ends the replication of the disks that are replicated together with it. The replicas remain.",
		done:  "The replication of {disk} has ended.", next: "replications"},
	{name: "take-over", route: "POST /v1/takeover", label: "Take over", title: "Take over replicas", when: "replica",
		command: "petal replicate takeover {disks}", confirm: "yes",
		about: "The replicas become ordinary disks, with the contents of their latest common snapshot. The other cluster can no longer update them.",
		fields: []field{{key: "disks", label: "Replicas", pick: "disk", having: "replica"},
			hostField("they get the access rules of their sources"), initiatorsField, openField,
			{key: "no_export", label: "Do not export them yet", rare: true}},
		done: "Taken over: {disks}."},
	{name: "yield-disks", route: "POST /v1/yield", label: "Yield", title: "Turn disks into replicas", button: "Turn them into replicas",
		when: never, command: "petal replicate yield {disks}",
		confirm: "yes", fields: []field{disksField, {key: "force", label: "Even if hosts use them"}},
		about: "Use this after another cluster has taken over the disks. Hosts lose access to them here. Their present contents are kept as a snapshot.",
		done:  "These disks are now replicas: {disks}."},
}

var (
	credentialsField = field{key: "secret", label: "Credentials for S3", flag: "key-file", help: "As ACCESS-KEY:SECRET-KEY."}
	recipientsField  = field{key: "recipients", label: "Public keys", flag: "recipient",
		help: "The backups are encrypted for these keys, which begin with age1. `petal backup store keygen FILE` creates one on any computer. " +
			"Keep its private key outside the cluster: no backup can be restored without it."}
	authorityField = field{key: "ca", label: "Certificate authorities", kind: lines, flag: "ca-file", file: true, rare: true,
		help: "In PEM, if the server's certificate is not signed by a public authority."}
	bandwidthField = field{key: "limit_bytes_per_second", label: "Bandwidth limit", zero: "0", help: "Such as 50 MiB/s. 0 means no limit.", rare: true}
	verifyField    = field{key: "verify", label: "Read the backups back", spelling: [2]string{"false", "true"},
		help: "The cluster downloads each new backup, and all of them every month, to find damage. Some providers charge for that. A new store has this."}
	saveSettingsField = field{key: "save_settings", label: "Save the cluster's settings", spelling: [2]string{"false", "true"},
		help: "The cluster can then be rebuilt from the store, and the private key also reveals the CHAP secrets. A new store has this."}
	lendKeyField = field{key: "lend_key", label: "Restores may lend the private key to the nodes", spelling: [2]string{"false", "true"},
		help: "The dashboard needs this to restore a backup. Root on a node could steal the key during a restore."}
	whichStoreField = field{key: "store", label: "Store", pick: "store", help: "Needed if the disk is backed up to several stores."}
)

var backupRows = []row{
	{name: "add-backup-store", route: "POST /v1/backup-stores", label: "Add a backup store", button: "Check and add",
		command: "petal backup store add {name} {url}", about: "A store is an S3 bucket, or a directory that all nodes share.",
		fields: []field{nameField, {key: "url", label: "Bucket or directory", help: "s3://BUCKET/PATH, or an absolute path."},
			{key: "endpoint", label: "S3 server", help: "Such as https://s3.eu-central-1.amazonaws.com."}, credentialsField, recipientsField,
			verifyField, saveSettingsField, lendKeyField,
			{key: "region", label: "Region", rare: true, help: "If empty, it is taken from the server's name."}, authorityField, bandwidthField},
		done: "Store {name} was added.", next: "backups", then: []Link{{"Back up disks to it", "do/set-backup-plan?store={name}"}}},
	{name: "change-backup-store", route: "PATCH /v1/backup-stores/{name}", label: "Change", title: "Change {store}", button: "Check and save", primary: true,
		command: "petal backup store set {store}", about: "Empty credentials stay as they are. New keys apply to new backups.",
		fields: []field{credentialsField, recipientsField, verifyField, saveSettingsField, lendKeyField, authorityField, bandwidthField,
			{key: "url", label: "Bucket or directory", rare: true, help: "A new address must lead to the same backups. Nothing is copied."},
			{key: "endpoint", label: "S3 server", rare: true, help: "If you change it, enter the certificate authorities again."},
			{key: "region", label: "Region", rare: true, help: "If empty, it is taken from the server's name."},
			{key: "force", label: "Move it even if backups are missing at the new address", rare: true}},
		fixed: map[string]string{"held_keys": ""},
		done:  "Store {store} was changed."},
	{name: "remove-backup-store", route: "DELETE /v1/backup-stores/{name}", label: "Remove", title: "Remove {store}",
		command: "petal backup store remove {store}", confirm: "{store}",
		about: "The cluster forgets the store and its credentials. The backups in it remain.", done: "Store {store} was removed."},
	{name: "set-backup-plan", route: "PUT /v1/backup-plans", label: "Back up", title: "Back up disks regularly", button: "Save",
		command: "petal backup plan set {disks}", identity: []string{"disks", "store"}, fixed: map[string]string{"delete_now": ""},
		about: "The disks are backed up as of the same moment. After the first backup, only their changes are sent.",
		fields: []field{disksField, {key: "store", label: "Store", pick: "store"},
			{key: "every_seconds", label: "Every", initial: "1d", help: "Such as 4h or 1d."}, atField, zoneField,
			{key: "keep_seconds", label: "Keep each backup for", initial: "30d", help: "After you shorten this time, no backup is deleted for a day."},
			{key: "lock", label: "Lock each backup for that time", flag: "backup-lock", help: "The bucket then refuses to delete it, whoever asks."}},
		explain: func(f *Form) { f.Related = []Link{{"Add a backup store", "do/add-backup-store"}} },
		done:    "The backup plan of {disks} was saved.", next: "backups"},
	{name: "back-up-now", route: "POST /v1/backup-plans/{name}/now", label: "Back up now", title: "Back up {disk} now", when: never,
		command: "petal backup now {disk} [--no-wait]", about: "The cluster takes a snapshot, and backs it up in the background.",
		fields: []field{whichStoreField, {key: "full", label: "Full backup", help: "It depends on no earlier backup."}},
		done:   "A new snapshot of {disk} is being backed up.", next: "backups"},
	{name: "delete-backup-plan", route: "DELETE /v1/backup-plans/{name}", label: "Stop the backups", title: "Stop backing up {disk}", when: never,
		command: "petal backup plan delete {disk}", confirm: "{disk}", fields: []field{whichStoreField},
		about: "This also ends the backups of the other disks of its plan. The existing backups remain in the store, and do not expire.",
		done:  "The backups of {disk} have ended.", next: "backups"},
}
