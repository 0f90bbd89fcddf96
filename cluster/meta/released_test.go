package meta_test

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

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
	"petal/tools/testenv"
)

var releasedFlag = flag.String("released", "", "write what this version makes of commands to testdata/`VERSION`.log.gz; once for each release")

// TestReleased checks that the commands of released versions still have the results that they had. The log is
// replayed at each start, and one node may load a state from an old snapshot while another derives it from
// the log.
//
// A file holds pairs of a command and the resulting State, each preceded by its length. An empty command
// begins a new log.
func TestReleased(t *testing.T) {
	testenv.CI(t)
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
		s, applied := &meta.State{}, 0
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

func appliedReleased(s *meta.State, cmd *metapb.Command) *meta.State {
	if cmd.Kind == nil {
		s = &meta.State{}
		SetConf(s, layout.Conf{Voters: []placement.NodeID{1}})
		return s
	}
	s, _ = s.Apply(cmd) // unchanged if it is refused
	return s
}

// withoutEvents returns a state without its events, whose wording may change.
func withoutEvents(s *meta.State) *metapb.State {
	p := Encode(s)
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
			d := Drawn{T: t}
			var s *meta.State
			step := func(c *metapb.Command) {
				s = appliedReleased(s, c)
				put(c)
				put(withoutEvents(s))
			}
			first := InitCmd()
			first.GetInit().Release = change.Release
			for _, c := range []*metapb.Command{{}, first, JoinCmd("n2", nil), JoinCmd("n3", nil), StartCmd(2), DiskOf("d0", 1, "mirror"),
				DiskOf("d1", 2, "mirror3")}[:d.N(2, 7, "beginning")] {
				step(c)
			}
			for accepted := 0; accepted < 100; {
				c := d.Command(s)
				switch d.N(0, 4, "kind") {
				case 0:
					c = d.RareCommand()
				case 1, 2:
					c = d.DiskCommand(s)
				}
				_, err := s.Apply(c)
				if err == nil {
					accepted++
				}
				if err == nil || d.N(0, 9, "refused") == 0 {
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
