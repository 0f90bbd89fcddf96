package web

import (
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

// card is a part of a page that needs no template of its own: a listing or facts.
type card interface{ IsList() bool }

func (listing) IsList() bool { return true }
func (*facts) IsList() bool  { return false }

// cardsPage returns a page that consists of cards, with an introduction and buttons above them.
func cardsPage(title, about string, cards []card, buttons ...button) page {
	return page{Title: title, About: about, Buttons: buttons, template: "cards", Data: cards}
}

// listPage is cardsPage for a single list.
func listPage(title, about string, list listing, buttons ...button) page {
	return cardsPage(title, about, []card{list}, buttons...)
}

// facts is a card of labelled values, such as settings. The template "facts" renders it.
type facts struct {
	Heading string
	Rows    []fact
	role    api.Role
}

type fact struct {
	Label   string
	Pieces  []piece
	Buttons []button
}

func factsOf(v *view, heading string) *facts { return &facts{Heading: heading, role: v.who.Role} }

// add appends a value, with buttons that change it. It leaves out an empty value.
func (f *facts) add(label, text string, buttons ...button) *facts {
	return f.show(label, []piece{message(text)}, buttons...)
}

// show is like add, for a value that consists of pieces.
func (f *facts) show(label string, pieces []piece, buttons ...button) *facts {
	if pieces = visible(pieces); len(pieces) > 0 {
		f.Rows = append(f.Rows, fact{label, pieces, offered(f.role, buttons)})
	}
	return f
}

// visible removes the pieces that have no text.
func visible(pieces []piece) []piece {
	return slices.DeleteFunc(pieces, func(p piece) bool { return p.Text == "" })
}

// period formats a setting in seconds exactly, in the form in which it is typed.
func period(seconds uint64) string { return phrase.Duration(time.Duration(seconds) * time.Second) }

// textIf returns text if ok is true, and otherwise "".
func textIf(ok bool, text string) string { return pick(ok, text, "") }

func pick(ok bool, yes, no string) string {
	if ok {
		return yes
	}
	return no
}

// listed joins the texts that are not empty with commas.
func listed(texts ...string) string {
	return strings.Join(where(texts, func(s string) bool { return s != "" }), ", ")
}
