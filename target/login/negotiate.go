package login

import (
	"slices"
	"strconv"
	"strings"

	"petal/target/iscsi"
)

// These constants are answers to a key (section 6.2).
const (
	notUnderstood = "NotUnderstood"
	irrelevant    = "Irrelevant"
	rejected      = "Reject"
)

// negotiation holds the parameters during the negotiation.
//
// Invariant: p holds the values that apply if nothing more is negotiated. Initially these are the defaults from
// the table of keys in keys.go.
type negotiation struct {
	p         Params
	discovery bool
	declared  bool     // the target has declared its MaxRecvDataSegmentLength
	seen      []string // the value received for each entry of rows; "" if that key has not arrived
}

func (n *negotiation) init(discovery bool) {
	n.discovery = discovery
	n.seen = make([]string, len(rows))
	n.p.MaxRecv = iscsi.DefaultRecvDataSegment
	for i := range rows {
		if r := &rows[i]; r.set != nil {
			r.set(&n.p, r.def)
		}
	}
}

// params returns the negotiated parameters.
func (n *negotiation) params() Params {
	p := n.p
	if n.declared {
		p.MaxRecv = iscsi.RecvDataSegment
	}
	// Section 13.14: "FirstBurstLength MUST NOT exceed MaxBurstLength". The rule also applies if one of the two
	// keys has kept its default, or if FirstBurstLength was negotiated in an earlier request than MaxBurstLength.
	p.FirstBurst = min(p.FirstBurst, p.MaxBurst)
	return p
}

// answer computes the answers to keys: first those for the keys that the target knows, in the
// order of the table, and then the others.
func (n *negotiation) answer(pairs []iscsi.Pair, now when) ([]iscsi.Pair, *refusal) {
	var answers []iscsi.Pair
	for i := range rows {
		value, ok := iscsi.Lookup(pairs, rows[i].name)
		if !ok {
			continue
		}
		a, no := n.answerRow(i, value, now)
		if no != nil {
			return nil, no
		}
		if a != "" {
			answers = append(answers, iscsi.Pair{Key: rows[i].name, Value: a})
		}
	}
	for _, p := range pairs {
		known := slices.ContainsFunc(rows, func(r row) bool { return r.name == p.Key })
		if !known && p.Value != notUnderstood { // NotUnderstood is itself an answer, and must not be answered
			answers = append(answers, iscsi.Pair{Key: p.Key, Value: notUnderstood})
		}
	}
	return answers, nil
}

// answerRow returns the answer to one key, or "" if it needs none.
func (n *negotiation) answerRow(i int, value string, now when) (string, *refusal) {
	r := &rows[i]
	switch {
	case r.kind == received:
		return "", refuse(iscsi.LoginInitiatorError, "only the target may send %s", r.name)
	case r.when&now == 0:
		return "", refuse(iscsi.LoginInitiatorError, "%s in the wrong stage", r.name)
	case len(value) > iscsi.MaxValue:
		return "", refuse(iscsi.LoginInitiatorError, "the value of %s is too long (%d bytes)", r.name, len(value))
	}
	// Section 6.2: "neither the initiator nor the target should attempt to declare or negotiate a parameter
	// more than once during login". Repeating a declaration with the same value is tolerated, because some
	// initiators do so at each stage.
	if before := n.seen[i]; before != "" && now != inFullFeature {
		if r.kind == declare && before == value {
			return "", nil
		}
		return "", refuse(iscsi.LoginInitiatorError, "%s was sent twice", r.name)
	}
	n.seen[i] = value
	switch value {
	case notUnderstood, irrelevant, rejected:
		return "", nil // an answer to a value that the target declared
	}
	if n.discovery && !r.discovery {
		return irrelevant, nil
	}
	a, ok := n.compute(r, value)
	if !ok && r.kind == declare {
		// A declaration gets no answer, so the only way to reject it is to fail the login.
		return "", refuse(iscsi.LoginInitiatorError, "%s=%s is out of range", r.name, value)
	}
	return a, nil
}

// compute applies the rule for the key's kind, stores the result and returns the answer. If the value is
// illegal, the answer is Reject, the current value stays in force, and ok is false.
func (n *negotiation) compute(r *row, value string) (answer string, ok bool) {
	result, ok := r.result(value)
	if !ok {
		return rejected, false
	}
	if r.name == "FirstBurstLength" && number(result) > n.p.MaxBurst {
		result = strconv.Itoa(n.p.MaxBurst)
	}
	if r.set != nil {
		r.set(&n.p, result)
	}
	if r.kind == declare {
		return "", true
	}
	return result, true
}

// result returns the value that the key takes when the initiator offers the given value. It returns false if the
// offer is invalid or, for a list, contains no choice that the target supports.
func (r *row) result(value string) (string, bool) {
	switch r.kind {
	case and, or:
		if value != "Yes" && value != "No" {
			return "", false
		}
		// If the target's value is Yes for an AND key, or No for an OR key, the initiator's value decides the
		// result. Otherwise the target's value does.
		if (r.kind == and) == (r.ours == "Yes") {
			return value, true
		}
		return r.ours, true
	case minimum, maximum:
		theirs, ok := parseNumber(value)
		if !ok || theirs < r.lo || theirs > r.hi {
			return "", false
		}
		ours, _ := parseNumber(r.ours)
		if r.kind == minimum {
			return strconv.FormatUint(min(ours, theirs), 10), true
		}
		return strconv.FormatUint(max(ours, theirs), 10), true
	case list:
		for v := range strings.SplitSeq(value, ",") {
			if slices.Contains(r.choices, v) {
				return v, true
			}
		}
		return "", false
	case fixed:
		return r.ours, true
	}
	if r.hi == 0 {
		return value, true
	}
	v, ok := parseNumber(value)
	return value, ok && v >= r.lo && v <= r.hi
}
