package login

import (
	"slices"
	"strings"

	"io"

	"petal/target/iscsi"
)

// authState is the progress of the authentication.
//
//	start --AuthMethod=None--> passed            nothing required
//	start --AuthMethod=CHAP--> chosen --CHAP_A--> challenged --CHAP_N, CHAP_R--> passed
type authState uint8

const (
	authStart authState = iota
	authChosen
	authChallenged
	authPassed
)

// authenticator is the security stage (section 12).
type authenticator struct {
	accounts []*CHAP // empty if authentication is not required
	state    authState
	proven   *CHAP // the account with which the initiator has authenticated

	algorithm Algorithm
	id        byte
	challenge []byte
}

// passed reports whether the initiator may leave the security stage.
func (a *authenticator) passed() bool { return a.state == authPassed || !a.required() }

func (a *authenticator) required() bool { return len(a.accounts) > 0 }

// securityKeys lists the keys that the authenticator handles.
var securityKeys = []string{"AuthMethod", "CHAP_A", "CHAP_I", "CHAP_C", "CHAP_N", "CHAP_R"}

// step answers the security keys among pairs, and returns the other keys in rest. transit means that the
// initiator wants to leave the security stage.
func (a *authenticator) step(pairs []iscsi.Pair, transit bool, random io.Reader) (answers, rest []iscsi.Pair, no *refusal) {
	var mine []iscsi.Pair
	for _, p := range pairs {
		if slices.Contains(securityKeys, p.Key) {
			mine = append(mine, p)
		} else {
			rest = append(rest, p)
		}
	}
	if len(mine) == 0 {
		if transit && !a.passed() {
			return nil, nil, refuse(iscsi.LoginAuthFailure, noCHAP)
		}
		return nil, rest, nil
	}
	switch a.state {
	case authStart:
		answers, no = a.choose(mine)
	case authChosen:
		answers, no = a.offerChallenge(mine, random)
	case authChallenged:
		answers, no = a.verify(mine)
	default:
		no = refuse(iscsi.LoginInitiatorError, "unexpected key %s after authentication", mine[0].Key)
	}
	return answers, rest, no
}

// noCHAP is the reason for refusing an initiator that does not offer CHAP.
const noCHAP = "the target requires CHAP, but the initiator does not offer it"

// choose answers AuthMethod with the initiator's first choice that is acceptable (section 12.1).
// "None" is accepted only if authentication is not required.
func (a *authenticator) choose(mine []iscsi.Pair) ([]iscsi.Pair, *refusal) {
	if no := expect(mine, "AuthMethod"); no != nil {
		return nil, no
	}
	want, next := "None", authPassed
	if a.required() {
		want, next = "CHAP", authChosen
	}
	if !slices.Contains(strings.Split(mine[0].Value, ","), want) {
		if a.required() {
			return nil, refuse(iscsi.LoginAuthFailure, noCHAP)
		}
		return nil, refuse(iscsi.LoginAuthFailure, "the initiator requires AuthMethod=%.40q, but CHAP is not set up on the target", mine[0].Value)
	}
	a.state = next
	return []iscsi.Pair{{Key: "AuthMethod", Value: want}}, nil
}

// expect checks that a request has exactly the given security keys. The slice mine holds the security keys of the
// request, and expect sorts it into the order in which the expected keys are given.
func expect(mine []iscsi.Pair, keys ...string) *refusal {
	for i, k := range keys {
		at := slices.IndexFunc(mine, func(p iscsi.Pair) bool { return p.Key == k })
		if at < 0 {
			return refuse(iscsi.LoginInitiatorError, "unexpected key %s; expected %s", mine[0].Key, strings.Join(keys, ", "))
		}
		mine[i], mine[at] = mine[at], mine[i]
	}
	if len(mine) > len(keys) {
		return refuse(iscsi.LoginInitiatorError, "unexpected key %s; expected %s", mine[len(keys)].Key, strings.Join(keys, ", "))
	}
	return nil
}
