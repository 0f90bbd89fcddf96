package health

import (
	"regexp"
	"slices"

	"petal/cluster/meta/change"
)

// textRule recognizes an event of petal 0.1 or 0.2 by its text. These versions write events without codes.
// When they store the cluster state, they also drop the codes that newer versions have written. Nothing
// outside this file may depend on the text of an event.
type textRule struct {
	code change.EventCode // the rule applies only to events of this code's kind
	text *regexp.Regexp   // its capture group, if any, matches the name of the subject
}

func rule(code change.EventCode, opening string) textRule {
	return textRule{code, regexp.MustCompile(`(?s)^` + opening)}
}

var textRules = []textRule{
	rule(change.NodeDown, `node \S+ does not answer`),
	rule(change.NodeUp, `node \S+ answers again`),
	rule(change.NodeRemoved, `node \S+ is no longer a member`),
	rule(change.NodeLost, `node \S+ is lost for good`),
	rule(change.NodeStarted, `node \S+ starts`),
	rule(change.NodeStateLost, `the directory of node \S+ was lost or set back`),
	rule(change.MaintenanceBegan, `node \S+ is in maintenance`),
	rule(change.MaintenanceEnded, `node \S+ is not in maintenance any more`),
	rule(change.CutOffBegan, `\S+ does not reach `),
	rule(change.CutOffEnded, `\S+ reaches `),
	rule(change.BrickFailed, `(?:the )?brick .*of node \S+ has failed`),
	rule(change.BrickNotOpened, `brick .* could not be opened`),
	rule(change.SpaceLow, `(?:the )?brick (.*?) ?of node \S+ is more than `),
	rule(change.SpaceRecovered, `(?:the )?brick (.*?) ?of node \S+ has room again`),
	rule(change.ReplicationFailed, `the replication of disk (\S+) to \S+ has failed`),
	rule(change.ReplicationResumed, `the replication of disk (\S+) to \S+ goes on`),
	rule(change.ReplicationRemoved, `disk (\S+) is no longer replicated to `),
	rule(change.ScrubRepaired, `a scrub has mended `),
	rule(change.ScrubRepairFailed, `a scrub has found damaged `),
	rule(change.ScrubFoundDiffering, `a scrub has found copies that differ`),
	rule(change.ScrubFoundLoss, `a scrub has `),
	rule(change.StartRefused, `node \S+ (?:could|may) not start`),
	rule(change.ClockJumped, ``),
}

// withCodes returns a copy of the event log. If an event has no code and a textRule recognizes it, the copy
// of that event gets the rule's code and the name of its subject.
func withCodes(events []*change.Event) []*change.Event {
	out := slices.Clone(events)
	for i, e := range events {
		for _, r := range textRules {
			if e.Code != "" || r.code.Kind() != e.Kind {
				continue
			}
			if match := r.text.FindStringSubmatch(e.Text); match != nil {
				out[i] = new(*e)
				out[i].Code, out[i].Name = r.code, append(match, "")[1]
				break
			}
		}
	}
	return out
}
