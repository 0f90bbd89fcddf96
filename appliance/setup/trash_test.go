package setup

import (
	"testing"
	"time"

	"petal/appliance/config"
)

// TestSetupTurnsTrashOn checks that only the configuration of a new cluster's first node turns the trash on.
func TestSetupTurnsTrashOn(t *testing.T) {
	for _, c := range []struct {
		Options
		member bool
		want   time.Duration
	}{
		{Options{Role: RoleSingle}, false, 24 * time.Hour},
		{Options{Role: RoleNew, Nodes: "192.0.2.11:7000"}, false, 24 * time.Hour},
		{Options{Role: RoleJoin, Nodes: "192.0.2.11:7000"}, false, 0},
		{Options{Nodes: "192.0.2.11:7000"}, true, 0},
	} {
		conf, err := config.Parse(config.DefaultFile, c.toml(&facts{member: c.member}, []config.Brick{{Path: DefaultBrick}}))
		if err != nil || conf.Cluster.InitialTrash != c.want {
			t.Errorf("role %q: %+v, %v", c.Role, conf, err)
		}
	}
}
