package appliance

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"petal/appliance/api"
	"petal/appliance/bounded"
	"petal/appliance/config"
	"petal/appliance/export"
	"petal/appliance/keypair"
	"petal/appliance/offline"
	"petal/cluster"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/phrase"
)

// Reload holds the signals that ask a running node to reload its configuration, and the function that reads
// the configuration.
type Reload struct {
	Requests <-chan os.Signal
	Read     func() (*config.Config, error) // nil if there is no file to read
}

// restartKeys lists the prefixes of the keys in petal.toml that take effect only at the next start.
var restartKeys = []string{"node.dir", "cluster.listen", "cluster.advertise", "cluster.peers", "cluster.plain",
	"cluster.witness", "cluster.certificate_life", "cluster.cold_after", "cluster.initial_trash", "time.", "cache."}

// introduceRetry is the pause between attempts to report the node's configuration to the cluster.
const introduceRetry = time.Second

// reloads handles requests to reload the configuration until ctx ends. It reports the configuration to the
// cluster when the node is ready, after each reload, and when the machine has a new address.
func (a *appliance) reloads(ctx context.Context, r Reload) {
	ready := a.node.Ready()
	var retry <-chan time.Time
	addresses := time.NewTicker(addressRetry)
	defer addresses.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ready:
			ready = nil
		case <-retry:
		case <-addresses.C:
			if a.retryAddresses(); retry != nil || !a.hasNewAddress() {
				continue
			}
		case <-r.Requests:
			a.reload(ctx, r.Read)
		case result := <-a.reloadRequests:
			result <- a.reload(ctx, r.Read)
		}
		if retry = nil; ready == nil && a.node.Failed() == nil && !a.introduce(ctx) {
			retry = time.After(introduceRetry)
		}
	}
}

// reload reads the configuration and applies the settings that can change at run time, either all or none.
func (a *appliance) reload(ctx context.Context, read func() (*config.Config, error)) error {
	notifySystemd(daemon.SdNotifyReloading)
	defer notifySystemd(daemon.SdNotifyReady)
	if read == nil {
		a.log.Warn(errNoFile.Error())
		return errNoFile
	}
	next, err := bounded.File(ctx, a.conf.Source.File, read)
	if err == nil {
		err = offline.CheckConfig(next, "configuration")
	}
	if err == nil {
		err = a.applyConfig(next)
	}
	if err != nil {
		a.refuseReload(err)
		return err
	}
	a.refused.Store(nil)
	for _, key := range config.Changes(a.conf, next) {
		if key == "time.scale" {
			a.log.Warn("this configuration change applies only to a new cluster", "key", key, "hint", "run `petal cluster set --time-scale N`")
		} else if needsRestart(key) {
			a.log.Warn(needsRestartMessage, "key", key)
		}
	}
	return nil
}

const needsRestartMessage = "this configuration change takes effect at the next start"

var errNoFile = errors.New("there is no configuration file to reload: the node was started with --dir")

// Reload reloads the configuration as a signal would, and returns the result.
func (a *appliance) Reload(ctx context.Context) error {
	result := make(chan error, 1)
	select {
	case a.reloadRequests <- result:
	case <-a.draining:
		return &api.Error{Kind: api.Unavailable, Message: "the node is stopping"}
	case <-ctx.Done():
		return ctx.Err()
	}
	if err := <-result; err != nil {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("the configuration was rejected: %v", err), Advice: phrase.HintOf(err)}
	}
	return nil
}

func needsRestart(key string) bool {
	return slices.ContainsFunc(restartKeys, func(f string) bool { return strings.HasPrefix(key, f) })
}

// refuseReload logs each problem of a configuration that was refused. The node's status shows the first
// problem until a reload succeeds.
func (a *appliance) refuseReload(err error) {
	all := []error{err}
	if errs := (config.Errors)(nil); errors.As(err, &errs) {
		all = nil
		for _, e := range errs {
			all = append(all, e)
		}
	}
	a.refused.Store(new(all[0].Error()))
	for _, err := range all {
		a.log.Error("the configuration was rejected; nothing has changed", "err", err, "hint", phrase.HintOf(err))
	}
}

// applyConfig applies the settings that can change at run time. A step that fails undoes the earlier ones.
func (a *appliance) applyConfig(next *config.Config) error {
	now := a.live.Load()
	certificate := keypair.Load(next.Admin)
	// A certificate that has expired while it was in use must not block other changes.
	if err := certificate.Check(time.Now()); err != nil && !certificate.Equal(a.admin.certificate.Load()) {
		return fmt.Errorf("admin.certificate %s: %w", next.Admin.Certificate, err)
	}
	if err := a.admin.move(next.Admin); err != nil {
		return err
	}
	if err := a.exports.ReplacePortals(now.Portals, next.Portals); err != nil {
		return errors.Join(err, a.admin.move(now.Admin))
	}
	a.admin.certificate.Store(certificate)
	a.output.Set(next.Log)
	a.server.SetTimers(next.ISCSI.NopInterval, next.ISCSI.NopTimeout, next.ISCSI.LoginTimeout)
	// Set the rate only if the key has changed, so that a reload does not undo `petal node throttle`.
	if next.Cluster.ResyncRate != now.Cluster.ResyncRate {
		a.node.SetResyncRate(next.Cluster.ResyncRate)
	}
	a.applyBricks(next.Bricks)
	a.live.Store(next)
	a.retryAddresses()
	changed := slices.DeleteFunc(config.Changes(now, next), needsRestart)
	a.log.Info("configuration reloaded", "changed", strings.Join(changed, " "))
	return nil
}

// applyBricks opens new bricks and those that failed to open before. Other changes to the bricks take effect
// at the next start.
func (a *appliance) applyBricks(next []config.Brick) {
	now := a.live.Load().Bricks
	// Open no bricks if the new file lists none of the node's present bricks. Such a file either describes
	// another node, or has a new node.dir, which changes the path of the default brick.
	related := slices.ContainsFunc(now, func(b config.Brick) bool {
		return slices.ContainsFunc(next, func(o config.Brick) bool { return o.Path == b.Path })
	})
	var list []cluster.BrickOptions
	for _, b := range next {
		list = append(list, offline.BrickOptions(b))
	}
	if related {
		a.node.AddBricks(list)
	}
	member := a.node.State().Node(a.node.Self())
	for _, b := range now {
		removed := member != nil && !slices.ContainsFunc(member.AllBricks(), func(k layout.Brick) bool { return k.Path == b.Path })
		if !slices.Contains(next, b) && !removed || !related {
			a.log.Warn(needsRestartMessage, "key", "brick", "path", b.Path)
		}
	}
}

// introduce reports the node's name, site, portals and hosts to the cluster. It returns false if the cluster
// is unreachable. If the cluster rejects a setting, the node's status shows that.
func (a *appliance) introduce(ctx context.Context) bool {
	conf := a.live.Load()
	a.announced = export.Announce(conf.Portals)
	introductions := map[string]cluster.Introduction{
		fmt.Sprintf("site %q and its portals", conf.Cluster.Site): {Site: &conf.Cluster.Site, Portals: a.announced},
		"list of hosts": {Hosts: &conf.Cluster.Hosts},
	}
	if conf.Node.Named {
		introductions[fmt.Sprintf("name %q", conf.Node.Name)] = cluster.Introduction{Name: conf.Node.Name}
	}
	var refused *string
	if why := export.AddressProblem(conf.Portals); why != "" {
		a.log.Warn(why)
		refused = &why
	}
	for what, i := range introductions {
		err := a.node.Introduce(ctx, i)
		if errors.Is(err, change.ErrNoQuorum) || ctx.Err() != nil {
			return false
		}
		if err != nil {
			why := fmt.Sprintf("the cluster did not accept the node's %s from petal.toml: %v", what, err)
			a.log.Warn(why, "hint", phrase.HintOf(err))
			refused = &why
		}
	}
	a.rejected.Store(refused)
	return true
}
