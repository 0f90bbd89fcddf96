package web

import (
	"slices"

	"petal/appliance/api"
)

func notificationsPage(v *view) page {
	settings := ask(v, v.client().Notifications().Show)
	var cards []card
	for _, kind := range []struct {
		name, heading string
		set, remove   button
	}{
		{"webhook", "Webhook", formButton("Change", "set-webhook"), formButton("Remove", "remove-webhook")},
		{"mail", "Mail", formButton("Change", "set-mail"), formButton("Remove", "remove-mail")},
	} {
		f := factsOf(v, kind.heading)
		all := where(settings.Receivers, func(r api.Receiver) bool { return r.Kind == kind.name })
		if !slices.ContainsFunc(all, func(r api.Receiver) bool { return r.Source == "cluster" }) {
			kind.set.Label = "Set up"
			f.add("The cluster's "+kind.name, "none", kind.set)
		}
		for _, r := range all {
			switch r.Source {
			case "cluster":
				f.show("The cluster's "+r.Kind, receiverPieces(r), kind.set, kind.remove)
			case "former":
				f.show("Former", append(receiverPieces(r), hint("It is still to be told of the change.")))
			default:
				f.show("In petal.toml of "+settings.Node, receiverPieces(r))
			}
		}
		cards = append(cards, f)
	}
	return cardsPage("Notifications", "One node sends each alert to all these receivers. When a receiver is changed or removed, it is told so.", cards,
		formButton("Send a test message", "test-notifications"))
}

func receiverPieces(r api.Receiver) []piece {
	text := "The URL is secret."
	if r.Kind == "mail" {
		text = "To " + listed(r.To...) + ", from " + r.From + ", through " + r.Server + textIf(r.User != "", " as "+r.User) + "."
	}
	return []piece{{Text: text}, pieceIf(r.Since != nil, hint("Set at "+when(orZero(r.Since))+".")), pieceIf(r.Error != "", trouble("Not delivered: "+r.Error))}
}
