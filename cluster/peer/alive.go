package peer

import (
	"context"
	"crypto/tls"
	"net"

	"petal/cluster/peer/pki"
)

// Alive reports whether a node answers at an address. The node must present its certificate, unless own is
// nil because the cluster uses no certificates; then any listener counts.
func Alive(ctx context.Context, own *pki.Identity, node pki.Name, addr string) bool {
	raw, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return false
	}
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { raw.Close() })()
	return own == nil || tls.Client(raw, own.ClientConfig(protocolPeer, node)).HandshakeContext(ctx) == nil
}
