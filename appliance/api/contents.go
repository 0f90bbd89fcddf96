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

// Contents selects the data of a disk for a request.
type Contents struct {
	Snapshot string `query:"snapshot" scope:"-" doc:"use this snapshot; default: the current contents of the disk"`
	Since    string `query:"since" scope:"-" doc:"only the changes since this earlier snapshot; default: all data"`
}

// Range is a part of a disk.
type Range struct {
	Offset uint64 `json:"offset" doc:"bytes"`
	Length uint64 `json:"length" doc:"bytes"`
	Zero   bool   `json:"zero,omitempty" doc:"the range reads as zeros"`
}

// ContentsService reads and writes the contents of disks.
type ContentsService interface {
	Changes(ctx context.Context, disk string, of Contents, each func(Range) error) error
	Send(ctx context.Context, disk string, of Contents, to io.Writer) error
	Receive(ctx context.Context, disk string, r Receive, from io.Reader) (Disk, error)
}

// Receive holds the options for receiving a stream.
type Receive struct {
	Scheme string `query:"scheme" scope:"-" doc:"scheme of a new disk: stripe, mirror, mirror3, parity or parity:K+M; default: as for any new disk"`
	Home   string `query:"home" scope:"-" doc:"home of a new disk: the name of a node, auto, or none (default)"`
	Export bool   `query:"export" doc:"export a new disk"`
	Target string `query:"target" scope:"target" doc:"target for a new disk, created if necessary; default: a new target for the disk"`
	Force  bool   `query:"force" doc:"change a disk even if initiators use it"`

	ID string `query:"id" scope:"-" doc:"UUID of a new disk, as in RestoredDisk; not for a token with a prefix"`

	Needs uint64 `query:"needs" doc:"bytes of data that the whole stream has at least; it is refused at once if they do not fit"`

	Class       string `query:"class" scope:"-" doc:"class of the bricks for a new disk"`
	SealedClass string `query:"sealed_class" scope:"-" doc:"class of the bricks for the sealed data of a new disk with parity"`

	Replica bool `query:"replica" doc:"create or update a replica"`
	Keep    int  `query:"keep" minimum:"0" maximum:"256" doc:"for a token with the role replica: how many snapshots the sender wants kept; default: 256"`

	// The remaining fields have the same meaning as in NewDisk.
	Host       string   `query:"host" scope:"group" doc:"host that gets the disk, with CHAP; excludes initiators, open, target, lun and replica"`
	LUN        string   `query:"lun" scope:"-" doc:"LUN of a new disk, 0 to 255; default: the lowest free number"`
	Initiators []string `query:"initiators,explode" scope:"host" doc:"initiators that may log in to a new disk; default: the stream's access rules, else all"`
	Open       bool     `query:"open" doc:"export a new disk without the access rules in the stream"`
	WriteBack  bool     `query:"write_back" doc:"a new disk acknowledges writes before they are durable"`
	ReadOnly   bool     `query:"read_only" doc:"a new disk refuses writes"`
}

// Changes lists the ranges of a disk that hold data or, if Contents.Since is set, that have changed. It
// passes them to the callback in ascending order.
func (c *Client) Changes(ctx context.Context, disk string, of Contents, each func(Range) error) error {
	return streamOf(ctx, c, diskPath(disk)+"/changes"+of.query(), each)
}

// streamOf calls each for the JSON values of a response of any length.
func streamOf[T any](ctx context.Context, c *Client, path string, each func(T) error) error {
	return c.stream(ctx, path, func(body io.Reader) error {
		for d := json.NewDecoder(body); ; {
			var r T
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

// Send writes a snapshot, or the changes since an earlier snapshot, in the stream format. If the Contents
// argument is empty, the cluster takes a temporary snapshot of the disk and sends that. It deletes this
// snapshot afterwards, even if the request fails. A cluster with nodes older than petal 0.3 refuses an empty
// Contents with the kind Invalid.
func (c *Client) Send(ctx context.Context, disk string, of Contents, to io.Writer) error {
	return c.stream(ctx, diskPath(disk)+protocol.ContentsPath+of.query(), func(body io.Reader) error {
		_, err := io.Copy(to, body)
		return err
	})
}

// Receive creates a disk from a stream, or updates a disk that has the stream's base snapshot. The disk is
// created or updated only when the stream is complete. If the transfer is interrupted, the next Receive of
// the same contents resumes it.
func (c *Client) Receive(ctx context.Context, disk string, r Receive, from io.Reader) (Disk, error) {
	r.Export = r.Export && r.Host == "" // a node before petal 0.4 ignores the host, and would open the disk to every initiator
	query := url.Values{"scheme": {r.Scheme}, "export": {strconv.FormatBool(r.Export)}, "target": {r.Target}, "force": {strconv.FormatBool(r.Force)},
		"replica": {strconv.FormatBool(r.Replica)},
		"lun":     {r.LUN}, "initiators": r.Initiators, "write_back": {strconv.FormatBool(r.WriteBack)}, "read_only": {strconv.FormatBool(r.ReadOnly)}}
	if r.Open {
		query.Set("open", "true")
	}
	if r.Needs != 0 {
		query.Set("needs", strconv.FormatUint(r.Needs, 10))
	}
	if r.Keep != 0 {
		query.Set("keep", strconv.Itoa(r.Keep))
	}
	for key, value := range map[string]string{"id": r.ID, "host": r.Host, "home": r.Home, "class": r.Class, "sealed_class": r.SealedClass} {
		if value != "" {
			query.Set(key, value)
		}
	}
	d, err := get[Disk](ctx, c, "POST", diskPath(disk)+protocol.ContentsPath+"?"+query.Encode(), from)
	if err == nil && r.Host != "" && len(d.Hosts) == 0 && !d.CHAP && !d.Open { // such a node reports none of these, even for an exported disk
		err = &Error{Kind: ErrOlder.Kind, Advice: fmt.Sprintf("run `petal host set %s --add-disk %s`", r.Host, disk),
			Message: fmt.Sprintf("disk %q exists, but host %s did not get it, because the node runs an older version of petal", disk, r.Host)}
	}
	return d, err
}

func (x Contents) query() string {
	return "?snapshot=" + url.QueryEscape(x.Snapshot) + "&since=" + url.QueryEscape(x.Since)
}

// stream passes a response of any length to f. It fails if the node sends nothing for protocol.IdleTimeout.
func (c *Client) stream(ctx context.Context, path string, f func(io.Reader) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silent := func() {
		cancel(&Error{Kind: Unreachable, Message: fmt.Sprintf("the node has not responded for %v", protocol.IdleTimeout),
			Advice: "check the node and its log, or use another node"})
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
	c.passWarnings(resp)
	body := &watchedReader{r: resp.Body, silent: silent}
	err = f(body)
	if err == nil || body.err == io.EOF { // the trailer has arrived
		if text, bad := strconv.Unquote(resp.Trailer.Get(protocol.ErrorTrailer)); bad == nil {
			failed := &Error{}
			if json.Unmarshal([]byte(text), failed) == nil {
				return failed
			}
		}
	}
	if body.err != nil && body.err != io.EOF {
		return c.connectionError(ctx, body.err)
	}
	return err
}

// watchedReader calls the function in its field silent if a read takes longer than protocol.IdleTimeout. It
// also records the error of the last read.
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
