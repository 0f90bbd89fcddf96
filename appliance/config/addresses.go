package config

import (
	"fmt"
	"net"
	"net/netip"
)

// OwnAddresses returns this machine's IP addresses that other machines can reach. If there are none, it
// returns the loopback addresses.
func OwnAddresses(only4 bool) (out []string, err error) {
	var loopback []string
	all, err := net.InterfaceAddrs()
	if err != nil {
		return nil, fmt.Errorf("cannot list this machine's addresses: %w", err)
	}
	for _, a := range all {
		n, ok := a.(*net.IPNet)
		if !ok {
			continue
		}
		ip, _ := netip.AddrFromSlice(n.IP)
		switch ip = ip.Unmap(); {
		case only4 && !ip.Is4(), ip.IsLinkLocalUnicast(), ip.IsMulticast():
		case ip.IsLoopback():
			loopback = append(loopback, ip.String())
		default:
			out = append(out, ip.String())
		}
	}
	if len(out) == 0 {
		return loopback, nil
	}
	return out, nil
}
