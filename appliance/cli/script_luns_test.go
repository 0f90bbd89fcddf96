package cli

import (
	"context"
	"encoding/binary"
	"fmt"

	"github.com/rogpeppe/go-internal/testscript"

	"petal/target/initiator"
)

func cmdLUNs(ts *testscript.TestScript, neg bool, args []string) {
	ctx, options := context.Background(), initiator.Options{Name: "iqn.2026-11.host:" + args[1]}
	if len(args) > 2 {
		options.User, options.Secret = args[2], args[3]
	}
	s, err := initiator.Dial(ctx, initiator.URL{Host: "127.0.0.1:" + ts.Getenv("PORT"), Target: args[0]}, options)
	if neg && err != nil {
		fmt.Fprintln(ts.Stdout(), err)
		return
	}
	ts.Check(err)
	defer s.Close()
	if neg {
		ts.Fatalf("%s was let in", options.Name)
	}
	report := initiator.Task{CDB: [16]byte{0xa0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0}, In: make([]byte, 256)}
	ts.Check(s.Do(ctx, &report))
	luns := []byte{}
	for at := range binary.BigEndian.Uint32(report.In) / 8 {
		luns = append(luns, report.In[8+8*at+1])
	}
	fmt.Fprintln(ts.Stdout(), luns)
	ts.Check(s.Logout(ctx))
}
