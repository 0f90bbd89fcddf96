package csi

import (
	"context"
	"time"

	"petal/appliance/attach/host"
)

// pathsInterval is how often the node service checks for missing paths.
const pathsInterval = 30 * time.Second

// keepPaths periodically logs in to the petal nodes that were down when a volume was staged, until ctx is done.
// open-iscsi does not log in to these nodes by itself, because it restores only sessions that have existed
// before.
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

// addPaths logs in to those portals of a volume that respond again. It skips a volume that has no session at
// all, which is the case after a reboot. The kubelet stages such a volume again if it is still needed.
func (n *node) addPaths(ctx context.Context, calls *calls, volume string, sessions map[string]int) {
	note, _, _ := n.notes.read(volume)
	if have := sessions[note.Target]; have == 0 || have >= len(note.Portals) {
		return
	}
	portals := host.Probe(note.Portals, host.PortalTimeout).Answering
	leave, err := calls.enter(ctx, volume)
	if err != nil {
		return
	}
	defer leave()
	had := host.Sessions()[note.Target] // count again, now that no other call is working on the volume
	if had == 0 || len(portals) == 0 {
		return
	}
	if err := n.host.Login(note.Disk, portals, host.Account{}); err != nil {
		n.log.Warn("a volume has fewer paths than it should", "volume", volume, "error", err)
	} else if has := host.Sessions()[note.Target]; has > had {
		n.log.Info("added paths to a volume", "volume", volume, "paths", has)
	}
}
