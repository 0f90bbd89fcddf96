package health

import (
	"regexp"
	"slices"

	"petal/cluster/meta"
)

// textRule recognizes an event of petal 0.1 or 0.2 by its text. These versions write events without codes.
// When they store the cluster state, they also drop the codes that newer versions have written. Nothing
// outside this file may depend on the text of an event.
type textRule struct {
	code meta.EventCode // the rule applies only to events of this code's kind
	text *regexp.Regexp // its capture group, if any, matches the name of the subject
}

func rule(code meta.EventCode, opening string) textRule {
	return textRule{code, regexp.MustCompile(`(?s)^` + opening)}
}

var textRules = []textRule{
	rule(meta.NodeDown, `node \S+ does not answer`),
	rule(meta.NodeUp, `node \S+ answers again`),
	rule(meta.NodeRemoved, `node \S+ is no longer a member`),
	rule(meta.NodeLost, `node \S+ is lost for good`),
	rule(meta.NodeStarted, `node \S+ starts`),
	rule(meta.NodeStateLost, `the directory of node \S+ was lost or set back`),
	rule(meta.MaintenanceBegan, `node \S+ is in maintenance`),
	rule(meta.MaintenanceEnded, `node \S+ is not in maintenance any more`),
	rule(meta.CutOffBegan, `\S+ does not reach `),
	rule(meta.CutOffEnded, `\S+ reaches `),
	rule(meta.BrickFailed, `(?:the )?brick .*of node \S+ has failed`),
	rule(meta.BrickNotOpened, `brick .* could not be opened`),
	rule(meta.SpaceLow, `(?:the )?brick (.*?) ?of node \S+ is more than `),
	rule(meta.SpaceRecovered, `(?:the )?brick (.*?) ?of node \S+ has room again`),
	rule(meta.ReplicationFailed, `the replication of disk (\S+) to \S+ has failed`),
	rule(meta.ReplicationResumed, `the replication of disk (\S+) to \S+ goes on`),
	rule(meta.ReplicationRemoved, `disk (\S+) is no longer replicated to `),
	rule(meta.ScrubRepaired, `a scrub has mended `),
	rule(meta.ScrubRepairFailed, `a scrub has found damaged `),
	rule(meta.ScrubFoundDiffering, `a scrub has found copies that differ`),
	rule(meta.ScrubFoundLoss, `a scrub has `),
	rule(meta.StartRefused, `node \S+ (?:could|may) not start`),
	rule(meta.ClockJumped, ``),
}

// withCodes returns a copy of the event log. If an event has no code and a textRule recognizes it, the copy
// of that event gets the rule's code and the name of its subject.
func withCodes(events []*meta.Event) []*meta.Event {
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
