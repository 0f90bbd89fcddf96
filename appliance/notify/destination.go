package notify

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"petal/appliance/config"
)

// The kinds of receivers.
const (
	Webhook = "webhook"
	Mail    = "mail"
)

// Destination is a receiver whose settings are stored in the cluster, instead of in petal.toml. It gets the events
// after After. When it is replaced or removed, it gets those up to Until, the last of which reports that change.
type Destination struct {
	Receiver string // names its Progress
	Kind     string
	Settings config.Notify
	Err      error // why the settings cannot be read
	After    uint64
	Until    uint64 // 0 while the destination is in use
}

// giveUpAfter is the number of failures after which a former destination is dropped. They take about a day.
const giveUpAfter = 300

// SameAddress reports whether two settings of a kind reach the same webhook, or the same recipients through the same server.
func SameAddress(kind string, a, b config.Notify) bool {
	if kind == Webhook {
		return a.Webhook != "" && a.Webhook == b.Webhook
	}
	recipients := func(n config.Notify) []string {
		return slices.Compact(slices.Sorted(strings.FieldsSeq(strings.ToLower(strings.Join(n.MailTo, " ")))))
	}
	return len(a.MailTo) > 0 && strings.EqualFold(a.MailServer, b.MailServer) && slices.Equal(recipients(a), recipients(b))
}

// storedWords rewrites the advice about keys of petal.toml for a Destination.
var storedWords = strings.NewReplacer("see notify.mail_tls", "choose another TLS mode", "see notify.mail_user", "set no user", "notify.mail_user", "the user")

// send delivers a message with the destination's own settings.
func (d Destination) send(ctx context.Context, r receiver, m *Message) error {
	if d.Err != nil {
		return d.Err
	}
	err := r.sendInTime(ctx, d.Settings, m)
	if err != nil && !errors.As(err, new(partlyError)) {
		return errors.New(storedWords.Replace(err.Error()))
	}
	return err
}

// share is the part of the event log that a courier has to send.
type share struct {
	last    uint64 // the courier must not send later events at present
	bounded bool   // last is not just the end of the log
	done    uint64 // another courier has delivered the events up to this number to the same address
	idle    bool   // another courier reports a lost quorum to the same address, or nobody has to
}

// share returns what the courier has to send. A receiver of petal.toml leaves those events to a Destination that go to
// the same address. It counts them as sent only when the Destination has delivered them, and takes over again when the
// Destination is gone. A change through the API can therefore delay an alert, but cannot discard it.
func (c *courier) share(v View) share {
	s := share{last: v.LastEvent}
	if c.stored {
		if s.idle = c.destination.Until != 0; s.idle {
			s.last, s.bounded = min(s.last, c.destination.Until), true
		}
		return s
	}
	through := v.Progress.Through
	for _, d := range c.node.Destinations() {
		if d.Kind != c.kind || d.Until != 0 && d.Until <= through || !SameAddress(c.kind, c.conf, d.Settings) {
			continue
		}
		s.last, s.bounded, s.idle = min(s.last, max(d.After, through)), true, s.idle || d.Until == 0
		if d.After <= through {
			s.done = max(s.done, c.node.View(d.Receiver).Progress.Through)
		}
	}
	return s
}

// finished reports whether the courier's former destination can be dropped. It stays for a while after its last
// message, so that a receiver of petal.toml with the same address can note the delivery.
func (c *courier) finished(p Progress) bool {
	until := c.destination.Until
	return until != 0 && (p.Failures >= giveUpAfter || p.Through >= until && time.Since(c.changed) >= betweenSends*c.conf.Gather)
}
