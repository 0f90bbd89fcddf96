package csi

import (
	"context"
	"time"

	"petal/appliance/csi/host"
)

// pathsInterval is how often the node service checks for missing paths.
const pathsInterval = 30 * time.Second

// keepPaths adds paths to petal nodes that were down when a volume was staged, until ctx is done. open-iscsi
// only restores sessions that were established before.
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

// addPaths logs in to the portals of a volume that respond again. It skips a volume without any session, as
// after a reboot, because the kubelet stages the volumes that it still needs.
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
	had := host.Sessions()[note.Target] // these sessions may be to other portals, which have since failed
	if had == 0 || len(portals) == 0 {
		return
	}
	if err := n.host.Login(note.Disk, portals); err != nil {
		n.log.Warn("a volume has fewer paths than it should", "volume", volume, "error", err)
	} else if has := host.Sessions()[note.Target]; has > had {
		n.log.Info("added paths to a volume", "volume", volume, "paths", has)
	}
}
