package config

import (
	"fmt"
	"slices"
	"strings"
)

// SetPeers returns the text of a petal.toml in which cluster.peers lists the given addresses. The rest of the text
// stays unchanged.
func SetPeers(name, text string, addresses []string) (string, error) {
	now, err := Parse(name, text)
	if err != nil {
		return "", err
	}
	if now.Cluster.Listen == "" {
		return "", Usage(name+" has no cluster.listen, so the node has no peers", "run the command on a member of a cluster")
	}
	for _, a := range addresses {
		if err := CheckAddress(a); err != nil {
			return "", Usage(fmt.Sprintf("%s: %v", a, err), `write the address that the other nodes reach, such as "192.0.2.11:3259"`)
		}
	}
	line := PeersLine(addresses)
	lines, eol := textLines(text)
	if at := now.Source.Lines["cluster.peers"]; at > 0 {
		lines[at-1] = line
	} else {
		lines = slices.Insert(lines, now.Source.Lines["cluster.listen"], line)
	}
	next := strings.Join(lines, eol) + eol
	if conf, err := Parse(name, next); err != nil || !slices.Equal(conf.Cluster.Peers, addresses) {
		return "", bad("set cluster.peers by hand", "petal cannot safely edit this file, because its [cluster] table uses an unusual syntax")
	}
	return next, nil
}

// PeersLine returns the line of petal.toml that sets cluster.peers.
func PeersLine(addresses []string) string {
	quoted := make([]string, len(addresses))
	for i, a := range addresses {
		quoted[i] = fmt.Sprintf("%q", a)
	}
	return "peers = [" + strings.Join(quoted, ", ") + "]"
}
