package server

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// ranges is a Service whose disks have n changed ranges. Its methods then return err.
type ranges struct {
	recorder
	n   int
	err error
}

func (r *ranges) Changes(_ context.Context, disk string, of api.Contents, each func(api.Range) error) error {
	for i := range r.n {
		if err := each(api.Range{Offset: uint64(i) << 20, Length: 4096, Zero: i%2 == 0}); err != nil {
			return err
		}
	}
	return errors.Join(r.note("Changes", disk, of), r.err)
}

func (r *ranges) Send(_ context.Context, disk string, of api.Contents, to io.Writer) error {
	for range r.n {
		if _, err := to.Write(make([]byte, 1000)); err != nil {
			return err
		}
	}
	return errors.Join(r.note("Send", disk, of), r.err)
}

func (r *ranges) Receive(_ context.Context, disk string, x api.Receive, from io.Reader) (api.Disk, error) {
	if r.err != nil { // fail before the end of the stream
		_, err := io.CopyN(io.Discard, from, int64(r.n))
		return api.Disk{}, errors.Join(r.err, err)
	}
	n, err := io.Copy(io.Discard, from)
	return api.Disk{Name: disk, Size: uint64(n)}, errors.Join(r.note("Receive", disk, x), err)
}

// TestStreams checks that long bodies pass in both directions, and that a refused client learns the reason
// immediately.
func TestStreams(t *testing.T) {
	r, ctx := &ranges{n: 5000}, t.Context()
	c := api.NewClient(serve(t, r))
	var got bytes.Buffer
	if err := c.Send(ctx, odd, api.Contents{Snapshot: "a"}, &got); err != nil || got.Len() != 5_000_000 {
		t.Errorf("%d bytes, %v", got.Len(), err)
	}
	ask := api.Receive{Scheme: "mirror", Home: odd, Export: true, Target: odd, Force: true, LUN: "7",
		Initiators: []string{odd, "a,b"}, WriteBack: true, ReadOnly: true}
	d, err := c.Receive(ctx, odd, ask, io.LimitReader(&got, 1<<40))
	if err != nil || d.Name != odd || d.Size != 5_000_000 {
		t.Errorf("%+v, %v", d, err)
	}
	if diff := cmp.Diff([]any{odd, ask}, r.args); diff != "" {
		t.Error(diff)
	}
	r.err = &api.Error{Kind: api.Exists, Message: "no"}
	if _, err := c.Receive(ctx, "x", ask, endless{}); cmp.Diff(r.err, err) != "" {
		t.Errorf("%v", err)
	}
	if err := c.Send(ctx, "x", api.Contents{}, io.Discard); cmp.Diff(r.err, err) != "" {
		t.Errorf("%v", err)
	}
	r.n = 0
	if _, err := c.Receive(ctx, "x", ask, unwanted{t}); cmp.Diff(r.err, err) != "" {
		t.Errorf("%v", err)
	}
}

type endless struct{}

func (endless) Read(b []byte) (int, error) { return len(b), nil }

// unwanted is a reader that must not be read.
type unwanted struct{ t *testing.T }

func (u unwanted) Read(b []byte) (int, error) {
	u.t.Error("the body of a refused request was read")
	return 0, io.EOF
}

// TestChanges checks that a response of any length arrives either complete or with the reason why it is not.
func TestChanges(t *testing.T) {
	testenv.SlowRace(t)
	fails := &api.Error{Kind: api.Unavailable, Message: "node \"é\" is down\n", Advice: "wait"}
	for _, x := range []struct {
		n   int
		err error
	}{{0, nil}, {3, nil}, {50_000, nil}, {0, fails}, {3, fails}, {50_000, fails}} {
		r := &ranges{n: x.n, err: x.err}
		c := api.NewClient(serve(t, r))
		got, of := 0, api.Contents{Snapshot: odd, Since: "b"}
		err := c.Changes(t.Context(), odd, of, func(r api.Range) error {
			if want := (api.Range{Offset: uint64(got) << 20, Length: 4096, Zero: got%2 == 0}); r != want {
				t.Errorf("%+v instead of %+v", r, want)
			}
			got++
			return nil
		})
		if got != x.n || (err == nil) != (x.err == nil) || err != nil && cmp.Diff(x.err, err) != "" {
			t.Errorf("%d ranges and %v: got %d and %#v", x.n, x.err, got, err)
		}
		if diff := cmp.Diff([]any{odd, of}, r.args); diff != "" {
			t.Error(diff)
		}
	}
	enough := errors.New("enough")
	c := api.NewClient(serve(t, &ranges{n: 50_000}))
	if err := c.Changes(t.Context(), "x", api.Contents{}, func(api.Range) error { return enough }); err != enough {
		t.Error(err)
	}
	if err := api.NewClient(serve(t, &recorder{})).Changes(t.Context(), "x", api.Contents{}, nil); err == nil ||
		!strings.Contains(err.Error(), "older version") {
		t.Errorf("a node without this operation: %v", err)
	}
}
