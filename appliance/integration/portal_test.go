package integration

import (
	"errors"
	"strconv"
	"syscall"
	"testing"

	"petal/target/initiator"
	"petal/tools/testenv"
)

// TestStartResetsNoConnection checks that a starting node refuses connections until it answers them. Before version 2.1.9,
// open-iscsi can lose a path permanently if a new connection is reset.
func TestStartResetsNoConnection(t *testing.T) {
	testenv.Long(t)
	d := startDemo(t, t.TempDir(), "--size", "1MiB")
	url := good(initiator.ParseURL(d.urlAt(1)))(t)
	for range 3 {
		d.stop()
		first := make(chan error, 1)
		go func() {
			for { // there is no pause, because the start is short
				s, err := initiator.Dial(t.Context(), url, initiator.Options{})
				if err == nil {
					s.Logout(t.Context())
				}
				if !errors.Is(err, syscall.ECONNREFUSED) {
					first <- err
					return
				}
			}
		}()
		d = startDemo(t, d.dir, "--size", "1MiB", "--port", strconv.Itoa(d.port))
		if err := <-first; err != nil && !errors.As(err, new(*initiator.LoginError)) {
			t.Fatalf("the node has not answered its first connection: %v", err)
		}
	}
}
