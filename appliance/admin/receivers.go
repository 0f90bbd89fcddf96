package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"strings"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/config"
	"petal/appliance/internal/lists"
	"petal/appliance/notify"
	"petal/cluster"
	"petal/cluster/meta/logins"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
)

// receivers manages the notification settings of the cluster.
type receivers struct{ *core }

// storedSettings is the content of logins.Destination.Settings, before its encryption. It is stored as JSON.
type storedSettings struct {
	URL      string   `json:"url,omitempty"`
	To       []string `json:"to,omitempty"`
	From     string   `json:"from,omitempty"`
	Server   string   `json:"server,omitempty"`
	TLS      string   `json:"tls,omitempty"`
	User     string   `json:"user,omitempty"`
	Password string   `json:"password,omitempty"`
}

func (x storedSettings) config() config.Notify {
	return config.Notify{Webhook: config.Secret(x.URL), MailTo: x.To, MailFrom: x.From, MailServer: x.Server, MailTLS: x.TLS,
		MailUser: x.User, MailSecret: config.Secret(x.Password)}
}

var errUnreadableSettings = errors.New("the settings cannot be decrypted with this node's key; set them again with `petal cluster notify`")

func (a receivers) settingsOf(d logins.Destination) (x storedSettings, err error) {
	text, err := cluster.Settings{Trust: a.node.Trust}.Decrypt(logins.DestinationOwner, d.Settings)
	if err != nil || json.Unmarshal(text, &x) != nil {
		return storedSettings{}, errUnreadableSettings
	}
	return x, nil
}

// NotifySettings lists the receivers of the cluster, and those in this node's petal.toml.
func (a receivers) NotifySettings(context.Context) (api.NotifySettings, error) {
	s := a.node.State()
	out := api.NotifySettings{Node: a.monitor.NodeName(s), Receivers: []api.Receiver{}}
	add := func(r api.Receiver, n config.Notify) {
		if r.Kind == notify.Mail {
			r.To, r.From, r.Server, r.TLS, r.User = n.MailTo, n.MailFrom, n.MailServer, n.MailTLS, n.MailUser
		}
		out.Receivers = append(out.Receivers, r)
	}
	for _, d := range s.NotifyDestinations() {
		progress := s.Delivery(d.Receiver)
		r := api.Receiver{Kind: d.Kind, Source: "cluster", Since: &d.Created, Error: progress.Failed}
		x, err := a.settingsOf(d)
		if err != nil {
			r.Error = err.Error()
		}
		if d.Until != 0 {
			r.Source = "former"
		}
		if d.Until == 0 || progress.Through < d.Until {
			add(r, x.config())
		}
	}
	for _, o := range a.notifier.Outcomes() {
		if o.Receiver == notify.Webhook || o.Receiver == notify.Mail {
			add(api.Receiver{Kind: o.Receiver, Source: "petal.toml", Error: o.Error}, a.process.Config().Notify)
		}
	}
	return out, nil
}

func (a receivers) SetWebhook(ctx context.Context, w api.NewWebhook) (api.NotifySettings, error) {
	return a.setDestination(ctx, notify.Webhook, func(storedSettings) (storedSettings, string, error) {
		url := strings.TrimSpace(w.SecretURL)
		return storedSettings{URL: url}, "go to the new URL", config.CheckWebhook(url)
	})
}

func (a receivers) SetMail(ctx context.Context, c api.MailChange) (api.NotifySettings, error) {
	var dropped []string
	out, err := a.setDestination(ctx, notify.Mail, func(old storedSettings) (storedSettings, string, error) {
		x, err := changedMail(old, c)
		dropped = lists.Without(old.To, x.To)
		return x, "go to " + phrase.Some(x.To) + " through " + x.Server, err
	})
	if err == nil && len(dropped) > 0 {
		api.Warn(ctx, "alerts no longer go to "+phrase.Some(dropped))
	}
	return out, err
}

// changedMail applies a change to mail settings. It keeps the stored password only for the same user at the same server.
func changedMail(old storedSettings, c api.MailChange) (storedSettings, error) {
	x := storedSettings{To: old.To, From: cmp.Or(strings.TrimSpace(c.From), old.From), TLS: cmp.Or(c.TLS, old.TLS, config.MailStartTLS),
		User: strings.TrimSpace(*cmp.Or(c.User, &old.User)), Password: c.Password}
	if to := config.Words(strings.Join(c.To, " ")); len(to) > 0 {
		x.To = to
	}
	x.Server = api.WithPort(cmp.Or(c.Server, old.Server), config.MailPort(x.TLS))
	if err := config.CheckMail(x.config()); err != nil {
		return x, err
	}
	if x.User != "" && x.Password == "" {
		if x.Server != old.Server || x.TLS != old.TLS || x.User != old.User {
			return x, config.WithHint(errors.New("the password for the mail server is missing"),
				"give it whenever the server, its TLS mode or the user changes; petal does not send a stored password anywhere else")
		}
		x.Password = old.Password
	}
	return x, nil
}

// settingsChange returns the settings that replace the old ones, and words for the event that say where notifications will go.
type settingsChange func(old storedSettings) (storedSettings, string, error)

// setDestination replaces the destination of a kind. If the settings stay the same, it changes nothing.
func (a receivers) setDestination(ctx context.Context, kind string, change settingsChange) (api.NotifySettings, error) {
	if err := a.node.Sync(ctx); err != nil {
		return api.NotifySettings{}, apierr.From(err)
	}
	d, _ := a.node.State().DestinationOf(kind)
	old, _ := a.settingsOf(d) // empty if there are none, or if they are unreadable
	x, text, err := change(old)
	if err != nil {
		return api.NotifySettings{}, &api.Error{Kind: api.Invalid, Message: err.Error(), Advice: phrase.HintOf(err)}
	}
	was, _ := json.Marshal(old)
	if now, _ := json.Marshal(x); string(now) != string(was) {
		cmd := &metapb.SetDestination{Kind: kind, Replaces: d.Receiver, Text: text, SameAddress: notify.SameAddress(kind, old.config(), x.config()),
			EncryptedSettings: cluster.Settings{Trust: a.node.Trust}.Encrypt(logins.DestinationOwner, now)}
		if err := a.publish(ctx, a.node.Submit(ctx, cmd)); err != nil {
			return api.NotifySettings{}, err
		}
	}
	return a.NotifySettings(ctx)
}

func (a receivers) RemoveWebhook(ctx context.Context) error {
	return a.removeDestination(ctx, notify.Webhook)
}

func (a receivers) RemoveMail(ctx context.Context) error {
	return a.removeDestination(ctx, notify.Mail)
}

func (a receivers) removeDestination(ctx context.Context, kind string) error {
	if err := a.node.Sync(ctx); err != nil {
		return apierr.From(err)
	}
	d, _ := a.node.State().DestinationOf(kind)
	return a.publish(ctx, a.node.Submit(ctx, &metapb.SetDestination{Kind: kind, Replaces: d.Receiver}))
}

func (n notifiedNode) Destinations() (out []notify.Destination) {
	for _, d := range n.a.node.State().NotifyDestinations() {
		x, err := receivers(n.a).settingsOf(d)
		out = append(out, notify.Destination{Receiver: d.Receiver, Kind: d.Kind, Settings: x.config(), Err: err, After: d.After, Until: d.Until})
	}
	return out
}

func (n notifiedNode) Drop(ctx context.Context, receiver string) error {
	return n.a.node.Submit(ctx, &metapb.DropDestination{Receiver: receiver})
}
