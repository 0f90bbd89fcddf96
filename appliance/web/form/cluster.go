package form

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

var clusterRows = []row{
	{name: "doctor", route: "POST /v1/doctor", label: "Check the machines and the network", button: "Run the checks",
		command: "petal status doctor", next: "nodes",
		about: "All nodes examine their machines, their drives and the network between them. This takes a few seconds, and hosts keep working.",
		report: reporting(func(_ *Form, x api.Checkup, r *Result) {
			r.Done, r.Findings = "The checks are complete, with "+phrase.Count(len(x.Findings), "finding")+".", x.Findings
			r.Facts = []Fact{{Label: "Checked", Text: strings.Join(x.Checked, ", ")}}
		})},
	{name: "diagnostics", route: "GET /v1/diagnostics", label: "Show the configuration and the log", button: "Show",
		about: "This shows the configuration and the recent log of the node that serves this page, without secrets. " +
			"For a bug report, `petal debug bundle` collects these and more into one file.",
		done: "This is the present state of the node.", next: "nodes", report: reporting(func(_ *Form, x api.Diagnostics, r *Result) {
			settings, _ := json.MarshalIndent(x.Config, "", "  ")
			r.Facts = []Fact{{"Configuration", string(settings), true}, {"Log", x.Log, true}, {"Build", x.Build, true}}
		})},
	{name: "test-notifications", route: "POST /v1/notify/test", label: "Send a test notification", button: "Send", command: "petal cluster notify test",
		about: "The node that serves this page sends a test message to each receiver.", done: "The test is complete.",
		report: reporting(func(_ *Form, all []api.Notified, r *Result) {
			for _, x := range all {
				r.Facts = append(r.Facts, Fact{Label: x.Receiver, Text: cmp.Or(x.Error, "accepted the message")})
				if x.Error != "" {
					r.Warnings = append(r.Warnings, "The "+x.Receiver+" receiver did not get the message.")
				}
			}
		})},
	{name: "scrub-now", route: "POST /v1/scrub", label: "Scrub now", command: "petal cluster scrub now", done: "The scrub has begun.", next: "scrub",
		about: "A scrub reads and verifies all stored data, and repairs damaged copies from the others. Hosts keep working."},
	{name: "change-scrub", route: "PATCH /v1/scrub", label: "Change the scrub", button: "Save", command: "petal cluster scrub set", next: "scrub",
		fields: []field{{key: "every_seconds", label: "Scrub all data every", zero: "off", help: "Such as 14d. If empty, scrubs run only on request."},
			{key: "rate", label: "Rate for each drive", required: true, help: "Such as 64 MiB/s."},
			{key: "between", label: "Hours", required: true, help: "In UTC, such as 22:00-06:00, or always."}},
		done: "The settings of the scrub were changed."},
	{name: "rebalance-now", route: "POST /v1/rebalance", label: "Rebalance now", command: "petal cluster rebalance now", next: "jobs",
		about: "Data moves until each disk is spread evenly over the nodes. Hosts keep working.", done: "The rebalance has begun."},
	{name: "set-rebalance", route: "PUT /v1/rebalance", label: "Turn automatic rebalancing on or off", button: "Save", command: "petal cluster rebalance {on}",
		about:  "While it is off, data moves only to replace missing copies or to drain a node.",
		fields: []field{{key: "on", label: "Automatic rebalancing", kind: yesNo, spelling: [2]string{"off", "on"}, required: true}},
		current: func(f *Form) any {
			moves, err := f.client.Moves(f.ctx)
			f.note(err)
			return tree{"on": moves.Rebalance}
		}, done: "Automatic rebalancing is {on}.", next: "settings"},
	{name: "change-cluster", route: "PATCH /v1/cluster", label: "Change the time scale", button: "Save", command: "petal cluster set", next: "settings",
		about: "The time scale multiplies the cluster's leases and timeouts. Raise it if slow machines lose their leases; a failover then takes longer.\n" +
			"A host that loses a path must wait 5 seconds times the scale before it retries on another. Raise the hosts' timeouts before you raise the scale.",
		fields:  []field{{key: "time_scale", label: "Time scale", required: true, help: "From 0.1 to 100."}},
		current: clusterSettings, done: "The time scale is changing to {time_scale}."},
	{name: "require-encryption", route: "PATCH /v1/cluster", label: "Require encrypted drives", button: "Save", command: "petal cluster set", next: "settings",
		about: "New disks then use only encrypted drives. A drive that is not encrypted keeps its data until you drain or replace it.",
		fields: []field{{key: "encrypted", label: "Encryption is required", spelling: [2]string{"false", "true"},
			captions: map[string]string{"false": "no", "true": "yes"}}},
		current: clusterSettings, done: "The requirement of encryption was changed."},
	{name: "accept-loss", route: "POST /v1/loss", label: "Give up lost nodes and drives", button: "Give up the data", when: never,
		command: "petal cluster accept-loss {nodes} [--yes]", confirm: "lose data", fixed: map[string]string{"dry_run": ""},
		about: "The cluster waits for a node that is down, or a drive that has failed, if it may have the only good copy of some data. " +
			"This ends the wait, and cannot be undone. Hosts get an I/O error when they read a lost block.",
		fields: []field{{key: "nodes", label: "Nodes", required: true,
			help: "Their names, separated by commas. Of a node that is up, only the failed drives are given up."},
			{key: "older_copies", label: "Give up older copies instead", rare: true,
				help: "A drive that has returned keeps an older copy of lost blocks. This gives up the copies on drives in service."},
			{key: "away_copies", label: "Give up copies that are away instead", rare: true,
				help: "A drive that was given up may still return with lost blocks. This gives up its copy too, unless it has returned already."}},
		explain: explainLoss, done: "The data on {nodes} was given up.", report: reporting(func(_ *Form, x api.AcceptedLoss, r *Result) {
			r.Done, r.Warnings = "Given up: "+cmp.Or(phrase.And(x.GivenUp), "nothing")+".", append(r.Warnings, x.Losses...)
		})},
	{name: "force-link", route: "POST /v1/links/{name}/force", label: "Use an outdated copy", title: "Use an outdated copy of {link}",
		command: "petal cluster link force {link} --accept-loss", confirm: "{link}", fixed: map[string]string{"accept_loss": "yes"},
		about: "All writes that the chosen node has missed are lost, and the other copies are replaced if they ever return. " +
			"If at all possible, start the nodes that have a current copy instead.",
		fields: []field{{key: "node", label: "Use the copy on", flag: "copy-on", pick: "node"}}, done: "Link {link} now uses the copy on {node}."},
}

func clusterSettings(f *Form) any {
	st, err := f.client.Status(f.ctx)
	f.note(err)
	return api.ClusterChange{TimeScale: cmp.Or(st.Cluster.TimeScale, &api.TimeScale{}).Scale, Encrypted: &st.Cluster.Encrypted}
}

// explainLoss shows what would be lost, and selects the nodes that the cluster is waiting for.
func explainLoss(f *Form) {
	if f.posted != nil {
		return
	}
	older := slices.Contains(f.values["older_copies"], "yes")
	away := slices.Contains(f.values["away_copies"], "yes")
	plan, err := f.client.AcceptLoss(f.ctx, api.AcceptLoss{Nodes: f.values["nodes"], OlderCopies: older, AwayCopies: away, DryRun: true})
	f.note(err)
	if f.values["nodes"] = plan.Nodes; err == nil && len(plan.Nodes) == 0 {
		f.About = append(f.About, "The cluster is not waiting for data on any node or drive.")
	}
	for _, loss := range plan.Losses {
		f.About = append(f.About, "Lost: "+loss+".")
	}
}

var (
	quotaField = field{key: "quota", label: "Quota", zero: "none",
		help: "Such as 2 TiB. It limits the total size of the token's replicas, or of the disks that have its prefix."}
	keepForField = field{key: "keep_for_seconds", label: "Keep released snapshots for", rare: true,
		help: "Only for the role replica: how long a snapshot stays after the sender no longer wants it. A new token has 7d."}
	followField = field{key: "follow_rules", label: "The sender may change access rules", kind: yesNo, rare: true,
		help: "Only for the role replica."}
)

var accessRows = []row{
	{name: "create-token", route: "POST /v1/access", label: "Create an access token", button: "Create",
		command: "petal auth token create {name}", next: "tokens",
		about: "A token lets a program use the API, or the command petal from another machine.",
		fields: []field{nameField,
			{key: "role", label: "Role", help: rolesHelp + " replica is for another cluster that replicates to this one."},
			{key: "host", label: "Only for the host", pick: "host", none: "None: the token is not for a host",
				help: "The token reaches only the disks and the secret of this host. The role viewer is enough for petal attach."},
			{key: "seconds", label: "Expires after", flag: "expires", help: "Such as 90d. If empty, it never expires."},
			{key: "prefix", label: "Prefix", rare: true, help: "The token may use only the disks and targets whose names begin with this text."},
			rarely(quotaField), keepForField, followField},
		done: "Token {name} was created. Copy it now: it is not shown again."},
	{name: "change-token", route: "PATCH /v1/access/{name}", label: "Limits", title: "Change the limits of {token}", button: "Save", primary: true,
		command: "petal auth token set {token}", fields: []field{quotaField, keepForField, followField}, done: "The limits of token {token} were changed."},
	{name: "remove-token", route: "DELETE /v1/access/{name}", label: "Revoke", title: "Revoke {token}", primary: true,
		command: "petal auth token remove {token}",
		confirm: "{token}", about: "All logins and transfers that use the token end.", fields: []field{madeTokensField}, done: "Token {token} was revoked."},
}
