package peer

import (
	"context"
	"io"
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// A probe is a connection that begins with probeByte. The receiver discards the rest, and closes the connection.
const (
	probeByte    = '?' // begins neither a TLS handshake nor a frame
	probePackets = 200
	probeLargest = 16 << 10 // maximum bytes in a packet; only the loopback interface allows more
)

// Path describes the network to another node, as Probe has measured it.
type Path struct {
	Packet      int // bytes of data in a full packet
	LocalPacket int // bytes that this machine's interface would allow
	Sent, Lost  int // numbers of packets
	// Blocked means that small packets arrive, but full ones do not. A switch with a smaller MTU has this effect.
	Blocked bool
}

// Probe sends full packets to the node at addr, and reads the kernel's statistics of the connection. It uses a separate
// connection without TLS, so it also works between nodes whose handshake fails. It returns when all packets have
// arrived or ctx ends, and fails only if it cannot connect or measure. Nodes of petal 0.2 refuse probes.
func Probe(ctx context.Context, addr string) (Path, error) {
	c, err := (&net.Dialer{}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return Path{}, err
	}
	conn := c.(*net.TCPConn)
	defer conn.Close()
	conn.SetLinger(0) // packets that have not arrived are of no use afterwards
	defer context.AfterFunc(ctx, func() { conn.SetDeadline(time.Now()) })()
	info, err := tcpInfo(conn)
	if err != nil {
		return Path{}, err
	}
	p := Path{Packet: min(int(info.Snd_mss), probeLargest), LocalPacket: min(int(info.Advmss), probeLargest)}
	_, err = conn.Write([]byte{probeByte})
	// Pause between the packets, so that the probe does not itself overflow a queue, and so that the kernel
	// does not combine the packets.
	pace, packet := time.NewTicker(time.Millisecond), make([]byte, p.Packet)
	defer pace.Stop()
	for i := 0; i < probePackets && err == nil; i++ {
		<-pace.C
		_, err = conn.Write(packet)
	}
	if err == nil && conn.CloseWrite() == nil {
		io.Copy(io.Discard, conn) // an error only ends the measurement early
	}
	if info, err = tcpInfo(conn); err != nil {
		return Path{}, err
	}
	p.Sent, p.Lost = int(info.Data_segs_out), max(0, int(info.Total_retrans)-int(info.Dsack_dups))
	p.Blocked = ctx.Err() != nil && info.Bytes_acked < uint64(p.Packet) && p.Lost > 0
	return p, nil
}

func tcpInfo(conn *net.TCPConn) (info *unix.TCPInfo, err error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return nil, err
	}
	if failed := raw.Control(func(fd uintptr) { info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO) }); failed != nil {
		return nil, failed
	}
	return info, err
}

// serveProbe discards what a probe sends. The connection has the deadline of a handshake.
func serveProbe(conn net.Conn) error {
	defer conn.Close()
	_, err := io.Copy(io.Discard, io.LimitReader(conn, probePackets*probeLargest+1))
	return err
}
