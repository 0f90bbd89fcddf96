package health

import (
	"slices"

	"petal/appliance/api"
)

// The words that listings for people show in place of the state of a disk that has lost data. In other storage systems,
// "degraded" means that nothing is lost.
const (
	WordDataLost   = "DATA LOST"
	WordLastWrites = "LAST WRITES MAY BE LOST"
)

// LossWord returns the word for what a disk has lost, or "".
func LossWord(h api.Health) string {
	other := func(c api.Condition) bool { return Code(c.Code) == rangesLost || Code(c.Code) == diskPartLost }
	switch {
	case h.LastWrites && !slices.ContainsFunc(h.Conditions, other):
		return WordLastWrites
	case h.DataLost || h.LostLinks > 0: // a node of petal 0.4 sends only the latter
		return WordDataLost
	}
	return ""
}

// Word returns the health of a disk for a listing: the word for its loss, or else its state.
func Word(h api.Health) string {
	if word := LossWord(h); word != "" {
		return word
	}
	return h.State
}

// TrashWord is like Word, for an entry of the trash.
func TrashWord(e api.TrashEntry) string {
	return Word(api.Health{State: e.Health, DataLost: e.DataLost})
}
