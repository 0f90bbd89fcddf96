package web

import (
	"slices"

	"petal/appliance/api"
)

func notificationsPage(v *view) page {
	settings := ask(v, v.client().Notifications().Show)
	var cards []card
	for _, kind := range []struct{ name, heading string }{{"webhook", "Webhook"}, {"mail", "Mail"}} {
		f := factsOf(v, kind.heading)
		all := where(settings.Receivers, func(r api.Receiver) bool { return r.Kind == kind.name })
		if !slices.ContainsFunc(all, func(r api.Receiver) bool { return r.Source == "cluster" }) {
			f.add("The cluster's", "none", formButton("Set up", "set-"+kind.name))
		}
		for _, r := range all {
			switch r.Source {
			case "cluster":
				f.show("The cluster's", receiverPieces(r), formButton("Change", "set-"+r.Kind), formButton("Remove", "remove-"+r.Kind))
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
