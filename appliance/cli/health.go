package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
)

// diskWord returns how a disk is as a word for a table.
func diskWord(d api.Disk) string {
	if d.Copy != nil && d.Health.State == "healthy" {
		return fmt.Sprintf("%d %% copied", d.Copy.Percent)
	}
	return healthWord(d.Health)
}

// healthWord returns a disk's health as a word for a table.
func healthWord(h api.Health) string {
	switch {
	case h.State == "unavailable":
		return fmt.Sprintf("UNAVAILABLE, %d %% served", h.Served)
	case h.LostLinks > 0:
		return "DATA LOST"
	}
	return h.State
}

// showHealth says what is wrong with disks, how to repair it, and which further failures would
// cause harm. What holds for several disks is said once.
func showHealth(w io.Writer, disks []api.Unwell) {
	var states, why, fix, risk said
	now := time.Now()
	for _, d := range disks {
		state := healthWord(d.Health)
		if since := d.Health.Since; since != nil {
			state += fmt.Sprintf(" since %s (%s)", since.Local().Format(time.DateTime), now.Sub(*since).Round(time.Second))
		}
		states.add(d.Disk, state)
		for _, x := range d.Health.Why {
			why.add(d.Disk, x)
		}
		for _, x := range d.Health.Fix {
			fix.add(d.Disk, x)
		}
		for _, r := range d.Health.Risks {
			risk.add(d.Disk, riskText(r))
		}
	}
	for _, x := range states {
		noun := "disk"
		if len(x.disks) > 1 {
			noun += "s"
		}
		fmt.Fprintf(w, "%s %s: %s\n", noun, someNames(x.disks), x.text)
	}
	for _, list := range []struct {
		word string
		said
	}{{"why", why}, {"fix", fix}, {"risk", risk}} {
		for _, x := range list.said {
			if len(x.disks) < len(disks) {
				x.text = someNames(x.disks) + ": " + x.text
			}
			fmt.Fprintf(w, "  %-4s  %s\n", list.word, x.text)
		}
	}
}

// said lists sentences, each with the disks that it is about.
type said []sentence

type sentence struct {
	text  string
	disks []string
}

func (s *said) add(disk, text string) {
	i := slices.IndexFunc(*s, func(x sentence) bool { return x.text == text })
	if i < 0 {
		i = len(*s)
		*s = append(*s, sentence{text: text})
	}
	(*s)[i].disks = append((*s)[i].disks, disk)
}

// someNames lists names for use in a sentence: at most five of them.
func someNames(names []string) string {
	if more := len(names) - 5; more > 1 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:5], ", "), more)
	}
	return strings.Join(names, ", ")
}

func riskText(r api.Risk) string {
	switch s := fmt.Sprintf("if %s fails too, ", r.Node); {
	case r.Majority && r.Lost:
		return s + "nothing is served, since no majority of the voters is left, and a part of the disk is lost if it never comes back"
	case r.Majority:
		return s + "nothing is served, since no majority of the voters is left"
	case r.Lost:
		return s + fmt.Sprintf("%d %% of the disk is not served, and lost if it never comes back", r.Percent)
	default:
		return s + fmt.Sprintf("%d %% of the disk is not served", r.Percent)
	}
}

// showResync shows one progress bar for all copies that are catching up, because a server may
// have a hundred of them.
func showResync(w io.Writer, list []api.Resync) {
	all := list[0]
	for _, r := range list[1:] {
		all.Link, all.Copied, all.Left, all.Rate = count(len(list), "link"), all.Copied+r.Copied, all.Left+r.Left, all.Rate+r.Rate
	}
	if all.Seconds = 0; all.Rate > 0 {
		all.Seconds = float64(all.Left) / all.Rate
	}
	columns(w, copyColumns, [][]string{copyRow(all.Link, all.Copied, all.Left, all.Rate, all.Seconds)})
}

var copyColumns = []string{"catching up", "", ">copied", ">left", ">rate", ">time"}

func copyRow(what string, copied, left uint64, rate, time float64) []string {
	return []string{what, bar(copied, copied+left), size(copied), size(left), size(uint64(rate)) + "/s", seconds(time)}
}

func seconds(s float64) string {
	if s <= 0 {
		return "-"
	}
	return (time.Duration(s) * time.Second).String()
}

// showMoves shows which copies are still to be made, and how fast the nodes copy.
func showMoves(w io.Writer, m *api.Moves) {
	switch {
	case m.Rebalancing:
		fmt.Fprintln(w, "\nrebalancing: data moves until all nodes have their share")
	case !m.Rebalance:
		fmt.Fprintln(w, "\nrebalance is off: data moves only where a copy is missing or a node is drained")
	}
	if len(m.Moves) > 0 {
		fmt.Fprintln(w)
		rows := make([][]string, len(m.Moves))
		for i, x := range m.Moves {
			about := "-"
			if x.Bytes > 0 {
				about = size(x.Bytes)
			}
			rows[i] = []string{or(strings.TrimSpace(x.From+" "+x.FromBrick), "(missing)"), strings.TrimSpace(x.To + " " + x.ToBrick), fmt.Sprint(x.Links), about}
		}
		columns(w, []string{"moves from", "to", ">links", ">about"}, rows)
	}
	if len(m.Copying) > 0 {
		fmt.Fprintln(w)
		rows := make([][]string, len(m.Copying))
		for i, x := range m.Copying {
			rows[i] = copyRow(fmt.Sprintf("%s, %s", x.Node, count(x.Links, "link")), x.Copied, x.Left, x.Rate, x.Seconds)
		}
		columns(w, copyColumns, rows)
	}
}

const barWidth = 20

func bar(done, all uint64) string {
	n := barWidth
	if all > 0 {
		n = int(float64(done) / float64(all) * barWidth)
	}
	return "[" + strings.Repeat("#", n) + strings.Repeat(".", barWidth-n) + "]"
}
