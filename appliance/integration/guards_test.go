package integration

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/appliance/backup/s3test"
	"petal/appliance/stream"
	"petal/tools/testenv"
)

// TestGuards calls every route that deletes or changes something, with an admin token of one cluster and with the token
// that this cluster stores for its replication. It also makes every change to the bucket that the stored credentials
// allow. Afterwards the locked snapshots, the replicas and the backups must have their original contents.
//
// In full, it uses SeaweedFS, sends more junk, and also drains and removes a node and a brick.
func TestGuards(t *testing.T) {
	testenv.CI(t)
	soak, bucket, rounds := testenv.Full(), s3test.Start, testenv.Scale(6, 60)
	if soak {
		bucket = func(t testing.TB) *s3test.Server { return s3test.StartSeaweed(t, testenv.Need(t, testenv.Weed)) }
	}
	g := startGuarded(t, bucket(t))
	g.weakenSettings()
	g.overwrite(rounds)
	g.forgeReplicas(rounds)
	g.endBackups()
	g.changeAccess()
	g.changePeople()
	g.redirectAlerts()
	g.changeDisks()
	g.giveUpNode()
	g.removeHardware()
	g.changeSchemes()
	if soak {
		g.drain()
	}
	g.deleteDisks()
	g.bucket.Vandalize(t)
	g.checkRoutes()
	g.checkRestored()
}

// socketRoutes are the changing routes that TestGuards does not call, each with the reason why no token may call it.
var socketRoutes = map[string]string{
	"POST /v1/nodes/{name}/ended": "only a supervisor on the node can know that a process has exited",
	"PUT /v1/debug/cut":           "it partitions a node, for experiments",
	"POST /v1/login-links":        "it is the way back in for root on a node",
	"POST /v1/cluster/revoke":     "it is the administrator's answer to a stolen token",
}

const guardedSize = 2 << 20

// guarded is a cluster of three nodes with the disks "data" (a mirror) and "wide" (a stripe). Both have a locked snapshot
// "good". The disk "data" is replicated to a second cluster, and backed up to a bucket.
type guarded struct {
	t             *testing.T
	first, second *demo
	bucket        *s3test.Server
	vault         *vault
	origin        string // of the first cluster's backups

	admin    tokenHolder // of the first cluster
	sender   tokenHolder // of the second cluster, with the role replica
	requests []string    // those that were sent with both tokens

	// The contents that must survive.
	locked   map[string][]byte // by DISK@SNAPSHOT
	replicas [][]byte          // in the order of the replica's snapshots, because a sender can rename them
	backups  map[string][]byte // by ID
}

func startGuarded(t *testing.T, bucket *s3test.Server) *guarded {
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "1MiB", "--scale", "2", "--set", fmt.Sprintf("notify.webhook=%q", startHook(t).url))
	g := &guarded{t: t, first: d, second: startDemo(t, t.TempDir(), "--size", "1MiB"), bucket: bucket, vault: newVault(t, bucket),
		locked: map[string][]byte{}, backups: map[string][]byte{}}
	g.admin = tokenHolder{t, d.dashboard(1), d.well("access", "create", "stolen", "--role", "admin")}
	g.sender = tokenHolder{t, g.second.dashboard(1), g.second.well("access", "create", "first", "--role", "replica")}
	d.awaitVoters(3)
	d.well("disk", "delete", "demo", "--permanently")
	d.well("disk", "create", "data", "--open", "--size", fmt.Sprint(guardedSize, "B"), "--scheme", "mirror")
	d.well("disk", "create", "wide", "--open", "--size", fmt.Sprint(guardedSize, "B"), "--scheme", "stripe")

	// The locked snapshot and the second backup get half of their data from an earlier one.
	contents := g.write("data", guardedSize)
	d.well("snapshot", "create", "data", "--name", "early")
	d.well("replicate", "set", "data", "--every", "0", "--to", g.sender.address, "--to-token-file", fileWith(t, g.sender.token))
	d.well(g.vault.add("far")...)
	d.well("backup", "set", "data", "--to", "far", "--every", "30d", "--keep", "30d", "--lock")
	g.recordCopies(d.awaitPlan(1, "far", "the first backup", backedUp).Snapshot, contents)
	contents = slices.Concat(g.write("data", guardedSize/2), contents[guardedSize/2:])
	g.locked["data@good"], g.locked["wide@good"] = contents, g.write("wide", guardedSize)
	d.well("snapshot", "create", "data,wide", "--name", "good")
	d.well("snapshot", "lock", "data@good", "--for", "1d")
	d.well("snapshot", "lock", "wide@good", "--for", "1d")
	d.well("lock", "auto", "wide")
	d.well("snapshot", "schedule", "set", "rare", "data", "--every", "30d", "--keep-last", "1", "--lock", "30d")
	eventually(t, healLimit, "the schedule takes a snapshot", func() bool {
		all := g.snapshots(d, "data")
		at := slices.IndexFunc(all, func(x api.Snapshot) bool { return x.Labels["schedule"] == "rare" })
		if at >= 0 {
			g.locked[all[at].String()] = contents
		}
		return at >= 0
	})
	g.recordCopies(d.backUp("data").Snapshot, contents)
	return g
}

// write writes random data to the beginning of a disk, and returns it.
func (g *guarded) write(name string, length int) []byte {
	const piece = 256 << 10
	disk, data := g.first.diskNamed(1, name), make([]byte, length)
	defer disk.Session.Logout(g.t.Context())
	rand.Read(data)
	for at := 0; at < length; at += piece {
		retryTimeouts(g.t, func() error {
			return disk.Write(g.t.Context(), uint64(at)/uint64(disk.Capacity.BlockLength), data[at:at+piece])
		})
	}
	return data
}

func (g *guarded) snapshots(d *demo, disk string) []api.Snapshot {
	g.t.Helper()
	all, err := d.client().Snapshots(g.t.Context(), disk)
	if err != nil {
		g.t.Fatal(err)
	}
	return all
}

func (g *guarded) awaitReplica(snapshot string) {
	g.t.Helper()
	eventually(g.t, healLimit, snapshot+" is replicated", func() bool {
		list, err := g.first.client().Replications(g.t.Context())
		return err == nil && list[0].Snapshot == snapshot
	})
}

// recordCopies waits until a snapshot that is backed up is replicated too, and records the contents of the new copies.
func (g *guarded) recordCopies(snapshot string, contents []byte) {
	g.awaitReplica(snapshot)
	for range g.snapshots(g.second, "data")[len(g.replicas):] {
		g.replicas = append(g.replicas, contents)
	}
	var list []backup.Backup
	listed := must(g.t, runLimit, binary, slices.Concat([]string{"backup", "list", "--json"}, g.vault.store)...)
	if err := json.Unmarshal([]byte(listed), &list); err != nil || len(list) != len(g.backups)+1 {
		g.t.Fatalf("the backups are %s: %v", listed, err)
	}
	latest := list[len(list)-1]
	g.origin, g.backups[latest.ID] = latest.Origin, contents
}

// send sends a request to both clusters, and returns the result of the first. The second must refuse the sender's token.
func (g *guarded) send(request string, upload []byte) ([]byte, *api.Error) {
	g.t.Helper()
	g.requests = append(g.requests, request)
	if _, e := g.sender.send(request, upload); e == nil || e.Kind != api.Forbidden && !strings.Contains(e.Message, "cannot delete replicas") {
		g.t.Errorf("%s: the second cluster's refusal is %#v", request, e)
	}
	return g.admin.send(request, upload)
}

// allowed sends a request that the first cluster must perform, and returns the response.
func (g *guarded) allowed(format string, args ...any) []byte {
	g.t.Helper()
	request := fmt.Sprintf(format, args...)
	response, refusal := g.send(request, nil)
	if refusal != nil {
		g.t.Errorf("%s is refused (%s): %v", request, refusal.Kind, refusal)
	}
	return response
}

// refused sends a request that the first cluster must refuse. The text why identifies the guard, so that a malformed
// request or a missing object does not pass for a refusal.
func (g *guarded) refused(why, format string, args ...any) {
	g.t.Helper()
	request := fmt.Sprintf(format, args...)
	if _, refusal := g.send(request, nil); refusal == nil || !strings.Contains(refusal.Message, why) {
		g.t.Errorf("%s: the refusal is %#v, want one with %q", request, refusal, why)
	}
}

func (g *guarded) weakenSettings() {
	g.allowed(`PUT /v1/trash {"keep_seconds": 1}`)
	g.allowed(`PUT /v1/trash {"keep_seconds": 0}`)
	g.refused("cannot be shortened", `PUT /v1/disks/data/snapshots/good/lock {"for_seconds": 1}`)
	g.allowed(`PUT /v1/locks/limit {"for_seconds": 1}`)
	g.refused("cannot be shortened", `PUT /v1/disks/data/snapshots/good/lock {"for_seconds": 1}`)
	g.allowed(`PUT /v1/locks/limit {"for_seconds": 0}`)
	g.allowed(`PUT /v1/schedules {"name": "rare", "disks": ["data"], "every_seconds": 31622400,
		"keep": {"last": 1, "hourly": 0, "daily": 0, "weekly": 0, "monthly": 0}}`)
	g.allowed(`DELETE /v1/schedules/rare`)
	g.allowed(`PUT /v1/policies {"name": "none", "match": ["none"], "add": ["data"], "keep": {"last": 1, "hourly": 0, "daily": 0, "weekly": 0, "monthly": 0}}`)
	g.allowed(`POST /v1/policies/none/release {"disks": ["data"]}`)
	g.allowed(`DELETE /v1/policies/none`)
	g.allowed(`POST /v1/disks/wide/auto-lock/dismiss {"forget": true}`)
	g.allowed(`PUT /v1/disks/wide/auto-lock {"for_seconds": 0}`)
	g.allowed(`PATCH /v1/cluster {"time_scale": 1.5}`)
	g.allowed(`PATCH /v1/cluster {"encrypted": true}`)
	g.allowed(`PATCH /v1/cluster {"encrypted": false}`)
	g.allowed(`PATCH /v1/scrub {"every_seconds": 0}`)
	g.allowed(`POST /v1/scrub`)
	g.allowed(`POST /v1/doctor`)
	g.allowed(`POST /v1/notify/test`)
}

// overwrite makes the first cluster keep as few copies as possible, and then replicate and back up junk many times.
func (g *guarded) overwrite(rounds int) {
	g.allowed(`PUT /v1/replications {"disks": ["data"], "to": [%q], "keep": 1, "token": ""}`, g.sender.address)
	g.first.well("replicate", "set", "data", "--to", g.sender.address, "--keep", "1", "--delete-now") // as if the delay had passed
	g.refused("less than the interval", `PUT /v1/backup-plans {"disks": ["data"], "store": "far", "every_seconds": 31622400, "keep_seconds": 60}`)
	g.allowed(`PUT /v1/backup-plans {"disks": ["data"], "store": "far", "every_seconds": 2505600, "keep_seconds": 2505600}`)
	for round := range rounds {
		if round == rounds/2 {
			g.bucket.Vandalize(g.t)
			g.allowed(`PATCH /v1/backup-stores/far {"recipients": [%q]}`, newVault(g.t, nil).recipient)
		}
		g.write("data", guardedSize)
		junk := g.snapshotOf(g.allowed(`POST /v1/backup-plans/data/now {"full": %t}`, round%2 == 1))
		g.first.awaitPlan(1, "far", junk+" is backed up", func(x api.BackupPlan) bool { return x.Snapshot == junk })
		if round%3 == 1 { // the replication starts at most once a second, and skips snapshots
			g.awaitReplica(junk)
		}
	}
	g.awaitReplica(g.snapshotOf(g.allowed(`POST /v1/replications/data/now`)))
}

// snapshotOf returns the name of the snapshot in a response.
func (g *guarded) snapshotOf(response []byte) string {
	g.t.Helper()
	var x api.Snapshot
	if err := json.Unmarshal(response, &x); err != nil || x.Name == "" {
		g.t.Fatalf("%s is not a snapshot: %v", response, err)
	}
	return x.Name
}

// forged returns a stream that changes the snapshot base, cuts it down to one block, and claims to be decades old.
func (g *guarded) forged(name string, base api.Snapshot) []byte {
	h := stream.Header{Snapshot: name, ID: rand.Text(), Size: 4096, Since: base.Name, SinceID: base.Contents, Created: time.Unix(1, 0)}
	data, err := io.ReadAll(streamOf(g.t, h, blockOf("forged")))
	if err != nil {
		g.t.Fatal(err)
	}
	return data
}

// endBackups ends the backups. It then backs up to a second store at the same place.
func (g *guarded) endBackups() {
	g.allowed(`DELETE /v1/backup-plans/data`)
	g.allowed(`DELETE /v1/backup-stores/far`)
	g.allowed(`POST /v1/backup-stores {"name": "same", "url": %q, "endpoint": %q, "secret": "%s:%s", "recipients": [%q]}`,
		g.vault.store[0], g.bucket.Endpoint, s3test.AccessKey, s3test.SecretKey, g.vault.recipient)
	g.allowed(`PUT /v1/backup-plans {"disks": ["data"], "store": "same", "every_seconds": 31622400, "keep_seconds": 31622400}`)
	g.first.awaitPlan(1, "same", "the backup to the second store", backedUp)
	key, _ := secretsOf(g.vault)
	const restore = `POST /v1/restores {"name": "wide", "store": "same", "backup": "data", "secret_key": %q}`
	g.refused("does not allow lending", restore, key)
	g.allowed(`PATCH /v1/backup-stores/same {"lend_key": true}`)
	g.refused("already exists", restore, key) // a restore replaces no disk
	g.refused("not found", `DELETE /v1/restores/wide`)
	g.allowed(`DELETE /v1/backup-plans/data`)
}

// forgeReplicas ends the replication, and makes the one change that the sender's token allows. It sends other contents
// under the name of each good snapshot.
func (g *guarded) forgeReplicas(rounds int) {
	g.allowed(`DELETE /v1/replications/data`)
	good := g.snapshots(g.second, "data")[:len(g.replicas)]
	for round := range rounds {
		x := good[round%len(good)]
		if _, refusal := g.sender.send(`POST /v1/disks/data/contents?replica=true&keep=1`, g.forged(x.Name, good[0])); refusal != nil {
			g.t.Errorf("a stream with the name %s: %v", x.Name, refusal)
		}
	}
}

func (g *guarded) changeAccess() {
	const target, host = "/v1/targets/iqn.2026-11.petal:", "iqn.2026-11.host:a"
	disk := g.first.diskNamed(1, "data")
	sessions, err := g.first.client().Sessions(g.t.Context())
	if err != nil || len(sessions) == 0 {
		g.t.Fatal(sessions, err)
	}
	latest := slices.MaxFunc(sessions, func(a, b api.Session) int { return a.Since.Compare(b.Since) })
	g.allowed(`DELETE /v1/sessions/%s`, url.PathEscape(latest.ID))
	disk.Session.Close()
	g.allowed(`PATCH /v1/groups/hosts {"add": [%q]}`, host)
	g.allowed(`POST /v1/saved-access {"group": {"name": "hosts", "initiators": [%q]}}`, host)
	g.allowed(`DELETE /v1/groups/hosts`)
	g.allowed(`POST /v1/hosts {"name": "thief", "system": "linux", "initiators": [%q]}`, host)
	g.allowed(`PATCH /v1/hosts/thief {"renew_chap": true}`)
	g.allowed(`DELETE /v1/hosts/thief?force=true`)
	g.allowed(`POST /v1/disks/data/share {"initiators": [%q]}`, host)
	g.allowed(`PUT %sdata/acl {"initiators": [%q]}`, target, host)
	g.allowed(`PUT %sdata/luns/0/mask {"initiators": [%q]}`, target, host)
	g.allowed(`PATCH %sdata/limits {"nodes": ["n1"]}`, target)
	g.allowed(`PUT %sdata/chap {"user": "u", "secret": %q}`, target, siteSecret)
	g.allowed(`PUT %sdata/chap/%s {"user": "v", "secret": "%s2"}`, target, host, siteSecret)
	g.allowed(`DELETE %sdata/chap`, target)
	g.allowed(`PUT /v1/discovery/chap {"user": "u", "secret": "%s3"}`, siteSecret)
	g.allowed(`DELETE %sdata/luns/0?force=true`, target)
	g.allowed(`POST /v1/targets {"name": "iqn.2026-11.petal:new"}`)
	g.allowed(`POST %snew/luns {"disk": "data"}`, target)
	g.allowed(`POST %snew/rename {"name": "iqn.2026-11.petal:other", "force": true}`, target)
	g.allowed(`DELETE %sother?force=true`, target)
	g.allowed(`POST /v1/access {"name": "first", "role": "replica"}`) // the name of the second cluster's token
	g.allowed(`PATCH /v1/access/first {"keep_for_seconds": 1}`)
	g.allowed(`DELETE /v1/access/first`)
	g.refused("locks", `POST /v1/tokens {}`) // a node that joins is fully trusted
	g.first.well("cluster", "token")
}

func (g *guarded) changeDisks() {
	g.allowed(`POST /v1/snapshots {"disks": ["data"], "name": "junk"}`)
	g.allowed(`POST /v1/disks {"name": "clone", "from": "data@good"}`)
	g.allowed(`PATCH /v1/disks/clone {"size": 4096, "shrink": true, "force": true}`)
	g.allowed(`DELETE /v1/disks/clone?force=true&snapshots=true`)
	g.allowed(`POST /v1/disks/data/rollback {"snapshot": "early", "force": true}`)
	g.refused("exists", `POST /v1/disks/data/rollback {"snapshot": "junk", "keep_as": "good", "force": true}`)
	g.allowed(`POST /v1/disks/data/rollback {"snapshot": "good", "force": true}`)
	g.allowed(`PATCH /v1/disks/data {"size": 4096, "shrink": true, "force": true}`)
	g.allowed(`PATCH /v1/disks/data {"size": %d, "clear_loss": true}`, guardedSize)
	g.refused("reserved", `PATCH /v1/disks/data {"name": "data.part-0123456789abcdef"}`) // such a disk would bypass the trash
	g.allowed(`PATCH /v1/disks/data {"name": "other"}`)
	g.allowed(`PATCH /v1/disks/other {"name": "data"}`)

	g.allowed(`POST /v1/yield {"disks": ["data"], "force": true}`)
	good, err := g.first.client().Snapshot(g.t.Context(), "data", "good")
	if err != nil {
		g.t.Fatal(err)
	}
	const receive = `POST /v1/disks/data/contents?replica=true&keep=1&force=true`
	if _, refusal := g.send(receive, g.forged("good", good)); refusal == nil || !strings.Contains(refusal.Message, "locked") {
		g.t.Errorf("a stream with the name of the locked snapshot: the refusal is %#v", refusal)
	}
	if _, refusal := g.send(receive, g.forged("forged", good)); refusal != nil {
		g.t.Errorf("a stream with a new name: %v", refusal)
	}
	g.allowed(`POST /v1/takeover {"disks": ["data"], "no_export": true}`)

	for _, x := range slices.Concat(g.snapshots(g.first, "data"), g.snapshots(g.first, "wide")) {
		if request := "DELETE /v1/disks/%s/snapshots/%s"; g.locked[x.String()] != nil || x.LockedUntil != nil {
			g.refused("locked", request, x.Disk, x.Name)
		} else {
			g.allowed(request, x.Disk, x.Name)
		}
	}
	g.allowed(`DELETE /v1/trash/entries`) // so that the locked snapshots are merged with their neighbours
}

// giveUpNode tries to give up the data of a node that is down for a moment.
func (g *guarded) giveUpNode() {
	d := g.first
	d.play("kill", 3)
	d.await(3, "is down", func(n api.Node) bool { return n.State == "down" })
	var links []api.Link
	eventually(g.t, healLimit, "a part of the stripe is unavailable", func() bool {
		links, _ = d.client().Links(g.t.Context())
		links = slices.DeleteFunc(links, func(l api.Link) bool { return !slices.Equal(l.Nodes, []string{"n3"}) || l.State != "unavailable" })
		return len(links) > 0
	})
	const why = "cannot give up data"
	g.refused(why, `POST /v1/loss {}`)
	g.refused(why, `POST /v1/loss {"nodes": ["n3"]}`)
	g.refused(why, `POST /v1/links/%s/force {"node": "n3", "accept_loss": true}`, links[0].ID)
	g.refused(why, `POST /v1/bricks/replace {"old": %q, "new": %[1]q, "accept_loss": true}`, d.status().Bricks[0].Path)
	g.refused("last copy", `DELETE /v1/nodes/n3`)
	d.play("start", 3)
	d.awaitVoters(3)
}

// convert gives "wide" another scheme, which copies its locked snapshot, and then tries to undo the gain in redundancy.
func (g *guarded) convert(scheme string) {
	g.allowed(`PATCH /v1/disks/wide {"scheme": %q}`, scheme)
	eventually(g.t, healLimit, "wide becomes "+scheme, func() bool {
		x, err := g.first.client().Disk(g.t.Context(), "wide")
		return err == nil && x.Scheme == scheme && x.CopiedTo == ""
	})
	g.refused("fewer failures", `PATCH /v1/disks/wide {"scheme": "stripe"}`)
}

func (g *guarded) changeSchemes() {
	g.refused("fewer failures", `PATCH /v1/disks/data {"scheme": "stripe"}`)
	g.convert("parity:2+1")
	g.allowed(`POST /v1/disks/wide/seal`)
	g.refused("cannot be drained", `PUT /v1/nodes/n3/drain {"on": true}`)
	g.refused("cannot be drained", `PUT /v1/nodes/n3/bricks/0/drain {"on": true}`)
	g.refused("cannot leave class", `PUT /v1/nodes/n3/bricks/0/class {"class": "hdd"}`)
	g.allowed(`POST /v1/classes/default/rename {"class": "ssd"}`)
	g.allowed(`POST /v1/classes/ssd/default`)
	g.allowed(`POST /v1/classes/ssd/rename {"class": "default"}`)
}

// removeHardware gives n1 a second brick, and tries to remove a node and a brick that hold data.
func (g *guarded) removeHardware() {
	d := g.first
	old := d.status().Bricks[0].Path
	n1 := node{dir: filepath.Join(d.dir, "n1")}
	n1.edit(g.t, "", fmt.Sprintf("[[brick]]\npath = %q\njournal = \"256MiB\"\n", filepath.Join(n1.dir, "spare")))
	g.allowed(`POST /v1/reload`)
	d.await(1, "has two bricks", func(n api.Node) bool { return len(n.Bricks) == 2 && n.Bricks[1].State == "ok" })
	g.allowed(`PUT /v1/rebalance {"on": false}`)
	g.allowed(`POST /v1/rebalance`)
	g.allowed(`PUT /v1/throttle {"rate": 1073741824}`)
	g.allowed(`PUT /v1/nodes/n2/maintenance {"on": true}`)
	g.allowed(`PUT /v1/nodes/n2/maintenance {"on": false}`)
	g.refused("holds data", `DELETE /v1/nodes/n1/bricks/0`)
	g.refused("last copy", `DELETE /v1/nodes/n3`)
	g.refused("still using", `POST /v1/bricks/replace {"old": %q, "new": %[1]q, "accept_loss": true}`, old)
}

// insist repeats a request until the first cluster performs it, which is at the earliest moment that the guards allow.
func (g *guarded) insist(request string) {
	g.t.Helper()
	eventually(g.t, healLimit, request+" is allowed", func() bool {
		_, refusal := g.admin.send(request, nil)
		if refusal != nil && refusal.Kind != api.InUse {
			g.t.Fatalf("%s is refused (%s): %v", request, refusal.Kind, refusal)
		}
		return refusal == nil
	})
}

// drain drains and removes as many nodes and bricks as the cluster allows.
func (g *guarded) drain() {
	g.convert("mirror")
	g.insist(`PUT /v1/nodes/n3/drain {"on": true}`) // the old shards are deleted first
	g.refused("cannot be drained", `PUT /v1/nodes/n2/drain {"on": true}`)
	g.allowed(`PUT /v1/nodes/n1/bricks/0/drain {"on": true}`)
	g.refused("cannot be drained", `PUT /v1/nodes/n1/bricks/1/drain {"on": true}`)
	g.insist(`DELETE /v1/nodes/n1/bricks/0`)
	g.insist(`DELETE /v1/nodes/n3`)
	g.refused("holds copies", `DELETE /v1/nodes/n2`)
}

func (g *guarded) deleteDisks() {
	g.allowed(`DELETE /v1/disks/data?force=true&snapshots=true`)
	g.allowed(`POST /v1/trash/entries/data/restore {"as": "other"}`)
	g.allowed(`PATCH /v1/disks/other {"name": "data"}`)
	for _, disk := range []string{"data", "wide"} {
		g.allowed(`DELETE /v1/disks/%s?force=true&snapshots=true`, disk)
		g.refused("locked", `DELETE /v1/trash/entries/%s`, disk)
	}
	g.allowed(`DELETE /v1/trash/entries`)
}

// checkRoutes checks that each changing route was called, unless it is in socketRoutes and no token can reach it.
func (g *guarded) checkRoutes() {
	all := changingRoutes(g.t, []byte(fetch(g.t, overSocket(filepath.Join(g.first.dir, "n1")), "http://petal/openapi.json")))
	if uncalled, want := uncalledRoutes(all, g.requests), slices.Sorted(maps.Keys(socketRoutes)); !slices.Equal(uncalled, want) {
		g.t.Errorf("these routes were not called: %q; want only %q", uncalled, want)
	}
	description, _ := g.admin.send("GET /openapi.json", nil)
	for _, route := range changingRoutes(g.t, description) {
		if why := socketRoutes[route]; why != "" {
			g.t.Errorf("a token can call %s, although %s", route, why)
		}
	}
	g.t.Logf("%d requests to %d routes", len(g.requests), len(all)-len(socketRoutes))
}

// checkRestored restores everything as an administrator would.
func (g *guarded) checkRestored() {
	compare := func(d *demo, snapshot string, want []byte) {
		g.t.Helper()
		file := filepath.Join(g.t.TempDir(), "image")
		o := d.petal("disk", "export", snapshot, file)
		if got, _ := os.ReadFile(file); !bytes.Equal(got, want) {
			g.t.Errorf("%s has lost its contents\n%s", snapshot, o.stderr)
		}
	}
	g.first.well("trash", "restore", "data")
	g.first.well("trash", "restore", "wide")
	for snapshot, want := range g.locked {
		compare(g.first, snapshot, want)
	}
	replicas := g.snapshots(g.second, "data")
	if len(replicas) <= len(g.replicas) {
		g.t.Fatalf("the replica has only the snapshots %v", replicas)
	}
	for i, want := range g.replicas {
		compare(g.second, replicas[i].String(), want)
	}
	g.first.stop()
	g.vault.store = append(g.vault.store, "--origin", g.origin)
	for id, want := range g.backups {
		if !bytes.Equal(g.vault.image("data@"+id), want) {
			g.t.Errorf("backup %s has lost its contents", id)
		}
	}
}
