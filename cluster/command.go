package cluster

import (
	"encoding/json"
	"fmt"
)

// extra is what a newcomer says beyond what package peer has fields for.
type extra struct {
	Release uint32 `json:"release"`
	Times   uint32 `json:"times"` // permille of the default intervals
}

func encodeExtra(r *JoinRequest) ([]byte, error) { return json.Marshal(extra{r.Release, r.Times}) }

func decodeExtra(b []byte, r *JoinRequest) error {
	var x extra
	if err := json.Unmarshal(b, &x); err != nil {
		return fmt.Errorf("the joining node's description of itself is not readable: %w", err)
	}
	r.Release, r.Times = x.Release, x.Times
	return nil
}
