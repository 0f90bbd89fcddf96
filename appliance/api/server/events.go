package server

import (
	"slices"
	"strings"

	"petal/appliance/api"
)

// personKinds are the first words of the callers that are people.
var personKinds = []string{"user", "oidc"}

// CallerFor returns the name of a caller as a role may see it. Only admins see the names of people.
func CallerFor(role api.Role, caller string) string {
	if kind, _, _ := strings.Cut(caller, " "); !includes(role, admin) && slices.Contains(personKinds, kind) {
		return kind + " " + hidden
	}
	return caller
}

// EventsFor returns the events as a role may see them. Only admins may learn who can log in, so other roles get neither
// the names of people nor the details of the events about users and the OpenID provider. No event is left out, because
// a gap in the numbers means that events were missed. EventsFor does not modify its argument.
func EventsFor(role api.Role, events []api.Event) []api.Event {
	if includes(role, admin) {
		return events
	}
	events = slices.Clone(events)
	for i := range events {
		e := &events[i]
		e.By = CallerFor(role, e.By)
		if e.Kind == "user" {
			e.Text, e.About = "an event about who may log in; its details need the role admin", api.Subject{}
		}
	}
	return events
}
