package telemetry

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"petal/appliance/api"
	"petal/appliance/export"
	"petal/appliance/health"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/control"
	"petal/cluster/meta/disks"
	"petal/placement"
)

// Source supplies the figures of a node that are read at each scrape.
type Source struct {
	Node     *cluster.Node
	Status   func(context.Context) (api.Status, error)
	Disks    func(context.Context) ([]api.Disk, error)
	Trash    func(context.Context) (api.Trash, error)
	Locks    func(context.Context) (api.Locks, error)
	Sessions func() map[string]int // export.Exporter.SessionCounts
	Notified func() []api.Notified // the last outcome for each receiver of notifications
}

type nodeCollector struct{ Source }

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, labels, nil)
}

var (
	descBrickUp         = desc("petal_brick_up", "1 while the brick is in service, 0 when it has failed.", "brick")
	descBrickEncrypted  = desc("petal_brick_encrypted", "1 if all drives of the brick are encrypted; absent while it is out of service.", "brick")
	descBrickUsed       = desc("petal_brick_used_bytes", "Space that holds data.", "brick")
	descBrickTotal      = desc("petal_brick_total_bytes", "Space of the brick.", "brick")
	descBrickErrors     = desc("petal_brick_checksum_errors_total", "Blocks that were unreadable or failed their checksum.", "brick")
	descJournalUsed     = desc("petal_journal_used_bytes", "Journal space in use.", "brick")
	descJournalTotal    = desc("petal_journal_total_bytes", "Space of the journal.", "brick")
	descCacheUsed       = desc("petal_cache_used_bytes", "Memory that holds cached blocks.")
	descCacheBudget     = desc("petal_cache_budget_bytes", "Memory that the cache may use.")
	descCacheHits       = desc("petal_cache_hits_total", "Blocks found in the cache.")
	descCacheMisses     = desc("petal_cache_misses_total", "Blocks not found in the cache.")
	descSessions        = desc("petal_sessions", "Sessions logged in.", "target")
	descDiskSize        = desc("petal_disk_size_bytes", "Size of a disk.", "disk")
	descDiskUsed        = desc("petal_disk_used_bytes", "Space that a disk occupies.", "disk")
	descDiskSnaps       = desc("petal_disk_snapshots", "Snapshots that a disk has.", "disk")
	descDiskServed      = desc("petal_disk_served_percent", "Part of a disk that the cluster serves now.", "disk")
	descDiskRatio       = desc("petal_disk_served_ratio", "Part of a disk that the cluster serves now, from 0 to 1.", "disk")
	descDiskHealthy     = desc("petal_disk_healthy", "1 while a disk has all its copies and shards.", "disk")
	descDiskLost        = desc("petal_disk_lost_links", "Links of a disk that have permanently lost data, until `petal disk set --clear-loss`.", "disk")
	descDiskDataLost    = desc("petal_disk_data_lost", "1 while a disk has permanently lost data, of any kind.", "disk")
	descLease           = desc("petal_lease", "1 while the cluster lets this node serve disks.")
	descQuorum          = desc("petal_quorum", "1 while this node can reach a majority of the voters.")
	descNodes           = desc("petal_nodes", "Members of the cluster.", "state")
	descNodeFull        = desc("petal_node_full_percent", "Warning level of a node's fullest brick, in percent: 80, 95, or 0 for none.", "node")
	descNodeLinks       = desc("petal_node_links", "Links for which a node stores a copy or shards; 0 once it is drained.", "node")
	descMoves           = desc("petal_moves", "Copies and shards that have yet to move for repair, draining or rebalancing, in the whole cluster.")
	descResyncLeft      = desc("petal_resync_left_bytes", "Data that this node still has to resync.", "link")
	descResyncCopied    = desc("petal_resync_copied_bytes", "Data that this node has copied since the resync began.", "link")
	descResynced        = desc("petal_resynced_bytes", "Data that the copies on this node have received in their latest resyncs.")
	descResyncRate      = desc("petal_resync_bytes_per_second", "Rate of this node's resync.", "link")
	descResyncETA       = desc("petal_resync_seconds_left", "Remaining time of the resync; absent while nothing is copied.", "link")
	descUnrecovered     = desc("petal_unrecoverable_bytes", "Data that this node lacks and no other node has; reads of it fail.", "link")
	descPath            = desc("petal_path_total", "Requests by outcome: remote, redirect, retry, cancel, expired, hedge, hedge_won.", "what")
	descReplicaLag      = desc("petal_replication_lag_seconds", "Age of the latest replicated snapshot; absent if there is none.", "disk")
	descReplicaFails    = desc("petal_replication_failures", "Failed attempts to replicate since the last success.", "disk")
	descReplicaLate     = desc("petal_replication_late", "1 while the latest replicated snapshot is older than its schedule allows.", "disk")
	descBackupAge       = desc("petal_backup_age_seconds", "Age of the snapshot in a disk's newest backup; absent if there is none.", "disk", "store")
	descBackupFails     = desc("petal_backup_failures", "Failed attempts to back up since the last success.", "disk", "store")
	descBackupLate      = desc("petal_backup_late", "1 while the newest backup is older than its plan allows.", "disk", "store")
	descQuota           = desc("petal_token_quota_bytes", "Quota of an access token.", "token")
	descQuotaUsed       = desc("petal_token_quota_used_bytes", "Sum of the sizes of the disks that count against the quota of an access token.", "token")
	descSchedule        = desc("petal_schedule_failing", "1 while a schedule cannot create or delete snapshots, or is late.", "schedule")
	descNodeClock       = desc("petal_node_clock_wrong", "1 while the clock of a node differs from those of the others.", "node")
	descScrubLinks      = desc("petal_scrub_links", "Links whose scrub is due, is overdue, or was partial because a node was down.", "state")
	descScrubDamage     = desc("petal_scrub_damage_bytes", "Damage that the last scrub of each link found, by kind.", "kind")
	descDiskParity      = desc("petal_disk_parity_bytes", "Space of a disk with parity on all bricks: hot, sealed, overhead.", "disk", "kind")
	descUpkeep          = desc("petal_upkeep_bytes_total", "Data that this node has sealed, rebuilt, collected (freed unused shards) or scrubbed.", "what")
	descDegraded        = desc("petal_degraded_reads_total", "Reads of sealed data that this node has computed from other shards.")
	descNodeInfo        = desc("petal_node_info", "Always 1: the name and the version of this node.", "node", "version")
	descNodeUp          = desc("petal_node_up", "1 unless a node is down or has never started.", "node")
	descNodeMaintenance = desc("petal_node_maintenance", "1 while a node is in maintenance.", "node")
	descUnreached       = desc("petal_unreached_nodes",
		"Nodes that this node cannot reach although another node can. While there are any, this node's portals are closed.")
	descNotifyFails = desc("petal_notify_failing", "1 while this node cannot deliver notifications to a receiver.", "receiver")
	descProblems    = desc("petal_problems", "Number of problems that `petal status` lists.")
	descCondition   = desc("petal_condition", "Number of nodes, disks or other objects that have a condition, as seen by this node.", "code", "severity")
	descDiskLimit   = desc("petal_disk_limit", "A limit of a disk, for all nodes together: iops, bytes_per_second, burst_seconds.", "disk", "kind")
	descHeld        = desc("petal_disk_held_answers", "Responses that this node is delaying to enforce limits or fairness.", "disk")
	descHeldFor     = desc("petal_disk_held_seconds_total", "Total time by which this node has delayed responses.", "disk")
)

// Describe sends nothing, which makes this an "unchecked" collector in Prometheus' terms. Its metrics may
// then appear and disappear as disks do.
func (nodeCollector) Describe(chan<- *prometheus.Desc) {}

func (c nodeCollector) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	counter := func(d *prometheus.Desc, v uint64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(v), labels...)
	}
	st, _ := c.Status(context.Background())
	c.collectWork(counter)
	for _, b := range st.Bricks {
		gauge(descBrickUp, one(b.State == "ok"), b.Path)
		if b.State == "ok" {
			gauge(descBrickEncrypted, one(b.Encrypted), b.Path)
		}
		gauge(descBrickUsed, float64(b.Used), b.Path)
		gauge(descBrickTotal, float64(b.Total), b.Path)
		counter(descBrickErrors, b.ChecksumErrors, b.Path)
		gauge(descJournalUsed, float64(b.JournalUsed), b.Path)
		gauge(descJournalTotal, float64(b.JournalCapacity), b.Path)
	}
	gauge(descCacheUsed, float64(st.Cache.Used))
	gauge(descCacheBudget, float64(st.Cache.Budget))
	counter(descCacheHits, st.Cache.Hits)
	counter(descCacheMisses, st.Cache.Misses)
	collectConditions(gauge, st, health.Momentary(c.Node.State(), c.Node.Now()))
	gauge(descLease, one(st.Cluster.Lease))
	gauge(descQuorum, one(st.Cluster.Quorum))
	gauge(descNodes, float64(st.Cluster.Up), "up")
	gauge(descNodes, float64(st.Cluster.Nodes-st.Cluster.Up), "down")
	state := c.Node.State()
	c.collectNodes(gauge, st, state)
	gauge(descMoves, float64(len(control.Moves(state, time.Now()))))
	for _, x := range state.BackupPlans() {
		b := health.BackupPlan(state, x, time.Now())
		for _, disk := range b.Disks {
			gauge(descBackupFails, float64(b.Failures), disk, b.Store)
			gauge(descBackupLate, one(b.Late), disk, b.Store)
			if b.Made != nil {
				gauge(descBackupAge, b.Age, disk, b.Store)
			}
		}
	}
	for _, r := range health.Replications(state, time.Now()) {
		for _, disk := range r.Disks {
			gauge(descReplicaFails, float64(r.Failures), disk)
			gauge(descReplicaLate, one(r.Late), disk)
			if r.Made != nil {
				gauge(descReplicaLag, r.Lag, disk)
			}
		}
	}
	for _, x := range state.AllSchedules() {
		gauge(descSchedule, one(health.ScheduleProblem(state, x, st.Started, time.Now()) != ""), state.ScheduleSubject(x))
	}
	for _, a := range state.Access() {
		if a.Quota != 0 {
			gauge(descQuota, float64(a.Quota), a.Name)
			gauge(descQuotaUsed, float64(state.QuotaUsed(a)), a.Name)
		}
	}
	gauge(descResynced, float64(c.resynced()))
	for _, r := range st.Resync {
		gauge(descResyncLeft, float64(r.Left), r.Link)
		gauge(descResyncCopied, float64(r.Copied), r.Link)
		gauge(descResyncRate, r.Rate, r.Link)
		gauge(descUnrecovered, float64(r.Unrecoverable), r.Link)
		if r.Seconds > 0 {
			gauge(descResyncETA, r.Seconds, r.Link)
		}
	}
	for target, n := range c.Sessions() {
		if !strings.HasPrefix(target, string(export.Lost)) {
			gauge(descSessions, float64(n), target)
		}
	}
	collectScrub(gauge, st.Scrub)
	c.collectDisks(gauge)
	collectTrash(c.Source, gauge, counter)
	locks, _ := c.Locks(context.Background())
	collectLocks(gauge, locks)
	c.collectLimits(ch)
}

func (c nodeCollector) collectNodes(gauge func(*prometheus.Desc, float64, ...string), st api.Status, state *meta.State) {
	gauge(descNodeInfo, 1, st.Node, st.Version)
	gauge(descUnreached, float64(len(st.Cluster.CutOff)))
	for _, srv := range state.Nodes() {
		gauge(descNodeUp, one(srv.Down.IsZero() && srv.Incarnation > 0), srv.Name)
		gauge(descNodeClock, one(state.Trouble(meta.ClockTrouble, fmt.Sprint(uint32(srv.ID))) != nil), srv.Name)
		gauge(descNodeMaintenance, one(srv.Maintenance), srv.Name)
		gauge(descNodeFull, float64(srv.Fullest()), srv.Name)
		gauge(descNodeLinks, float64(len(state.PartsOf(srv.ID))), srv.Name)
	}
	for _, o := range c.Notified() {
		gauge(descNotifyFails, one(o.Error != ""), o.Receiver)
	}
}

func (c nodeCollector) collectWork(counter func(*prometheus.Desc, uint64, ...string)) {
	path := c.Node.Status().Path
	for what, n := range map[string]uint64{"remote": path.Remote, "redirect": path.Redirects, "retry": path.Retries,
		"cancel": path.Cancels, "expired": path.Expired,
		"hedge": path.Hedges, "hedge_won": path.HedgeWins} {
		counter(descPath, n, what)
	}
	upkeep := c.Node.Upkeep()
	for what, n := range map[string]uint64{"sealed": upkeep.Sealed, "rebuilt": upkeep.Rebuilt, "collected": upkeep.Collected, "scrubbed": upkeep.Scrubbed} {
		counter(descUpkeep, n, what)
	}
	counter(descDegraded, upkeep.DegradedReads)
}

// resynced returns the bytes that this node's members have copied since they last rejoined their links.
func (c nodeCollector) resynced() (bytes uint64) {
	for _, l := range c.Node.Links() {
		bytes += l.Copied * placement.BlockSize
	}
	return bytes
}

func collectScrub(gauge func(*prometheus.Desc, float64, ...string), x *api.Scrub) {
	for state, n := range map[string]int{"due": x.Due, "overdue": x.Overdue, "partial": x.Partial} {
		gauge(descScrubLinks, float64(n), state)
	}
	for kind, n := range map[string]uint64{"mended": x.Mended, "lost": x.Lost, "differing": x.Differing, "unmended": x.Unmended} {
		gauge(descScrubDamage, float64(n), kind)
	}
}

func (c nodeCollector) collectDisks(gauge func(*prometheus.Desc, float64, ...string)) {
	disks, _ := c.Disks(context.Background())
	for _, d := range disks {
		gauge(descDiskSize, float64(d.Size), d.Name)
		gauge(descDiskUsed, float64(d.Used), d.Name)
		gauge(descDiskSnaps, float64(d.Snapshots), d.Name)
		gauge(descDiskServed, float64(d.Health.Served), d.Name)
		gauge(descDiskRatio, float64(d.Health.Served)/100, d.Name)
		gauge(descDiskHealthy, one(d.Health.State == api.DiskHealthy), d.Name)
		gauge(descDiskDataLost, one(d.Health.DataLost), d.Name)
		gauge(descDiskLost, float64(d.Health.LostLinks), d.Name)
		if p := d.Parity; p != nil {
			gauge(descDiskParity, float64(p.Hot), d.Name, "hot")
			gauge(descDiskParity, float64(p.Sealed), d.Name, "sealed")
			gauge(descDiskParity, float64(p.Overhead), d.Name, "overhead")
		}
	}
}

func one(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// collectLimits reports the limits of each disk. It also reports the delayed responses of the disks that have
// limits or that were delayed in favor of other disks.
func (c nodeCollector) collectLimits(ch chan<- prometheus.Metric) {
	pacers := c.Node.Pacers.All()
	for _, d := range c.Node.State().Disks() {
		limit := func(kind string, n float64) {
			if n > 0 {
				ch <- prometheus.MustNewConstMetric(descDiskLimit, prometheus.GaugeValue, n, d.Name, kind)
			}
		}
		limit("iops", float64(d.Limits.IOPS))
		limit("bytes_per_second", float64(d.Limits.Bandwidth))
		limit("burst_seconds", d.Limits.Burst.Seconds())
		p := pacers[d.ID]
		if p == nil { // this node does not serve the disk
			continue
		}
		if held, waited := p.Stats(); held > 0 || waited > 0 || d.Limits != (disks.Limits{}) {
			ch <- prometheus.MustNewConstMetric(descHeld, prometheus.GaugeValue, float64(held), d.Name)
			ch <- prometheus.MustNewConstMetric(descHeldFor, prometheus.CounterValue, waited.Seconds(), d.Name)
		}
	}
}

// collectConditions reports every code, with 0 if nothing has that condition, so that each series always
// exists. A momentary condition counts its recent events.
func collectConditions(gauge func(*prometheus.Desc, float64, ...string), st api.Status, momentary map[health.Code]int) {
	gauge(descProblems, float64(len(st.Problems)))
	subjects := map[string]float64{}
	for _, c := range health.All(st) {
		subjects[c.Code]++
	}
	for _, code := range health.AllCodes() {
		gauge(descCondition, max(subjects[string(code)], float64(momentary[code])), string(code), code.Severity())
	}
}
