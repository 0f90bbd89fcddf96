package meta

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"flag"
	"io"
	"os"
	"path/filepath"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

var releasedFlag = flag.String("released", "", "write what this version makes of commands to testdata/`VERSION`.log.gz; once for each release")

// TestReleased checks that the commands of released versions still have the results that they had. The log is
// replayed at each start, and one node may load a state from an old snapshot while another derives it from
// the log.
//
// A file holds pairs of a command and the resulting State, each preceded by its length. An empty command
// begins a new log.
func TestReleased(t *testing.T) {
	if *releasedFlag != "" {
		writeReleased(t, filepath.Join("testdata", *releasedFlag+".log.gz"))
	}
	files, err := filepath.Glob("testdata/*.log.gz")
	if err != nil || len(files) == 0 {
		t.Fatal("no logs: ", err)
	}
	for _, name := range files {
		f, err := os.Open(name)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		unzipped, err := gzip.NewReader(f)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(unzipped)
		if err != nil {
			t.Fatal(err)
		}
		next := func() (part []byte) {
			n, size := binary.Uvarint(text)
			part, text = text[size:][:n], text[size:][n:]
			return part
		}
		s, applied := &State{}, 0
		for ; len(text) > 0; applied++ {
			cmd, then := &metapb.Command{}, &metapb.State{}
			if err := proto.Unmarshal(next(), cmd); err != nil {
				t.Fatal(err)
			}
			if err := proto.Unmarshal(next(), then); err != nil {
				t.Fatal(err)
			}
			before := s
			s = appliedReleased(s, cmd)
			if now := withoutEvents(s); !proto.Equal(then, now) {
				t.Fatalf("%s: command %d\n%s\nin the state\n%s\nmade\n%s\nand makes\n%s", name, applied,
					prototext.Format(cmd), prototext.Format(withoutEvents(before)), prototext.Format(then), prototext.Format(now))
			}
		}
		if applied < 1000 {
			t.Errorf("%s: %d commands", name, applied)
		}
	}
}

func appliedReleased(s *State, cmd *metapb.Command) *State {
	if cmd.Kind == nil {
		s = (&State{}).clone()
		s.conf = Conf{Voters: []placement.NodeID{1}}
		return s
	}
	s, _ = apply(s, cmd) // unchanged if it is refused
	return s
}

// withoutEvents returns a state without its events, whose wording may change.
func withoutEvents(s *State) *metapb.State {
	p := s.encode()
	p.Events, p.NextEvent = nil, 0
	return p
}

func writeReleased(t *testing.T, name string) {
	var file bytes.Buffer
	zipped, err := gzip.NewWriterLevel(&file, gzip.BestCompression)
	if err != nil {
		t.Fatal(err)
	}
	put := func(m proto.Message) {
		b, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		zipped.Write(binary.AppendUvarint(nil, uint64(len(b))))
		zipped.Write(b)
	}
	for seed := range 20 {
		rapid.Custom(func(t *rapid.T) int {
			d := drawn{t}
			var s *State
			step := func(c *metapb.Command) {
				s = appliedReleased(s, c)
				put(c)
				put(withoutEvents(s))
			}
			first := initCmd()
			first.GetInit().Release = Release
			for _, c := range []*metapb.Command{{}, first, join("n2", nil), join("n3", nil), start(2), diskOf("d0", 1, "mirror"),
				diskOf("d1", 2, "mirror3")}[:d.n(2, 7, "beginning")] {
				step(c)
			}
			for accepted := 0; accepted < 100; {
				c := d.command(s)
				switch d.n(0, 4, "kind") {
				case 0:
					c = d.rareCommand()
				case 1, 2:
					c = d.diskCommand(s)
				}
				_, err := apply(s, c)
				if err == nil {
					accepted++
				}
				if err == nil || d.n(0, 9, "refused") == 0 {
					step(c)
				}
			}
			return 0
		}).Example(seed)
	}
	if err := zipped.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(name, file.Bytes(), 0o644); err != nil {
		t.Fatal(err)
	}
}

// rareCommand draws one of those that command never draws.
func (d drawn) rareCommand() *metapb.Command {
	server := uint32(d.n(1, 4, "server"))
	names := []string{"iqn.2026-11.petal.test:one", "iqn.2026-11.petal.test:two"}
	chap := &metapb.Chap{User: "host", EncryptedSecret: d.hash()}
	switch d.n(0, 7, "kind") {
	case 0, 1:
		return Command(&metapb.SetAcl{Target: d.target(), Acl: names[:d.n(0, 2, "names")]})
	case 2, 3:
		return Command(&metapb.SetChap{Target: []string{"", d.target()}[d.n(0, 1, "of")], Chap: chap})
	case 4:
		return Command(&metapb.UpdateNode{Node: server, Addresses: []string{"h9"}, Portals: []string{"p9"}})
	case 5:
		return Command(&metapb.BrickFailed{Node: server, Incarnation: uint64(d.n(0, 4, "incarnation")), Why: "x"})
	case 6:
		return Command(&metapb.BumpVVer{Disk: d.id()})
	}
	return Command(&metapb.DeleteToken{Hash: d.hash()})
}
