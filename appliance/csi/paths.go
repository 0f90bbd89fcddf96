package csi

import (
	"context"
	"time"

	"petal/appliance/csi/host"
)

// pathsInterval is how often the node service looks for paths that volumes lack.
const pathsInterval = 30 * time.Second

// keepPaths gives volumes the paths to nodes that were down when they were staged, until ctx ends.
// open-iscsi only brings back sessions that it has had.
func (n *node) keepPaths(ctx context.Context, calls *calls) {
	for {
		select {
		case <-time.After(pathsInterval):
		case <-ctx.Done():
			return
		}
		sessions := host.Sessions()
		for _, volume := range n.notes.volumes() {
			n.addPaths(ctx, calls, volume, sessions)
		}
	}
}

// addPaths logs a volume in at the portals that answer again. It leaves one alone that has no session,
// as after a restart of the machine: the kubelet stages those that it still needs.
func (n *node) addPaths(ctx context.Context, calls *calls, volume string, sessions map[string]int) {
	note, _, _ := n.notes.read(volume)
	if have := sessions[note.Target]; have == 0 || have >= len(note.Portals) {
		return
	}
	portals := note.Answering()
	leave, err := calls.enter(ctx, volume)
	if err != nil {
		return
	}
	defer leave()
	had := host.Sessions()[note.Target] // these may be at other portals, which are dead now
	if had == 0 || len(portals) == 0 {
		return
	}
	if err := n.host.Login(note.Disk, portals); err != nil {
		n.log.Warn("a volume has fewer paths than it should", "volume", volume, "error", err)
	} else if has := host.Sessions()[note.Target]; has > had {
		n.log.Info("a volume has got more paths", "volume", volume, "paths", has)
	}
}
