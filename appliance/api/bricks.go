package api

import (
	"context"
	"time"
)

// BrickReplacement asks a node to replace one of its bricks with another.
type BrickReplacement struct {
	Old        string `json:"old" doc:"path of the brick to remove"`
	New        string `json:"new,omitempty" doc:"path of a brick in service, or the same as old if an empty drive is mounted there"`
	AcceptLoss bool   `json:"accept_loss,omitempty" doc:"if the old brick is out of service, give up the data that has no other copy in service"`
	Check      bool   `json:"check,omitempty" doc:"change nothing, and only report whether the replacement would be refused"`
}

// BrickReplaced is the progress of a BrickReplacement.
type BrickReplaced struct {
	Finished bool     `json:"finished" doc:"the old brick is removed, and should be taken out of petal.toml"`
	Links    int      `json:"links" doc:"number of links whose data must still move off the old brick"`
	Down     []string `json:"down,omitempty" doc:"nodes that are down and share those links; the move may wait for them"`
}

// ReplaceBrick takes the next step of a replacement on the node that the client talks to. If the old brick is
// out of service, the node removes it immediately. If the old brick still works, the node drains it first,
// and the caller must repeat the call until the result has Finished set.
func (c *Client) ReplaceBrick(ctx context.Context, r BrickReplacement) (out BrickReplaced, err error) {
	err = c.call(ctx, "POST", "/v1/bricks/replace", r, &out)
	return out, err
}

// Drive is a physical drive under a brick.
type Drive struct {
	Path    string    `json:"path" doc:"its device, such as /dev/sda"`
	Model   string    `json:"model,omitempty"`
	Serial  string    `json:"serial,omitempty"`
	Health  string    `json:"health" enum:"ok,suspect,failing,unknown"`
	Reasons []string  `json:"reasons,omitempty" doc:"why its health is not ok"`
	Checked time.Time `json:"checked,omitzero" required:"false" doc:"when smartctl last examined it"`

	WornPercent    int     `json:"worn_percent,omitempty" doc:"the part of its rated writes that an SSD has used"`
	ServiceSeconds float64 `json:"service_seconds,omitempty" doc:"the time that it has recently needed for a request; absent if it has had little work"`
}

// The values of Drive.Health.
const (
	DriveOK      = "ok"
	DriveSuspect = "suspect"
	DriveFailing = "failing"
	DriveUnknown = "unknown"
)
