package consensus

import (
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/journal"
)

// damaged is an error of a directory of which a file is damaged or gone, with what
// to do about it.
type damaged struct{ error }

func (d damaged) Unwrap() error { return d.error }

// Hint says what the operator can do.
func (damaged) Hint() string {
	return "if the node is alone, move the directory meta away and run `petal cluster recover`; " +
		"otherwise run `petal node remove` on another node, and let this one join again with an empty directory and brick"
}

// explain gives an error of load its hint.
func explain(err error) error {
	if errors.Is(err, meta.ErrCorrupt) || errors.Is(err, journal.ErrGone) || errors.Is(err, journal.ErrUnreadable) {
		return damaged{err}
	}
	return err
}

// confirmation is how far the log itself records that it was durable. The last record has
// none after it that says so: if it rots, recovery takes it for torn, and a change that
// was agreed on or a vote that was given is forgotten.
type confirmation struct {
	next  journal.LSN   // of the log, when tickLog last looked
	since time.Duration // it has been that
	upTo  journal.LSN
}

// confirmAfter is how long the log is quiet before confirmLog appends an empty record, which
// confirms that the last one was durable.
const confirmAfter = time.Second

// confirmLog appends the record that confirms the last one.
func (g *Group) confirmLog() {
	v := &g.wal.confirmation
	if next := g.log.Next(); next != v.next {
		v.next, v.since = next, g.now()
	}
	if v.next <= v.upTo+1 || g.now()-v.since < confirmAfter || g.failed != nil || g.log.Durable() != v.next-1 {
		return
	}
	head, err := proto.Marshal(&metapb.Record{Hard: hardOf(g.wal.hard)})
	if err != nil {
		return
	}
	rec := &journal.Record{Head: head, Done: func(*journal.Record, error) {}} // if the log has failed, whoever needs it hears of it
	g.log.Append(rec)
	v.upTo = rec.LSN
}

// LogConfirmed reports whether the log records of all its entries that they were durable.
func (g *Group) LogConfirmed() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.log.Next() <= g.wal.confirmation.upTo+1 && g.log.Durable() >= g.wal.confirmation.upTo
}
