package server

import (
	"context"

	"petal/appliance/api"
)

// userRoutes shows the names of users only to admins, because a name is half of a login.
func userRoutes(s api.UserService) []route {
	return []route{
		{admin, wholeCluster, "GET /v1/users", "list users", plain(s.ListUsers)},
		{admin, wholeCluster, "POST /v1/users", "add user", body(s.AddUser)},
		{admin, wholeCluster, "PATCH /v1/users/{name}", "change user", nameBody(s.ChangeUser)},
		{admin, wholeCluster, "DELETE /v1/users/{name}", "remove user", action(func(ctx context.Context, in *byRemoval) error {
			return s.RemoveUser(ctx, in.Name, in.Removal)
		})},
		{onSocket, wholeCluster, "POST /v1/login-links", "create login link", plain(s.CreateLoginLink)},
		{admin, wholeCluster, "GET /v1/oidc", "show oidc provider", plain(s.OIDCProvider)},
		{admin, wholeCluster, "PATCH /v1/oidc", "set oidc provider", body(s.SetOIDCProvider)},
		{admin, wholeCluster, "DELETE /v1/oidc", "remove oidc provider", action(func(ctx context.Context, in *api.Removal) error {
			return s.RemoveOIDCProvider(ctx, *in)
		})},
	}
}

func notifyRoutes(s api.NotifyService) []route {
	return []route{
		{viewer, wholeCluster, "GET /v1/notify", "show notifications", plain(s.NotifySettings)},
		{admin, wholeCluster, "PUT /v1/notify/webhook", "set webhook", body(s.SetWebhook)},
		{admin, wholeCluster, "DELETE /v1/notify/webhook", "remove webhook", plainAction(s.RemoveWebhook)},
		{admin, wholeCluster, "PATCH /v1/notify/mail", "set mail", body(s.SetMail)},
		{admin, wholeCluster, "DELETE /v1/notify/mail", "remove mail", plainAction(s.RemoveMail)},
	}
}

// CheckCaller returns an *api.Error if the caller of the request in ctx is no longer admitted.
func CheckCaller(ctx context.Context) error {
	if c := callOf(ctx); c != nil {
		return c.checkToken()
	}
	return nil
}
