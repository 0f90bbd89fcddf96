package notify

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/config"
)

const deadURL = "dead"

type storedWebhook struct {
	Destination
	progress Progress
}

func (w *world) progressOf(receiver string) *Progress {
	if receiver == Webhook {
		return &w.progress
	}
	for _, d := range w.stored {
		if d.Receiver == receiver {
			return &d.progress
		}
	}
	return &Progress{}
}

func (n *testNode) Destinations() (out []Destination) {
	n.w.do(func() {
		for _, d := range n.w.stored {
			out = append(out, d.Destination)
		}
	})
	return out
}

func (n *testNode) Drop(_ context.Context, receiver string) error {
	n.w.do(func() {
		n.w.stored = slices.DeleteFunc(n.w.stored, func(d *storedWebhook) bool { return d.Receiver == receiver })
	})
	return nil
}

// store sets the cluster's webhook as the cluster state does, or removes it if url is empty.
func (w *world) store(url config.Secret) {
	var old *storedWebhook
	w.do(func() {
		if i := slices.IndexFunc(w.stored, func(d *storedWebhook) bool { return d.Until == 0 }); i >= 0 {
			old = w.stored[i]
		}
	})
	w.log(1, api.Event{Attention: old != nil})
	w.do(func() {
		after := w.last
		if old != nil {
			after, old.Until = old.progress.Through, w.last
		}
		if url != "" {
			d := Destination{Receiver: fmt.Sprint("webhook-", w.last), Kind: Webhook, Settings: config.Notify{Webhook: url}, After: after}
			w.stored = append(w.stored, &storedWebhook{d, Progress{Turn: 1, Through: after}})
		}
	})
}

// settled lets all messages arrive, and checks what each webhook got since the last call.
func (w *world) settled(want string) {
	w.t.Helper()
	time.Sleep(5 * time.Minute)
	w.do(func() {
		if got := strings.TrimPrefix(fmt.Sprint(mapOfStrings(w.byURL)), "map"); got != want {
			w.t.Errorf("got %s, want %s", got, want)
		}
		clear(w.byURL)
	})
}

func mapOfStrings(m map[config.Secret]string) map[string]string {
	out := map[string]string{}
	for url, spans := range m {
		out[string(url)] = spans
	}
	return out
}

// TestOldDestinationIsTold checks that petal.toml and the cluster's webhook both get alerts, and that a replaced
// webhook gets the events up to its replacement and no later one.
func TestOldDestinationIsTold(t *testing.T) {
	inWorld(t, func(w *world) {
		w.store("a")
		w.log(1, trouble)
		w.settled("[a: 5-5 x: 5-5]")
		w.log(1, trouble)
		w.store("b")
		w.log(1, trouble)
		w.settled("[a: 6-7 b: 6-8 x: 6-8]")
		w.store("")
		w.log(1, trouble)
		w.settled("[b: 9-9 x: 9-10]")
		if left := w.nodes[1].Destinations(); len(left) > 0 {
			t.Errorf("still stored: %+v", left)
		}
	})
}

// TestSameAddressGetsEachAlertOnce moves a webhook from petal.toml to the cluster and back, while only some nodes have it in petal.toml.
func TestSameAddressGetsEachAlertOnce(t *testing.T) {
	inWorld(t, func(w *world) {
		w.do(func() { w.nodes[3].conf.Webhook = "" })
		w.log(1, trouble)
		w.store("x")
		w.log(1, trouble)
		time.Sleep(5 * time.Minute)
		w.do(func() { // the two messages leave at the same time
			w.byURL["x"] = " " + strings.Join(slices.Sorted(strings.FieldsSeq(w.byURL["x"])), " ")
		})
		w.settled("[x: 4-4 6-6]")
		w.store("")
		w.log(1, trouble)
		w.settled("[x: 7-7 8-8]")

		w.store("x")
		w.log(1, trouble)
		time.Sleep(2 * time.Second)
		w.do(func() { w.stored = nil }) // displaced before it has delivered anything
		w.settled("[x: 10-10]")

		w.store("x")
		w.do(func() { w.nodes[1].cut, w.got = true, nil })
		w.after(time.Minute, "petal n1: ATTENTION: node n1 has lost the quorum and serves no disks")
	})
}

// TestDeadDestinationIsGivenUp checks that a former webhook which never answers raises no condition, and is dropped.
func TestDeadDestinationIsGivenUp(t *testing.T) {
	inWorld(t, func(w *world) {
		w.store(deadURL)
		w.log(1, trouble)
		w.settled("[x: 5-5]")
		if got := fmt.Sprint(w.nodes[2].notifier.Outcomes()); got != "[{webhook } {cluster-webhook dead}]" {
			t.Error(got)
		}
		w.store("a")
		w.settled("[a: 5-6 x: 6-6]")
		if got := fmt.Sprint(w.nodes[2].notifier.Outcomes(), len(w.nodes[2].Destinations())); got != "[{webhook } {cluster-webhook }] 2" {
			t.Error(got)
		}
		w.do(func() { w.stored[0].progress.Failures = giveUpAfter })
		if w.settled("[]"); len(w.nodes[2].Destinations()) != 1 {
			t.Error("the dead webhook is still stored")
		}
	})
}
