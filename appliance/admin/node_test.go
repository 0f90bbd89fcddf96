package admin

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"testing"

	"petal/appliance/config"
	"petal/appliance/export"
	"petal/appliance/keypair"
	"petal/appliance/telemetry"
	"petal/cluster"
	"petal/cluster/times"
)

// loneNode opens a node that runs alone, and closes it when the test ends.
func loneNode(t *testing.T) *cluster.Node { return nodeWithBricks(t, 1) }

func nodeWithBricks(t *testing.T, n int) *cluster.Node {
	dir := t.TempDir()
	var bricks []cluster.BrickOptions
	for i := range n {
		path := filepath.Join(dir, fmt.Sprint("brick", i))
		bricks = append(bricks, cluster.BrickOptions{Path: path, Journal: 64 << 20, Segment: 4 << 20, Capacity: 256 << 20})
	}
	node, err := cluster.Open(cluster.Options{Dir: filepath.Join(dir, "node"), Name: "n1", CacheBytes: 4 << 20,
		Times: times.Default().Scale(15), Bricks: bricks})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { node.Close(context.Background()) })
	return node
}

// loneService returns the operations of a lone node.
func loneService(t *testing.T) *core { return serviceOf(t, loneNode(t)) }

func serviceOf(t *testing.T, node *cluster.Node) *core {
	log := slog.New(slog.DiscardHandler)
	exports := export.New(export.Config{Node: node, Log: log})
	t.Cleanup(exports.Server().Close)
	conf := config.Default(t.TempDir())
	process := Process{
		Config:         func() *config.Config { return conf },
		ConfigProblems: func() (reload, cluster string) { return "", "" },
		Certificate:    func() *keypair.Certificate { return &keypair.Certificate{} },
	}
	monitor := &telemetry.Monitor{Node: node, Server: exports.Server()}
	return New(Config{Node: node, Exports: exports, Monitor: monitor, Log: log, Process: process}).diskService.core
}
