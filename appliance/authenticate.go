package appliance

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/logging"
	"petal/appliance/offline"
	"petal/appliance/telemetry"
	"petal/appliance/web"
	"petal/cluster/meta"
)

// adminHandlers returns the handlers of the admin listeners.
func (a *appliance) adminHandlers() adminHandlers {
	service, audit := a.service, logging.Audit(a.log)
	refusals := newRefusalLog(audit)
	trust := &tokenTrust{sync: a.node.Sync, quorum: service.Quorum, lease: offline.Times(a.conf.Time).Lease}
	ctx, stop := context.WithCancel(context.Background())
	go trust.run(ctx)
	a.onRelease(func() { stop(); refusals.summarize() })
	gate := &server.Authenticator{
		Known:   func(hash [32]byte) (api.Caller, error) { return a.callerByHash(hash, time.Now()) },
		Current: trust.check,
		Refused: func(from netip.Addr, why string) {
			a.metrics.Refused.Inc()
			refusals.add(from, why)
		},
	}
	scrape := a.metrics.Handler(telemetry.Source{Node: a.node, Status: service.Status, Disks: service.Disks,
		Sessions: a.exports.SessionCounts, Notified: service.Notifier.Outcomes})
	remote := web.New(web.Config{Source: service, API: server.RemoteHandler(service, Version, scrape, gate), Admit: gate.Admit, Current: gate.Current,
		Log: a.log, Audit: audit})
	return adminHandlers{server.Handler(service, Version, scrape), scrape, remote, a.node.AdminTLS()}
}

// callerByHash returns the holder of the secret with this hash.
func (a *appliance) callerByHash(hash [32]byte, now time.Time) (api.Caller, error) {
	t, ok := a.node.State().AccessBy(hash)
	return callerOf(t, ok, a.node.Authority(), now)
}

func callerOf(t meta.Access, known bool, authority [32]byte, now time.Time) (api.Caller, error) {
	why := ""
	switch {
	case !known:
		why = "the cluster does not know this token: it has been removed, or it belongs to another cluster"
	case t.Expired(now):
		why = fmt.Sprintf("token %s has expired at %s", t.Name, t.Expires.Format(time.RFC3339))
	case t.Authority != authority: // a removed node may have learnt the token from its holder, who still trusts that node
		why = fmt.Sprintf("token %s was made before a node was removed", t.Name)
	default:
		return api.Caller{Name: "token " + t.Name, Role: api.Role(t.Role)}, nil
	}
	return api.Caller{}, &api.Error{Kind: api.Unauthorized, Message: why, Advice: "`petal access create` on a node makes another"}
}
