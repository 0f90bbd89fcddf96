package exports

import (
	"slices"

	"petal/cluster/grant"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
)

// HostSecret is the CHAP secret of a host. The host's accounts at targets, in stored rules and in other clusters are copies, and no
// command can reach all of them. The host therefore remembers the secrets that it has replaced, and an account with one of those
// stands for the present secret wherever it turns up.
type HostSecret struct {
	Encrypted []byte         // for the target name HostHolder; empty for a host that petal 0.4 has added and nothing has changed since
	digests   []grant.Digest // of the replaced secrets, oldest first, and then of the present one
}

// MaxDigests limits the secrets that a host remembers.
const MaxDigests = 256

// HostHolder takes the place of a target's name when the secret of a host is encrypted. It is not an iSCSI name.
func HostHolder(host string) string { return "host:" + host }

// Replaces reports whether the host has had the given secret, and has another one now.
func (x HostSecret) Replaces(secret string) bool {
	return slices.Contains(x.digests[:max(0, len(x.digests)-1)], grant.DigestOf(secret))
}

// Replaced returns the digests of the secrets that the host has replaced, latest first.
func (x HostSecret) Replaced() []grant.Digest {
	out := slices.Clone(x.digests[:max(0, len(x.digests)-1)])
	slices.Reverse(out)
	return out
}

// maxReplaced limits the result of ReplacedSecrets.
const maxReplaced = 4 * MaxGroups

// ReplacedSecrets returns the digests of the secrets that hosts have replaced. If there are too many, it omits the oldest of each host.
func (s *Rules) ReplacedSecrets() (out []grant.Digest) {
	var byAge [MaxDigests][]grant.Digest
	for _, host := range s.InitiatorGroups() {
		for age, digest := range host.Secret.Replaced() {
			age = min(age, MaxDigests-1)
			byAge[age] = append(byAge[age], digest)
		}
	}
	out = slices.Concat(byAge[:]...)
	return out[:min(len(out), maxReplaced)]
}

// EncodeHostSecret returns an encrypted secret for a command. The digests end with its own.
func EncodeHostSecret(encrypted []byte, digests []grant.Digest) *metapb.HostSecret {
	if len(encrypted) == 0 {
		return nil
	}
	p := &metapb.HostSecret{Encrypted: encrypted}
	for _, digest := range digests {
		p.Digests = append(p.Digests, digest[:])
	}
	return p
}

func hostSecretOf(p *metapb.HostSecret) (x HostSecret, _ error) {
	if p == nil {
		return x, nil
	}
	if len(p.Encrypted) == 0 || len(p.Digests) == 0 || slices.ContainsFunc(p.Digests, func(b []byte) bool { return len(b) != len(grant.Digest{}) }) {
		return x, change.Refuse(change.ErrInvalid, "secret of a host", "it is empty, or its digests are invalid", "")
	}
	x.Encrypted = p.Encrypted
	for _, digest := range p.Digests {
		x.digests = append(x.digests, grant.Digest(digest))
	}
	return x, nil
}

// setHostSecret applies the secret of a command. If two requests race to give a host its first secret, the second counts as replaced.
func (n Edit) setHostSecret(c *metapb.ChangeHost) error {
	given, err := hostSecretOf(c.Secret)
	if err != nil || c.Secret == nil {
		return err
	}
	host := *n.groups.Get(c.Name)
	present := given
	if len(host.Secret.Encrypted) > 0 && !c.NewSecret {
		present = host.Secret
	}
	// The limit drops the digests of the command first. They come from accounts that others may have set.
	var digests []grant.Digest
	for _, d := range slices.Backward(slices.Concat(given.digests, host.Secret.digests, present.digests[len(present.digests)-1:])) {
		if len(digests) < MaxDigests && !slices.Contains(digests, d) {
			digests = append(digests, d)
		}
	}
	slices.Reverse(digests)
	host.Secret = HostSecret{present.Encrypted, digests}
	n.groups.Set(host.Name, &host)
	for _, t := range n.Targets() {
		if slices.ContainsFunc(t.Users, func(u CHAPUser) bool { return u.Who == host.Name || u.User == host.Name }) {
			n.setTarget(new(*t)) // so that TargetsSince reports it as changed
		}
	}
	if c.NewSecret {
		n.Log("host.set", change.AboutName("host", host.Name), "host %s has a new CHAP secret", host.Name)
	}
	return nil
}
