// Package logins is the part of the cluster state that says who may administer the cluster, and who is told about its
// events. It refers to no other part. The logins of iSCSI hosts are in package exports, and join tokens in package layout.
//
//	state.go          Accounts, and the table of commands
//	access.go         access tokens
//	people.go         users, login links and the OpenID provider
//	destinations.go   webhooks and mail settings; deliveries.go records what each has received
//	secrets.go        the encrypted values among these
package logins
