package api

import (
	"context"
	"net/url"
	"time"
)

// UserService manages the people who log in to the dashboard.
type UserService interface {
	ListUsers(ctx context.Context) ([]User, error)
	AddUser(ctx context.Context, u NewUser) (User, error)
	ChangeUser(ctx context.Context, name string, c UserChange) (User, error)
	RemoveUser(ctx context.Context, name string, r Removal) error
	CreateLoginLink(ctx context.Context) (LoginLink, error)

	OIDCProvider(ctx context.Context) (OIDCProvider, error)
	SetOIDCProvider(ctx context.Context, c OIDCChange) (OIDCProvider, error)
	RemoveOIDCProvider(ctx context.Context, r Removal) error
}

// User is a person who logs in to the dashboard with a password.
type User struct {
	Name    string    `json:"name"`
	Role    Role      `json:"role" enum:"viewer,creator,operator,admin"`
	Created time.Time `json:"created"`
	Changed time.Time `json:"changed" doc:"when the password was set"`
}

// NewUser is a request to add a user.
type NewUser struct {
	Name     string `json:"name" doc:"letters, digits, '-', '_', '.' and '@'; case is ignored"`
	Role     Role   `json:"role" enum:"viewer,creator,operator,admin"`
	Password string `json:"password" doc:"12 to 256 characters"`
}

// UserChange changes the role or the password of a user. An empty field stays as it is.
type UserChange struct {
	Role     Role   `json:"role,omitempty" enum:"viewer,creator,operator,admin" doc:"also applies to the user's open logins"`
	Password string `json:"password,omitempty" doc:"12 to 256 characters; ends the user's logins on all nodes"`
}

// LoginLink is an address that logs a browser in once, as an admin.
type LoginLink struct {
	URL     string    `json:"url" doc:"its fragment is a secret, which works at the dashboard of any node"`
	Expires time.Time `json:"expires"`
}

// OIDCProvider describes the OpenID Connect provider. Its Issuer is empty if there is none.
type OIDCProvider struct {
	Issuer         string   `json:"issuer,omitempty"`
	ClientID       string   `json:"client_id,omitempty"`
	Confidential   bool     `json:"confidential,omitempty" doc:"a client secret is stored"`
	OwnCA          bool     `json:"own_ca,omitempty" doc:"the provider is verified with stored certificates instead of those of the system"`
	Scopes         []string `json:"scopes,omitempty"`
	GroupsClaim    string   `json:"groups_claim,omitempty"`
	AdminGroups    []string `json:"admin_groups,omitempty"`
	OperatorGroups []string `json:"operator_groups,omitempty"`
	CreatorGroups  []string `json:"creator_groups,omitempty"`
	ViewerGroups   []string `json:"viewer_groups,omitempty"`
	RedirectURLs   []string `json:"redirect_urls" doc:"the addresses to register at the provider, one for each node that answers and has a dashboard"`
}

// OIDCChange configures the OpenID Connect provider. An absent field stays as it is, and an empty list clears it.
type OIDCChange struct {
	Issuer         string    `json:"issuer,omitempty" doc:"the provider's HTTPS address, without /.well-known/openid-configuration"`
	ClientID       string    `json:"client_id,omitempty" doc:"the name of petal at the provider"`
	ClientSecret   string    `json:"client_secret,omitempty" doc:"must be given again if the issuer or the CA changes"`
	Public         bool      `json:"public,omitempty" doc:"the client has no secret; deletes a stored one"`
	AdminGroups    *[]string `json:"admin_groups,omitempty" doc:"members of these groups get the role admin"`
	OperatorGroups *[]string `json:"operator_groups,omitempty" doc:"members of these groups get the role operator"`
	CreatorGroups  *[]string `json:"creator_groups,omitempty" doc:"members of these groups get the role creator"`
	ViewerGroups   *[]string `json:"viewer_groups,omitempty" doc:"members of these groups get the role viewer"`
	GroupsClaim    string    `json:"groups_claim,omitempty" doc:"the claim that lists a person's groups, such as roles or realm_access.roles; default: groups"`
	Scopes         *[]string `json:"scopes,omitempty" doc:"the scopes to request besides openid; default: profile, email, and groups if the provider offers it"`
	CA             []string  `json:"ca,omitzero" doc:"the lines of the certificates in PEM that verify the provider; default: those of the system"`
}

// Users is the client for users and login links.
type Users struct{ c *Client }

// Users returns the client for users and login links.
func (c *Client) Users() Users { return Users{c} }

// List returns the users, sorted by name.
func (u Users) List(ctx context.Context) ([]User, error) {
	return get[[]User](ctx, u.c, "GET", "/v1/users", nil)
}

// Add adds a user, who can then log in at every node.
func (u Users) Add(ctx context.Context, user NewUser) (User, error) {
	return get[User](ctx, u.c, "POST", "/v1/users", user)
}

// Change changes the role or the password of a user. On return, it applies to the user's logins on all nodes that have a quorum.
func (u Users) Change(ctx context.Context, name string, change UserChange) (User, error) {
	return get[User](ctx, u.c, "PATCH", "/v1/users/"+url.PathEscape(name), change)
}

// Remove removes a user, and ends the user's logins. It refuses a user who has made an access token that is valid.
func (u Users) Remove(ctx context.Context, name string) error {
	return u.RemoveWith(ctx, name, Removal{})
}

// RemoveWith is like Remove, and says what becomes of the user's access tokens.
func (u Users) RemoveWith(ctx context.Context, name string, r Removal) error {
	return u.c.call(ctx, "DELETE", "/v1/users/"+url.PathEscape(name)+r.query(), nil, nil)
}

// Link creates a link that logs in once. It works only on the admin socket of a node that has a dashboard.
func (u Users) Link(ctx context.Context) (LoginLink, error) {
	if u.c.Remote() {
		return LoginLink{}, &Error{Kind: Forbidden, Message: "no token can create a login link", Advice: "run the command as root on a node"}
	}
	return get[LoginLink](ctx, u.c, "POST", "/v1/login-links", nil)
}

// OIDC is the client for the settings of OpenID Connect.
type OIDC struct{ c *Client }

// OIDC returns the client for the settings of OpenID Connect.
func (c *Client) OIDC() OIDC { return OIDC{c} }

// Show returns the settings, without the client secret.
func (o OIDC) Show(ctx context.Context) (OIDCProvider, error) {
	return get[OIDCProvider](ctx, o.c, "GET", "/v1/oidc", nil)
}

// Set changes the settings. If the issuer or the CA changes, the node first checks that it reaches the provider.
func (o OIDC) Set(ctx context.Context, change OIDCChange) (OIDCProvider, error) {
	return get[OIDCProvider](ctx, o.c, "PATCH", "/v1/oidc", change)
}

// Remove deletes the settings, and ends the logins that came through the provider. It is refused if such a login has made an
// access token that is valid.
func (o OIDC) Remove(ctx context.Context) error { return o.RemoveWith(ctx, Removal{}) }

// RemoveWith is like Remove, and says what becomes of those access tokens.
func (o OIDC) RemoveWith(ctx context.Context, r Removal) error {
	return o.c.call(ctx, "DELETE", "/v1/oidc"+r.query(), nil, nil)
}
