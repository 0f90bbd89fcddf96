package login

import (
	"fmt"

	"petal/target/iscsi"
)

// Text negotiates text in the full-feature phase (section 6.4; section 11.10): SendTargets,
// and a new MaxRecvDataSegmentLength of the initiator. There is one exchange at a time:
//
//	idle --request, C=1--> collecting --request, C=0--+
//	  |                                               |
//	  +-----------------request, C=0------------------+--> answer fits: idle
//	                                                  |
//	                                                  +--> answering: one PDU per
//	                                                       empty request, then idle
//
// In the states "collecting" and "answering", a Target Transfer Tag identifies the exchange. A request without a
// tag begins a new exchange (section 11.10.4). A Text is not safe for concurrent use.
type Text struct {
	authority Authority
	result    *Result
	keys      negotiation

	tag    uint32 // Target Transfer Tag of the current or last exchange
	open   bool   // an exchange is in progress
	itt    uint32 // its Initiator Task Tag
	text   iscsi.TextBuffer
	answer []byte // the part that has not been sent
	last   bool   // the initiator has no more requests in this exchange (F bit)
}

// NewText returns the text negotiation of a session that has logged in.
func NewText(a Authority, r *Result) *Text {
	t := &Text{authority: a, result: r}
	t.keys.init(r.Discovery)
	t.keys.p = r.Params
	return t
}

// MaxSend returns the longest data segment that the initiator accepts. If Step changes the value, the new
// value already applies to the response of that Step.
func (t *Text) MaxSend() int { return t.keys.p.MaxSend }

// Step processes a text request. It does not retain the slice data. It returns the header and the data of the
// response. The caller must fill in the header's StatSN and command window. The response data is valid until
// the next Step. An error is an *iscsi.RejectError and ends the exchange.
func (t *Text) Step(h iscsi.TextRequest, data []byte) (iscsi.BHS, []byte, error) {
	resp, out, err := t.step(h, data)
	if err != nil {
		t.end()
	}
	return resp, out, err
}

func (t *Text) step(h iscsi.TextRequest, data []byte) (iscsi.BHS, []byte, error) {
	if err := t.belongs(h); err != nil {
		return iscsi.BHS{}, nil, err
	}
	if h.Continue() && h.Final() {
		return iscsi.BHS{}, nil, protocolError("text request with F and C (section 11.10.2)")
	}
	if t.answer != nil {
		if len(data) > 0 || h.Continue() {
			return iscsi.BHS{}, nil, protocolError("a request for the rest of a response must not contain text")
		}
		return t.send(h)
	}
	if err := t.text.Add(data); err != nil {
		return iscsi.BHS{}, nil, err
	}
	if h.Continue() {
		return t.send(h)
	}
	pairs, err := iscsi.ParseText(t.text.Take())
	if err != nil {
		return iscsi.BHS{}, nil, err
	}
	t.last = h.Final()
	if t.answer, err = t.respond(pairs); err != nil {
		return iscsi.BHS{}, nil, err
	}
	return t.send(h)
}

// belongs determines whether the request continues the exchange in progress or begins a new one. In the
// latter case it starts that exchange. It returns an error if the request does neither.
func (t *Text) belongs(h iscsi.TextRequest) error {
	if h.TTT() == iscsi.ReservedTag {
		t.end()
		t.open, t.itt = true, h.ITT()
		t.tag = (t.tag + 1) & 0x7fffffff // never ReservedTag
		return nil
	}
	if !t.open || h.TTT() != t.tag || h.ITT() != t.itt {
		return protocolError(fmt.Sprintf("text request with Target Transfer Tag 0x%08x, which belongs to no exchange in progress", h.TTT()))
	}
	return nil
}

func (t *Text) end() {
	t.open, t.answer, t.last = false, nil, false
	t.text.Take()
}

// send returns the response with as much of the answer as fits.
func (t *Text) send(h iscsi.TextRequest) (iscsi.BHS, []byte, error) {
	n := min(len(t.answer), t.keys.p.MaxSend, iscsi.MaxSendDataSegment)
	out := t.answer[:n]
	t.answer = t.answer[n:]
	more := len(t.answer) > 0
	final := !more && !h.Continue() && (t.last || h.Final())

	var resp iscsi.BHS
	resp.Reset(iscsi.OpTextResponse)
	resp.SetITT(h.ITT())
	resp.SetLUN(h.LUN())
	r := resp.TextResponse()
	r.SetContinue(more)
	r.SetFinal(final)
	r.SetTTT(t.tag)
	if final {
		r.SetTTT(iscsi.ReservedTag)
		t.end()
	} else if !more {
		t.answer = nil
	}
	return resp, out, nil
}

// respond computes the answer to a complete text.
func (t *Text) respond(pairs []iscsi.Pair) ([]byte, error) {
	var rest []iscsi.Pair
	var b []byte
	for _, p := range pairs {
		if p.Key != "SendTargets" {
			rest = append(rest, p)
			continue
		}
		var err error
		if b, err = t.sendTargets(b, p.Value); err != nil {
			return nil, err
		}
	}
	answers, no := t.keys.answer(rest, inFullFeature)
	if no != nil {
		return nil, protocolError(no.why)
	}
	return iscsi.AppendText(b, answers), nil
}

// sendTargets answers SendTargets (appendix C). A discovery session may ask for "All", and a
// normal session for the empty string, which means the session's own target. Both may ask for a
// target by name.
func (t *Text) sendTargets(b []byte, which string) ([]byte, error) {
	switch {
	case which == "All" && !t.result.Discovery, which == "" && t.result.Discovery:
		return iscsi.AppendPair(b, "SendTargets", rejected), nil
	case which == "":
		which = t.result.Target
	case which != "All":
		name, err := iscsi.FoldName(which)
		if err != nil || !t.result.Discovery && name != t.result.Target {
			return b, nil // no such target is visible to this session
		}
		which = name
	}
	for _, target := range t.authority.Targets(t.result.Initiator) {
		if which != "All" && which != target.Name {
			continue
		}
		b = appendTarget(b, target)
		if len(b) > iscsi.MaxSendTargets {
			return nil, &iscsi.RejectError{Reason: iscsi.RejectOutOfResources, Why: "the list of targets is too long for a SendTargets response"}
		}
	}
	return b, nil
}

// appendTarget appends a target and its addresses: domainname:port,group
// (section 13.8).
func appendTarget(b []byte, t Target) []byte {
	b = iscsi.AppendPair(b, "TargetName", t.Name)
	for _, p := range t.Portals[:min(len(t.Portals), iscsi.MaxPortals)] {
		b = iscsi.AppendPair(b, "TargetAddress", fmt.Sprintf("%s,%d", p.Address, p.Group))
	}
	return b
}

func protocolError(why string) error {
	return &iscsi.RejectError{Reason: iscsi.RejectProtocolError, Why: why}
}
