package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/appliance/stream"
	"petal/cluster/phrase"
)

// checkedStream verifies a stream while it is read, and shows the progress at a terminal.
type checkedStream struct {
	s    *stream.Reader
	line progressLine
	rest []byte                // unread part of the last frame
	bad  atomic.Pointer[error] // why the stream is unreadable; atomic because an upload may still be reading

	began, shown time.Time
	bytes        uint64

	counting sync.Mutex // held while the lost ranges of a frame are added to lost
	lost     uint64     // bytes that the stream marks as lost
}

func (c *call) checkStream(r io.Reader) (*checkedStream, error) {
	s, err := stream.NewReader(r)
	if err != nil {
		return nil, streamError(err)
	}
	return &checkedStream{s: s, line: progressLine{c: c}, began: time.Now()}, nil
}

// streamError converts the error of an invalid stream to a refusal.
func streamError(err error) error {
	switch damage, damaged := errors.AsType[*stream.Damage](err); {
	case damaged:
		return &api.Error{Kind: api.Invalid, Message: damage.Error(), Advice: damage.Hint()}
	case errors.Is(err, stream.ErrNewer), errors.Is(err, stream.ErrNoStream):
		return &api.Error{Kind: api.Invalid, Message: err.Error(), Advice: "to import an image from another program, use `petal disk import`"}
	}
	return err
}

// Read returns the bytes of the stream unchanged.
func (p *checkedStream) Read(b []byte) (int, error) {
	if len(p.rest) == 0 {
		f, err := p.s.Next()
		if err != nil {
			if err != io.EOF {
				err = streamError(err)
				p.bad.Store(&err)
			}
			return 0, err
		}
		p.rest = f.Raw
		p.bytes += uint64(len(f.Raw))
		p.show(f.Offset)
		if p.s.Header.Snapshot != "" { // an imported image has no lost ranges
			p.countLost(f)
		}
	}
	n := copy(b, p.rest)
	p.rest = p.rest[n:]
	return n, nil
}

// countLost adds up the lost ranges of a frame. It decompresses the frame in the background, while the frame is passed on.
func (p *checkedStream) countLost(f stream.Frame) {
	p.counting.Lock()
	go func() {
		defer p.counting.Unlock()
		list, _ := f.Extents() // the receiving node reports invalid extents
		for _, x := range list {
			if x.Lost {
				p.lost += x.Length
			}
		}
	}()
}

// loss returns an error if the frames that Read has returned contain lost ranges, or if the disk had lost writes.
func (p *checkedStream) loss() error {
	p.counting.Lock()
	defer p.counting.Unlock()
	var facts []string
	if text := lostWrites(p.s.Header); text != "" {
		facts = append(facts, text+"; the received disk is marked DATA LOST")
	}
	if p.lost > 0 {
		facts = append(facts, fmt.Sprintf("%s of %s is permanently lost and is not in the stream; "+
			"hosts get an I/O error when they read those ranges of the received disk", phrase.Size(p.lost), p.s.Header))
	}
	if len(facts) == 0 {
		return nil
	}
	return lacksData("%s", strings.Join(facts, "; "))
}

// lacksData returns the error of a command that has done its work, but whose result lacks data.
func lacksData(format string, args ...any) error {
	return config.WithHint(fmt.Errorf("%w: %s", errDamage, fmt.Sprintf(format, args...)),
		"the rest is complete; `petal status` describes the loss, and an earlier snapshot or a backup may have the lost data")
}

// lossOf returns the error for a disk that a command has just filled, if its health shows lost data.
func lossOf(d api.Disk) error {
	if !isLossy(d) {
		return nil
	}
	return lacksData("disk %s has lost data", d.Name)
}

// lostWrites describes the loss of a stream whose disk is marked DATA LOST. It returns "" for any other stream.
func lostWrites(h stream.Header) string {
	if h.LostSince().IsZero() {
		return ""
	}
	if h.Loss.LastWrites {
		return fmt.Sprintf("disk %s may lack the last writes before a loss that was accepted at %s",
			h.Disk, h.LostSince().Local().Format(time.DateTime))
	}
	return fmt.Sprintf("disk %s lost writes at %s, and has zeros or older data in their place", h.Disk, h.LostSince().Local().Format(time.DateTime))
}

func (p *checkedStream) show(offset uint64) {
	if !isTerminal(p.line.c.err) || time.Since(p.shown) < pollInterval {
		return
	}
	p.shown = time.Now()
	rate := float64(p.bytes) / max(0.001, time.Since(p.began).Seconds())
	done := size(offset) + " read"
	if h := p.s.Header; !h.Unsized {
		done = fmt.Sprintf("%d%% of %s", int(float64(offset)*100/float64(h.Size)), size(h.Size))
	}
	p.line.say(fmt.Sprintf("%s: %s, %s sent, %s/s", p.s.Header, done, size(p.bytes), size(uint64(rate))))
}

// untilError turns any error of a reader into io.EOF, so that an upload ends normally instead of closing the
// connection. The command then receives the node's response, and thereby knows that the node has finished
// processing the truncated stream.
type untilError struct{ io.Reader }

func (r untilError) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	if err != nil {
		err = io.EOF
	}
	return n, err
}

// untilSignalOrHangup is like untilSignal for commands that transfer data. The context also ends at SIGHUP,
// unless that signal is ignored, as under nohup. Writes to a closed pipe fail instead of ending the process,
// so that the command can clean up.
func (c *call) untilSignalOrHangup() (context.Context, context.CancelFunc) {
	ctx, cancel := c.untilSignal()
	stopHangups := func() {}
	if !signal.Ignored(syscall.SIGHUP) {
		ctx, stopHangups = signal.NotifyContext(ctx, syscall.SIGHUP)
	}
	pipes := make(chan os.Signal, 1)
	signal.Notify(pipes, syscall.SIGPIPE)
	return ctx, func() { signal.Stop(pipes); stopHangups(); cancel() }
}

// interruptible calls the function do and returns its result. If ctx ends first, interruptible returns an error
// immediately, although the function may still be blocked on a pipe.
func (c *call) interruptible(ctx context.Context, do func() error) error {
	done := make(chan error, 1)
	go func() { done <- do() }()
	select {
	case err := <-done:
		if err == nil || ctx.Err() == nil {
			return err
		}
	case <-ctx.Done():
	}
	return c.interrupted()
}

func (c *call) interrupted() error {
	return config.WithHint(errors.New(c.Command.HelpName+": interrupted"), "run the command again")
}
