package integration

import (
	"io"
	"net"
	"testing"
)

// relayFrom returns an address of 127.0.0.1 whose connections are passed on to a portal. They arrive there from the given source address.
func relayFrom(t testing.TB, source, portal string) string {
	return relayWith(t, source, portal, func(to io.Writer, from io.Reader) { io.Copy(to, from) })
}

// relayWith is like relayFrom, with a function that forwards all that the initiator sends on a connection.
func relayWith(t testing.TB, source, portal string, forward func(to io.Writer, from io.Reader)) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			in, err := listener.Accept()
			if err != nil {
				return
			}
			out, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(source)}}).Dial("tcp", portal)
			if err != nil {
				in.Close()
				continue
			}
			go func() { io.Copy(in, out); in.Close() }()
			go func() { forward(out, in); out.Close() }()
		}
	}()
	return listener.Addr().String()
}
