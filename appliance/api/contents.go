package api

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"petal/appliance/api/internal/protocol"
)

// Contents says what of a disk a request is about.
type Contents struct {
	Snapshot string `query:"snapshot" doc:"the contents of this snapshot; default: the disk as it is"`
	Since    string `query:"since" doc:"only what has changed since this earlier snapshot; default: everything that holds data"`
}

// Range is a part of a disk.
type Range struct {
	Offset uint64 `json:"offset" doc:"bytes"`
	Length uint64 `json:"length" doc:"bytes"`
	Zero   bool   `json:"zero,omitempty" doc:"it reads as zeros"`
}

// ContentsService is what a Service has to have to read and write what disks hold.
type ContentsService interface {
	// Changes calls each with the ranges that hold data, or have changed, in order.
	Changes(ctx context.Context, disk string, of Contents, each func(Range) error) error
	// Send writes a snapshot, or what has changed since another one, in the format of
	// docs/streams.md. If of is empty, it sends a temporary snapshot of the disk, which is deleted
	// however the request ends. A cluster with nodes of an older release refuses that as Invalid.
	Send(ctx context.Context, disk string, of Contents, to io.Writer) error
	// Receive makes a disk of such a stream, or takes one on that has the snapshot on which the
	// stream builds. The disk is there, or has changed, only when all is there. If it is cut
	// short, the next Receive of the same contents goes on.
	Receive(ctx context.Context, disk string, r Receive, from io.Reader) (Disk, error)
}

// Receive says what becomes of a stream.
type Receive struct {
	Scheme string `query:"scheme" doc:"scheme of a new disk: stripe, mirror, mirror3, parity or parity:K+M; default: mirror if there are two nodes with disks"`
	Export bool   `query:"export" doc:"export a new disk"`
	Target string `query:"target" doc:"target that exports a new disk, made if missing; default: a target of its own"`
	Force  bool   `query:"force" doc:"change a disk even if initiators use it"`

	Replica bool `query:"replica" doc:"make a replica, or bring one up to the next snapshot"`

	// The rest is as in NewDisk.
	LUN        string   `query:"lun" doc:"number of a new disk in its target, 0 to 255; default: the lowest that is free"`
	Initiators []string `query:"initiators,explode" doc:"the initiators that may log in to the target of a new disk; default: the access rules in the stream apply, and without any all may"`
	Open       bool     `query:"open" doc:"export a new disk without the access rules in the stream"`
	WriteBack  bool     `query:"write_back" doc:"a new disk acknowledges writes before they are durable"`
	ReadOnly   bool     `query:"read_only" doc:"a new disk refuses writes"`
}

// Changes lists what holds data, or has changed.
func (c *Client) Changes(ctx context.Context, disk string, of Contents, each func(Range) error) error {
	return c.stream(ctx, diskPath(disk)+"/changes"+of.query(), func(body io.Reader) error {
		for d := json.NewDecoder(body); ; {
			var r Range
			if err := d.Decode(&r); err == io.EOF {
				return nil
			} else if err != nil {
				return err
			}
			if err := each(r); err != nil {
				return err
			}
		}
	})
}

// Send writes a stream of a snapshot, or of what has changed.
func (c *Client) Send(ctx context.Context, disk string, of Contents, to io.Writer) error {
	return c.stream(ctx, diskPath(disk)+protocol.ContentsPath+of.query(), func(body io.Reader) error {
		_, err := io.Copy(to, body)
		return err
	})
}

// Receive makes a disk of a stream, or takes one on.
func (c *Client) Receive(ctx context.Context, disk string, r Receive, from io.Reader) (Disk, error) {
	query := url.Values{"scheme": {r.Scheme}, "export": {strconv.FormatBool(r.Export)}, "target": {r.Target}, "force": {strconv.FormatBool(r.Force)},
		"replica": {strconv.FormatBool(r.Replica)},
		"lun":     {r.LUN}, "initiators": r.Initiators, "write_back": {strconv.FormatBool(r.WriteBack)}, "read_only": {strconv.FormatBool(r.ReadOnly)}}
	if r.Open {
		query.Set("open", "true")
	}
	return get[Disk](ctx, c, "POST", diskPath(disk)+protocol.ContentsPath+"?"+query.Encode(), from)
}

func (x Contents) query() string {
	return "?snapshot=" + url.QueryEscape(x.Snapshot) + "&since=" + url.QueryEscape(x.Since)
}

// stream has f read an answer of any length. It ends if the node is silent for long.
func (c *Client) stream(ctx context.Context, path string, f func(io.Reader) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silent := func() {
		cancel(&Error{Kind: Unreachable, Message: fmt.Sprintf("the node has been silent for %v", protocol.IdleTimeout), Advice: "look at it and its log, or ask another node"})
	}
	wait := time.AfterFunc(protocol.IdleTimeout, silent)
	resp, err := c.send(ctx, http.MethodGet, path, nil)
	wait.Stop()
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode >= 300 {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
		return answeredError(resp, text)
	}
	body := &watchedReader{r: resp.Body, silent: silent}
	err = f(body)
	if err == nil || body.err == io.EOF { // the trailer is there
		if text, bad := strconv.Unquote(resp.Trailer.Get(protocol.ErrorTrailer)); bad == nil {
			failed := &Error{}
			if json.Unmarshal([]byte(text), failed) == nil {
				return failed
			}
		}
	}
	if body.err != nil && body.err != io.EOF {
		return c.brokeOff(ctx, body.err)
	}
	return err
}

// watchedReader calls silent if a read takes too long, and keeps the error.
type watchedReader struct {
	r      io.Reader
	silent func()
	err    error
}

func (w *watchedReader) Read(b []byte) (int, error) {
	t := time.AfterFunc(protocol.IdleTimeout, w.silent)
	n, err := w.r.Read(b)
	t.Stop()
	w.err = err
	return n, err
}
