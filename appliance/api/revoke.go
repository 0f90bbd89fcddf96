package api

import "context"

// Revoke is a request to revoke all credentials of the cluster.
type Revoke struct {
	Confirm bool `json:"confirm" doc:"if false, nothing is changed, and the response describes what would happen"`
}

// Revocation lists the tokens that a revocation invalidates, and the secrets that an administrator must change
// afterwards.
type Revocation struct {
	Revoked      bool     `json:"revoked" doc:"false if nothing was changed"`
	AccessTokens []Access `json:"access_tokens" doc:"the tokens to create again"`
	JoinTokens   int      `json:"join_tokens" doc:"how many join tokens could still be used"`
	CHAPTargets  []string `json:"chap_targets" doc:"targets whose CHAP secrets must be changed"`
	CHAPDisks    []string `json:"chap_disks" doc:"unexported disks that still store the CHAP secrets of their last target"`
	Discovery    bool     `json:"discovery_chap" doc:"the CHAP secret of discovery must be changed"`
	Replications []string `json:"replications" doc:"the first disk of each replication whose token must be replaced in the other cluster"`
	BackupStores []string `json:"backup_stores,omitempty" doc:"stores whose credentials and signing key must be replaced"`
	Users        []User   `json:"users,omitempty" doc:"the users to add again"`
	OIDCIssuer   string   `json:"oidc_issuer,omitempty" doc:"the OpenID provider to configure again, with a new client secret"`
	Notify       []string `json:"notify,omitempty" doc:"the kinds of the cluster's notification settings, whose secrets must be changed"`
	Absent       []string `json:"absent_nodes" doc:"members that are not up; they get the new keys when they return"`
}

// Revoke replaces the cluster's certificate authority and the key of its secrets, and deletes all access
// tokens, join tokens and users, and the OpenID provider. It works only on a node's admin socket.
func (c *Client) Revoke(ctx context.Context, r Revoke) (Revocation, error) {
	return get[Revocation](ctx, c, "POST", "/v1/cluster/revoke", r)
}
