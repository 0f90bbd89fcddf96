package consensus

import (
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/journal"
)

// damaged adds advice to the error of a directory in which a file is corrupt or missing.
type damaged struct{ error }

func (d damaged) Unwrap() error { return d.error }

func (d damaged) Hint() string {
	first := ""
	if errors.Is(d.error, journal.ErrUnreadable) {
		first = "read errors often pass: check the drive and its connection, and restart the node. Only if the errors persist: "
	}
	return first + "if this is the only node, move the subdirectory meta out of the node's directory and run `petal cluster recover`; " +
		"otherwise run `petal node join --token TOKEN --replace NAME` with this node's name; the data on its bricks is kept"
}

// explain adds advice to an error of load that indicates damage.
func explain(err error) error {
	if errors.Is(err, meta.ErrCorrupt) || errors.Is(err, journal.ErrGone) || errors.Is(err, journal.ErrUnreadable) {
		return damaged{err}
	}
	return err
}

// confirmation tracks how much of the log is proven to have been durable. Each record proves that all earlier
// records were durable, but nothing proves that the last record was durable. If that record were corrupted,
// recovery would mistake it for a torn write, and would forget a committed change or a vote.
type confirmation struct {
	next  journal.LSN   // the log's next LSN when confirmLog last ran
	since time.Duration // when next last changed
	upTo  journal.LSN
}

// confirmAfter is how long the log must be idle before confirmLog appends a record.
const confirmAfter = time.Second

// confirmLog appends a record without entries, which proves that the last record was durable.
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
	rec := &journal.Record{Head: head, Done: func(*journal.Record, error) {}} // the next real write notices a failed log
	g.log.Append(rec)
	v.upTo = rec.LSN
}

// LogConfirmed reports whether the log proves that all its entries were durable.
func (g *Group) LogConfirmed() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.log.Next() <= g.wal.confirmation.upTo+1 && g.log.Durable() >= g.wal.confirmation.upTo
}
