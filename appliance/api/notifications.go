package api

import (
	"context"
	"time"
)

// NotifyService manages the notification settings of the cluster. They apply in addition to those in each node's petal.toml.
type NotifyService interface {
	NotifySettings(ctx context.Context) (NotifySettings, error)
	SetWebhook(ctx context.Context, w NewWebhook) (NotifySettings, error)
	SetMail(ctx context.Context, c MailChange) (NotifySettings, error)
	RemoveWebhook(ctx context.Context) error
	RemoveMail(ctx context.Context) error
}

// NotifySettings lists where alerts go. It holds no secrets.
type NotifySettings struct {
	Node      string     `json:"node" doc:"the node that answers, whose petal.toml is included"`
	Receivers []Receiver `json:"receivers"`
}

// Receiver is a webhook, or a set of mail recipients.
type Receiver struct {
	Kind   string     `json:"kind" enum:"webhook,mail"`
	Source string     `json:"source" enum:"cluster,petal.toml,former" doc:"a former receiver is still to be told that it was replaced or removed"`
	Since  *time.Time `json:"since,omitempty" doc:"when it was set; absent for petal.toml"`
	Error  string     `json:"error,omitempty" doc:"why the latest message was not delivered"`

	To     []string `json:"to,omitempty"`
	From   string   `json:"from,omitempty"`
	Server string   `json:"server,omitempty"`
	TLS    string   `json:"tls,omitempty"`
	User   string   `json:"user,omitempty"`
}

// NewWebhook is a request to set the cluster's webhook.
type NewWebhook struct {
	SecretURL string `json:"secret_url" doc:"the HTTP or HTTPS address that receives each message as JSON; it is never shown again"`
}

// MailChange changes the cluster's mail settings. An absent field stays as it is.
type MailChange struct {
	To       []string `json:"to,omitempty" doc:"the addresses that receive alerts"`
	From     string   `json:"from,omitempty" doc:"the sender's address"`
	Server   string   `json:"server,omitempty" doc:"HOST or HOST:PORT; the default port is 587 for starttls, 465 for tls and 25 for none"`
	TLS      string   `json:"tls,omitempty" enum:"starttls,tls,none" doc:"default: starttls"`
	User     *string  `json:"user,omitempty" doc:"the name with which to log in; empty if the server needs no login"`
	Password string   `json:"password,omitempty" doc:"must be given again if the server, its TLS mode or the user changes"`
}

// Notifications is the client for the cluster's notification settings. Client.TestNotify tests them.
type Notifications struct{ c *Client }

// Notifications returns the client for the cluster's notification settings.
func (c *Client) Notifications() Notifications { return Notifications{c} }

// Show lists the receivers of the cluster, and those in the node's petal.toml.
func (n Notifications) Show(ctx context.Context) (NotifySettings, error) {
	return get[NotifySettings](ctx, n.c, "GET", "/v1/notify", nil)
}

// SetWebhook sets the cluster's webhook. A previous one is told of the change.
func (n Notifications) SetWebhook(ctx context.Context, w NewWebhook) (NotifySettings, error) {
	return get[NotifySettings](ctx, n.c, "PUT", "/v1/notify/webhook", w)
}

// SetMail changes the cluster's mail settings. The previous recipients are told of the change.
func (n Notifications) SetMail(ctx context.Context, change MailChange) (NotifySettings, error) {
	return get[NotifySettings](ctx, n.c, "PATCH", "/v1/notify/mail", change)
}

// RemoveWebhook removes the cluster's webhook, which is told of that.
func (n Notifications) RemoveWebhook(ctx context.Context) error {
	return n.c.call(ctx, "DELETE", "/v1/notify/webhook", nil, nil)
}

// RemoveMail removes the cluster's mail settings. Their recipients are told of that.
func (n Notifications) RemoveMail(ctx context.Context) error {
	return n.c.call(ctx, "DELETE", "/v1/notify/mail", nil, nil)
}
