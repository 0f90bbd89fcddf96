package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/logins"
	"petal/cluster/meta/plans"
	"petal/placement"
)

// maxEventText is the longest text of an event that is shown, in bytes.
const maxEventText = 8 << 10

// effect is what an event does to an alert.
type effect int

const (
	raises     effect = iota + 1
	resolves          // always resolves an alert, even if the event that raised it has left the log
	mayResolve        // resolves an alert only if one is open
)

// alert describes an event that notifies administrators.
type alert struct {
	effect    effect
	condition Code
	topic     string // the first word of api.Event.Subject; empty if no event resolves the alert
}

var alerts = map[change.EventCode]alert{
	change.NodeDown:            {raises, NodeDown, "down"},
	change.NodeUp:              {resolves, NodeDown, "down"},
	change.NodeRemoved:         {mayResolve, NodeDown, "down"},
	change.NodeLost:            {mayResolve, NodeDown, "down"},
	change.CutOffBegan:         {raises, nodeCutOff, "cut-off"},
	change.CutOffEnded:         {resolves, nodeCutOff, "cut-off"},
	change.BrickFailed:         {raises, BrickFailed, "brick"},
	change.NodeStarted:         {mayResolve, BrickFailed, "brick"},
	change.BrickResponds:       {mayResolve, BrickFailed, "brick"},
	change.BrickReplaced:       {mayResolve, BrickFailed, "brick"},
	change.BrickRemoved:        {mayResolve, BrickFailed, "brick"},
	change.SpaceLow:            {raises, brickFilling, "space"},
	change.SpaceRecovered:      {resolves, brickFilling, "space"},
	change.ReplicationFailed:   {raises, replicationFailing, "replication"},
	change.ReplicationResumed:  {resolves, replicationFailing, "replication"},
	change.ReplicationRemoved:  {mayResolve, replicationFailing, "replication"},
	change.BackupFailed:        {raises, backupFailing, "backup"},
	change.BackupResumed:       {resolves, backupFailing, "backup"},
	change.BackupPlanRemoved:   {mayResolve, backupFailing, "backup"},
	plans.BackupChainBroken:    {raises, backupDamaged, ""},
	change.BackupWeakened:      {raises, backupWeakened, ""},
	disks.AlarmRaised:          {raises, diskOverwritten, "overwritten"},
	disks.AlarmCleared:         {resolves, diskOverwritten, "overwritten"},
	disks.WeakeningRequested:   {raises, lockWeakening, "weakening"},
	disks.WeakeningCanceled:    {resolves, lockWeakening, "weakening"},
	disks.WeakeningApplied:     {resolves, lockWeakening, "weakening"},
	disks.DiskUnprotected:      {raises, lockWeakening, ""},
	change.NodeStateLost:       {raises, nodeStateLost, ""},
	change.StartRefused:        {raises, nodeStartFailed, ""},
	disks.TrashGaveWayEvent:    {raises, trashGaveWay, ""},
	disks.TrashShortenedEvent:  {raises, trashShortened, ""},
	logins.DestinationChanged:  {raises, notifyChanged, ""},
	change.ClockJumped:         {raises, clockJumped, ""},
	change.BrickNotOpened:      {raises, BrickFailed, ""},
	change.EncryptionOff:       {raises, encryptionOff, ""},
	change.ScrubRepaired:       {raises, scrubRepaired, ""},
	change.ScrubRepairFailed:   {raises, scrubRepairFailed, ""},
	change.ScrubFoundDiffering: {raises, scrubCopiesDiffer, ""},
	change.ScrubFoundLoss:      {raises, scrubDataLost, ""},
	change.ScrubAwaitsCopy:     {raises, copyAwaited, ""},
	change.RangesLost:          {raises, rangesLost, ""},
	change.CopyLoss:            {raises, CopyDamaged, ""},
	change.CopyCanceled:        {raises, copyCanceled, ""},

	plans.ProtectionReduced:         {raises, ProtectionReduced, ""},
	plans.ReplicaRetentionShortened: {raises, lockWeakening, ""},
}

// alertOf returns the alert of an event, or the zero value if the event does not alert. An event alerts if it is
// in the table alerts, if it reports lost data, or if it begins or ends a trouble.
func alertOf(e *change.Event) alert {
	if a, ok := alerts[e.Code]; ok {
		return a
	}
	switch {
	case e.Kind == "loss":
		return alert{raises, dataLost, ""}
	case string(e.Code) == e.Kind+".began":
		return alert{raises, troubleCode(e.Kind), e.Kind}
	case string(e.Code) == e.Kind+".ended":
		return alert{resolves, troubleCode(e.Kind), e.Kind}
	}
	return alert{}
}

// Events returns the events with numbers greater than after, oldest first, and marks those that alert.
func Events(s *meta.State, after uint64) []api.Event {
	out := []api.Event{}
	if LastEvent(s) <= after {
		return out
	}
	all := withCodes(s.Events())
	t := newTracker(s, all)
	for _, e := range all {
		x := api.Event{Number: e.Number, Time: e.Time, Kind: e.Kind, Code: string(e.Code), Text: e.Text, By: e.Caller}
		if t.mark(e, &x); e.Number <= after {
			continue
		}
		x.Text = api.Excerpt(x.Text, maxEventText)
		if e.Node != 0 {
			x.Node = s.NameOf(e.Node)
		}
		if about := subjectOf(s, e.About); about != wholeCluster {
			x.About = about
		}
		out = append(out, x)
	}
	return out
}

// LastEvent returns the number of the latest event, or 0.
func LastEvent(s *meta.State) uint64 {
	if all := s.Events(); len(all) > 0 {
		return all[len(all)-1].Number
	}
	return 0
}

// tracker follows the event log from its beginning, and pairs each alert with the event that resolves it. A
// node that goes down during its maintenance raises no alert, unless it is still down when the maintenance
// ends.
type tracker struct {
	open       map[string]bool   // by api.Event.Subject
	subjects   map[string]string // the api.Event.Subject of each open alert, by topic and disk ID; it stays the same if the disk is renamed
	maintained map[placement.NodeID]bool
	excused    map[placement.NodeID]bool // went down during its maintenance, and is still down
}

// newTracker returns a tracker for the moment before the oldest event in the log. It starts from the present
// state of the nodes, and undoes the events from newest to oldest.
func newTracker(s *meta.State, all []*change.Event) *tracker {
	t := &tracker{map[string]bool{}, map[string]string{}, map[placement.NodeID]bool{}, map[placement.NodeID]bool{}}
	for _, node := range s.Nodes() {
		t.maintained[node.ID], t.excused[node.ID] = node.Maintenance, !node.Down.IsZero()
	}
	for _, e := range slices.Backward(all) {
		switch e.Code {
		case change.MaintenanceBegan, change.MaintenanceEnded:
			t.maintained[e.Node] = e.Code == change.MaintenanceEnded
		case change.NodeDown:
			t.excused[e.Node] = false
		}
	}
	for id, down := range t.excused {
		t.excused[id] = down && t.maintained[id]
	}
	return t
}

// mark sets the fields of x that show whether e raises or resolves an alert.
func (t *tracker) mark(e *change.Event, x *api.Event) {
	a := alertOf(e)
	if e.Code == change.MaintenanceBegan || e.Code == change.MaintenanceEnded {
		t.maintained[e.Node] = e.Code == change.MaintenanceBegan
		if e.Code == change.MaintenanceEnded && t.excused[e.Node] {
			a, t.excused[e.Node] = alerts[change.NodeDown], false
			x.Text += ", but the node does not answer"
		}
	}
	if a.effect == 0 {
		return
	}
	key := a.topic + " " + e.ID
	subject := cmp.Or(t.subjects[key], alertSubject(a.topic, e.About))
	switch {
	case a.condition == NodeDown && t.maintained[e.Node] && !t.open[subject]:
		t.excused[e.Node] = a.effect == raises
		return
	case a.effect == raises:
		if x.Attention = true; e.Type == "disk" {
			t.subjects[key] = subject
		}
	case a.effect == resolves || t.open[subject]:
		x.Resolved = true
		delete(t.subjects, key)
	default:
		return
	}
	t.open[subject] = x.Attention
	x.Subject, x.Condition, x.Severity = subject, string(a.condition), a.condition.Severity()
}

// alertSubject returns api.Event.Subject, such as "down 2", "space 3 /srv/disk2" or "replication data".
// Topics that petal 0.2 knows keep that version's format, so that an alert raised before an upgrade can be
// resolved after it.
func alertSubject(topic string, about change.About) string {
	node := fmt.Sprint(uint32(about.Node))
	switch {
	case topic == "":
		return ""
	case topic == "replication":
		return topic + " " + about.Name
	case topic == "space" && about.Name != "" && about.ID != node+"/0":
		return topic + " " + node + " " + about.Name
	case topic == "space" || topic == "brick":
		return topic + " " + node
	}
	return topic + " " + cmp.Or(strings.TrimPrefix(about.ID, topic+"/"), node)
}
