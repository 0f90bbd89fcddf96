package admin

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/config"
	"petal/appliance/export"
	"petal/appliance/notify"
	"petal/appliance/telemetry"
	"petal/appliance/transfer"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/placement"
	"petal/target"
)

// core holds the parts of a node, and the steps that operations on several nouns share.
type core struct {
	api      *Service // for operations that use those of another noun
	node     *cluster.Node
	exports  *export.Exporter
	server   *target.Server
	monitor  *telemetry.Monitor
	notifier *notify.Notifier
	receiver *transfer.Receiver
	log      *slog.Logger
	auditLog *slog.Logger
	process  Process
	conf     *config.Config // as at the start; process.Config includes later reloads
	families familyIndex
}

// changed ends a request that changed the state. On return, all nodes serve the new state to
// hosts. A warning names the nodes that have not confirmed that in time.
func (a *core) changed(ctx context.Context, err error) error {
	s := a.node.State()
	a.exports.Apply(s)
	if err != nil {
		return apierr.From(err)
	}
	silent, err := a.node.AwaitServed(ctx, s.Index())
	if err != nil {
		return apierr.From(err)
	}
	if who := names(s, silent); who != "" {
		api.Warn(ctx, fmt.Sprintf("done, but %s did not say in time that hosts find it there too: until then logins there may be put off; see `petal node list`", who))
	}
	return nil
}

// names lists servers for people.
func names(s *meta.State, who []placement.NodeID) string {
	var out []string
	for _, id := range who {
		out = append(out, s.NameOf(id))
	}
	return strings.Join(out, " and ")
}

func plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// cutPatience is how long a cut is tried again that nodes were too slow for, or that another
// one of the same disk was in the way of.
const cutPatience = 5 * time.Second

// cutDisks makes a cut that lasts when it returns.
func (a *core) cutDisks(ctx context.Context, disks []cluster.CutDisk, labels []string) (*meta.State, error) {
	for end := time.Now().Add(cutPatience); ; {
		state, err := a.node.Snapshot(ctx, disks, labels)
		passing := errors.Is(err, cluster.ErrBarrier) || errors.Is(err, meta.ErrStale) || errors.Is(err, meta.ErrNotYet)
		if !passing || time.Now().After(end) {
			return state, a.changed(ctx, err)
		}
		select {
		case <-time.After(cutPatience / 100):
		case <-ctx.Done():
			return nil, apierr.From(ctx.Err())
		}
	}
}

func (a *core) hasQuorum() bool { return a.node.RaftStatus().Quorum }
