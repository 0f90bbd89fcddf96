package form

import "petal/appliance/api"

const rolesHelp = "A viewer reads. A creator also creates, grows, snapshots and restores disks. " +
	"An operator also deletes and exports them, and manages hosts and protection. An admin also manages nodes and access."

var (
	madeTokensField = field{key: "made_tokens", label: "Access tokens that it has made", none: "Refuse if there are any",
		help:     "This includes the tokens that those have made. The page of the tokens shows the maker of each.",
		captions: map[string]string{api.RemoveMade: "Revoke them too", api.KeepMade: "Keep them"}}
	userRoleField = field{key: "role", label: "Role", required: true,
		help: rolesHelp}
	passwordField = field{key: "password", label: "Password", required: true, help: "At least 12 characters. The user can change it after logging in."}
)

func groupsField(role string) field {
	return field{key: role + "_groups", label: "Groups of " + role + "s", kind: lines, help: "One in each line, exactly as the provider names it."}
}

var peopleRows = []row{
	{name: "add-user", route: "POST /v1/users", label: "Add a user", button: "Add", command: "petal auth user add {name}", next: "users",
		fields: []field{{key: "name", label: "Name"}, userRoleField, passwordField}, done: "User {name} was added, and can log in at every node."},
	{name: "change-user", route: "PATCH /v1/users/{name}", label: "Role", title: "Change the role of {user}", button: "Save",
		command: "petal auth user set {user}",
		about:   "The role also applies to the user's open logins.", fields: []field{userRoleField}, done: "User {user} has the role {role}."},
	{name: "set-password", route: "PATCH /v1/users/{name}", label: "Password", title: "Set the password of {user}", button: "Save",
		command: "petal auth user passwd {user}", about: "The user's logins end on all nodes.", fields: []field{passwordField},
		done: "User {user} has a new password."},
	{name: "remove-user", route: "DELETE /v1/users/{name}", label: "Remove", title: "Remove {user}",
		command: "petal auth user remove {user}", confirm: "{user}",
		about: "The user's logins end on all nodes.", fields: []field{madeTokensField}, done: "User {user} was removed."},

	{name: "set-oidc", route: "PATCH /v1/oidc", label: "Set up OpenID Connect", button: "Save", command: "petal auth oidc set", next: "users",
		about: "First register petal at the provider as a web application, with the redirect URLs from the page Users.\n" +
			"A person gets the highest role of any of their groups, and cannot log in without one.",
		fields: []field{{key: "issuer", label: "Issuer", required: true, help: "Such as https://login.example.com/realms/staff."},
			{key: "client_id", label: "Client ID", required: true},
			{key: "client_secret", label: "Client secret", help: "If it is empty, the stored one stays. Give it again if the issuer or the CA changes."},
			groupsField("admin"), groupsField("operator"), groupsField("creator"), groupsField("viewer"),
			{key: "groups_claim", label: "Claim with the groups", rare: true, help: "Such as roles or realm_access.roles. The default is groups."},
			{key: "scopes", label: "Scopes", rare: true, help: "Besides openid. The default is profile, email, and groups if the provider offers it."},
			{key: "public", label: "The client has no secret", help: "A stored secret is deleted.", rare: true}, authorityField},
		done: "The login page of every node offers the provider."},
	{name: "remove-oidc", route: "DELETE /v1/oidc", label: "Remove the OpenID provider", button: "Remove", command: "petal auth oidc remove", next: "users",
		confirm: "yes", about: "All logins through the provider end.", fields: []field{madeTokensField}, done: "The OpenID provider was removed."},

	{name: "set-webhook", route: "PUT /v1/notify/webhook", label: "Set the webhook", button: "Save",
		command: "petal cluster notify webhook", next: "notifications",
		about:  "Each alert is posted as JSON, in a form that Slack and Mattermost display. A previous webhook is told of the change.",
		fields: []field{{key: "secret_url", label: "URL", flag: "url-file", help: "It is a secret, and is never shown again."}}, done: "The webhook was set."},
	{name: "remove-webhook", route: "DELETE /v1/notify/webhook", label: "Remove the webhook", button: "Remove", command: "petal cluster notify remove webhook",
		next: "notifications", confirm: "yes", about: "The webhook is told of that, and then gets no further alerts.", done: "The webhook was removed."},
	{name: "set-mail", route: "PATCH /v1/notify/mail", label: "Set up mail", button: "Save", command: "petal cluster notify mail", next: "notifications",
		about:   "The cluster sends each alert to these recipients. If you change existing settings, the previous recipients are told of that.",
		current: mailSettings,
		fields: []field{{key: "to", label: "Recipients", required: true, help: "Mail addresses, separated by commas."},
			{key: "from", label: "Sender", required: true, help: "Such as petal@example.com."},
			{key: "server", label: "Mail server", required: true, help: "Such as smtp.example.com. Add :PORT if it does not use the usual port."},
			{key: "tls", label: "Encryption", help: "The default is STARTTLS.",
				captions: map[string]string{"starttls": "STARTTLS (port 587)", "tls": "TLS (port 465)", "none": "none (port 25)"}},
			{key: "user", label: "User", help: "Leave it empty if the server needs no login."},
			{key: "password", label: "Password", help: "If empty, the stored one stays. Give it again if the server, the encryption or the user changes."}},
		done: "The mail settings were saved."},
	{name: "remove-mail", route: "DELETE /v1/notify/mail", label: "Stop sending mail", button: "Remove", command: "petal cluster notify remove mail",
		next: "notifications", confirm: "yes", about: "The recipients are told of that, and then get no further alerts.",
		done: "The mail settings were removed."},
}

func mailSettings(f *Form) any {
	settings, err := f.client.Notifications().Show(f.ctx)
	f.note(err)
	for _, r := range settings.Receivers {
		if r.Kind == "mail" && r.Source == "cluster" {
			return r
		}
	}
	return api.Receiver{}
}
