package api

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"time"
)

// MonitorService is what a Service may offer besides, to those who look after it.
type MonitorService interface {
	// TestNotify sends a test message to each receiver of the node, and waits for the outcomes.
	TestNotify(ctx context.Context) ([]Notified, error)
	// Diagnostics returns what only the node's process knows. It does not wait for the cluster.
	Diagnostics(ctx context.Context) (Diagnostics, error)
}

// Notified is what has become of a test message.
type Notified struct {
	Receiver string `json:"receiver" enum:"webhook,mail"`
	Error    string `json:"error,omitempty" doc:"absent: the receiver has accepted it"`
}

// Diagnostics is the part of a debug bundle that no list has. It has no secrets.
type Diagnostics struct {
	Config json.RawMessage `json:"config" doc:"every key of petal.toml, as the node has read it last"`
	Log    string          `json:"log" doc:"the latest lines of the log of this process"`
	Build  string          `json:"build" doc:"the versions of Go and of the modules in the program"`
}

// TestNotify has the node send a test message to its receivers.
func (c *Client) TestNotify(ctx context.Context) ([]Notified, error) {
	return get[[]Notified](ctx, c, "POST", "/v1/notify/test", nil)
}

// Diagnostics returns the node's configuration and recent log.
func (c *Client) Diagnostics(ctx context.Context) (Diagnostics, error) {
	return get[Diagnostics](ctx, c, "GET", "/v1/diagnostics", nil)
}

// Fetch returns the answer to a GET as it is. takes is how long the node is expected to work on
// it; the client's patience begins after that.
func (c *Client) Fetch(ctx context.Context, path string, takes time.Duration) ([]byte, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, takes+c.timeout, errSilent)
	defer cancel()
	resp, err := c.send(ctx, http.MethodGet, path, nil)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
	if err != nil {
		return nil, c.brokeOff(ctx, err)
	}
	if resp.StatusCode >= 300 {
		return nil, answeredError(resp, body)
	}
	return body, nil
}

// Cause returns " (by WHO)" for an event that somebody has caused, to stand after its text.
func (e Event) Cause() string {
	if e.By == "" {
		return ""
	}
	return " (by " + e.By + ")"
}

// Mark returns "ATTENTION: " or "resolved: " for such events, to stand before their text.
func (e Event) Mark() string {
	switch {
	case e.Attention:
		return "ATTENTION: "
	case e.Resolved:
		return "resolved: "
	}
	return ""
}
