package web

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

// column is one column of a table. Searching and sorting use text and number, which run for all rows and must be
// cheap. Only the rows of one page are passed to show.
type column[T any] struct {
	head   string
	name   string          // in URLs and in CSV
	text   func(T) string  // the value in CSV
	number func(T) float64 // the value to sort by; if it is nil, the column is sorted by text, and searches cover it
	show   func(T) []piece // nil if the column is not displayed
	class  string          // CSS classes of its cells
}

// piece is a part of a cell.
type piece struct {
	Text string
	Kind pieceKind
	Link string
	Tone tone // of a badge
}

// pieceKind selects the appearance of a piece. The template "piece" renders each kind.
type pieceKind string

const (
	plainPiece   pieceKind = ""
	messagePiece pieceKind = "message" // a sentence, which may have commands in backquotes
	hintPiece    pieceKind = "hint"    // a message in small print, on a line of its own
	troublePiece pieceKind = "trouble" // a message about a failure, on a line of its own
	badgePiece   pieceKind = "badge"
	tagPiece     pieceKind = "tag"
	meterPiece   pieceKind = "meter" // Text is a percentage
)

func plain(text string) []piece { return []piece{{Text: text}} }

func message(text string) piece { return piece{Text: text, Kind: messagePiece} }
func hint(text string) piece    { return piece{Text: text, Kind: hintPiece} }
func trouble(text string) piece { return piece{Text: text, Kind: troublePiece} }
func tag(text string) piece     { return piece{Text: text, Kind: tagPiece} }

func badge(t tone, text string) piece { return piece{Text: text, Kind: badgePiece, Tone: t} }

// pieceIf returns p if ok is true, and otherwise a piece without text, which is not displayed.
func pieceIf(ok bool, p piece) piece {
	if !ok {
		return piece{}
	}
	return p
}

// textColumn returns a column of text.
func textColumn[T any](head string, of func(T) string) column[T] {
	return column[T]{head: head, name: strings.ReplaceAll(strings.ToLower(head), " ", "_"), text: of, show: func(row T) []piece { return plain(of(row)) }}
}

// piecesColumn returns a column whose text is that of its pieces. It suits short lists, because a search builds the
// pieces of all rows.
func piecesColumn[T any](head string, of func(T) []piece) column[T] {
	return textColumn(head, func(row T) string {
		var texts []string
		for _, p := range of(row) {
			texts = append(texts, p.Text)
		}
		return listed(texts...)
	}).showing(of)
}

// namesInCell limits the names that one cell shows. The search and the CSV file cover all of them.
const namesInCell = 6

// namesColumn returns a column with several names in each cell.
func namesColumn[T any](head string, of func(T) []string) column[T] {
	return textColumn(head, func(row T) string { return strings.Join(of(row), " ") }).styled("names").showing(func(row T) (out []piece) {
		names := of(row)
		for _, name := range first(names, namesInCell) {
			out = append(out, piece{Text: name})
		}
		more := len(names) - namesInCell
		return append(out, pieceIf(more > 0, hint("and "+phrase.Number(more)+" more")))
	})
}

// stateColumn returns a column of badges, coloured by toneOf.
func stateColumn[T any](head string, of func(T) string) column[T] {
	return textColumn(head, of).showing(func(row T) []piece { return []piece{badge(toneOf(of(row)), of(row))} })
}

// numberColumn returns a column of numbers, which format converts for display.
func numberColumn[T any, N int | uint64 | float64](head string, of func(T) N, format func(N) string) column[T] {
	c := textColumn(head, func(row T) string { return strconv.FormatFloat(float64(of(row)), 'f', -1, 64) })
	c.number = func(row T) float64 { return float64(of(row)) }
	return c.styled("n").showing(func(row T) []piece { return plain(format(of(row))) })
}

func sizeColumn[T any](head string, bytes func(T) uint64) column[T] {
	return numberColumn(head, bytes, size)
}

func countColumn[T any](head string, of func(T) int) column[T] {
	return numberColumn(head, of, phrase.Number[int])
}

// timeColumn returns a column of times. A cell is empty if its time is zero.
func timeColumn[T any](head string, of func(T) time.Time) column[T] {
	formatted := func(row T, format func(time.Time) string) string {
		if of(row).IsZero() {
			return ""
		}
		return format(of(row))
	}
	c := textColumn(head, func(row T) string { return formatted(row, stamp) })
	c.number = func(row T) float64 { return float64(of(row).UnixMicro()) }
	return c.styled("time").showing(func(row T) []piece { return plain(formatted(row, when)) })
}

// loadColumns returns the columns for the current load of a row.
func loadColumns[T any](of func(T) api.Load) []column[T] {
	return []column[T]{
		numberColumn("IOPS", func(row T) float64 { l := of(row); return l.Read.IOPS + l.Write.IOPS }, iops),
		numberColumn("Bandwidth", func(row T) float64 { l := of(row); return l.Read.Bytes + l.Write.Bytes }, byteRate).minor(),
		numberColumn("Latency", func(row T) float64 { l := of(row); return max(l.Read.P99, l.Write.P99) }, latency).minor(),
	}
}

// showing replaces the way in which the cells are displayed.
func (c column[T]) showing(show func(T) []piece) column[T] {
	c.show = show
	return c
}

// adding appends pieces to each cell.
func (c column[T]) adding(more func(T) []piece) column[T] {
	return c.showing(func(row T) []piece { return append(c.show(row), more(row)...) })
}

// linked turns each name in the column into a link to the page path?name=NAME. A disk in the trash has no such page, so
// its link leads to the trash.
func (c column[T]) linked(path string) column[T] {
	return c.showing(func(row T) []piece {
		pieces := c.show(row)
		for i, p := range pieces {
			switch {
			case p.Kind != plainPiece:
			case path == "disk" && strings.Contains(p.Text, "~"):
				pieces[i].Link = link("trash", "q", p.Text)
			default:
				pieces[i].Link = link(path, "name", p.Text)
			}
		}
		return pieces
	})
}

// hidden keeps the column for searches and CSV only.
func (c column[T]) hidden() column[T] { return c.showing(nil) }

// minor leaves the column out where the window is narrow.
func (c column[T]) minor() column[T] { return c.styled("minor") }

// unaligned aligns a column of numbers like text.
func (c column[T]) unaligned() column[T] {
	c.class = ""
	return c
}

func (c column[T]) styled(class string) column[T] {
	c.class = strings.TrimSpace(c.class + " " + class)
	return c
}

// called sets the column's name in URLs and CSV, which is otherwise derived from its heading.
func (c column[T]) called(name string) column[T] {
	c.name = name
	return c
}

// sorted returns a copy of rows in the order of the column. Equal rows keep their order.
func (c column[T]) sorted(rows []T, descending bool) []T {
	type keyed struct {
		index  int
		number float64
		text   string
	}
	keys := make([]keyed, len(rows))
	for i, row := range rows {
		if c.number != nil {
			keys[i] = keyed{index: i, number: c.number(row)}
		} else {
			keys[i] = keyed{index: i, text: sortKey(c.text(row))}
		}
	}
	slices.SortFunc(keys, func(a, b keyed) int {
		order := cmp.Or(cmp.Compare(a.number, b.number), strings.Compare(a.text, b.text))
		if descending {
			order = -order
		}
		return cmp.Or(order, a.index-b.index)
	})
	out := make([]T, len(rows))
	for i, k := range keys {
		out[i] = rows[k.index]
	}
	return out
}

// sortKey returns a key that sorts text as people expect: regardless of case, and with vm-9 before vm-10. It puts the
// length of each number in front of its digits.
func sortKey(text string) string {
	var key []byte
	for text = strings.ToLower(text); text != ""; {
		rest := strings.TrimLeft(text, "0123456789")
		if rest == text {
			key, text = append(key, text[0]), text[1:]
			continue
		}
		digits := strings.TrimLeft(text[:len(text)-len(rest)], "0")
		key, text = append(append(key, '0', byte(min(len(digits), 255))), digits...), rest
	}
	return string(key)
}

// button is a link to a form or a page.
type button struct {
	Label, URL string
	form       string // the form that it opens, which decides who sees it; empty for a page
}

// formButton returns a button that opens a form. The pairs are its parameters, as for link.
func formButton(label, form string, pairs ...any) button {
	return button{Label: label, URL: formLink(form, pairs...), form: form}
}

// repeated returns the pairs that give a parameter several values.
func repeated(key string, values []string) (pairs []any) {
	for _, value := range values {
		pairs = append(pairs, key, value)
	}
	return pairs
}

// offered returns the buttons that a role may use.
func offered(role api.Role, buttons []button) []button {
	return slices.DeleteFunc(slices.Clone(buttons), func(b button) bool { return b.form != "" && !mayUse(role, b.form) })
}
