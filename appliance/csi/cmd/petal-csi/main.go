// Command petal-csi is petal's driver for Kubernetes: the controller, the node service, or both.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"petal/appliance/config"
	"petal/appliance/csi"
)

// version is set at link time (see Makefile).
var version = "dev"

func main() {
	conf := csi.Config{Version: version, Log: slog.New(slog.NewTextHandler(os.Stderr, nil))}
	flag.StringVar(&conf.Socket, "socket", "/csi/csi.sock", "listen on this unix socket")
	flag.Func("nodes", "run the controller, using the petal nodes at these comma-separated `addresses`", func(list string) error {
		conf.Nodes = config.Words(list)
		return nil
	})
	flag.StringVar(&conf.TokenFile, "token-file", "/etc/petal/token", "controller: `file` with an access token for the operator role")
	flag.Func("chap-file", "`file` with the CHAP secret of the volumes whose storage class names none", func(path string) error {
		secret, err := os.ReadFile(path)
		conf.CHAPSecret = strings.TrimSpace(string(secret))
		if err == nil && conf.CHAPSecret == "" {
			return errors.New("the file is empty")
		}
		return err
	})
	flag.StringVar(&conf.Prefix, "prefix", "k8s", "controller: prefix of the names of its disks")
	flag.BoolVar(&conf.Topology, "topology", false, "controller: enable CSI topology; set this if the node services run with --site")
	flag.StringVar(&conf.StateDir, "state", "", "run the node service, which records attached volumes in this `directory`")
	hostname, _ := os.Hostname() // without one, the node service asks for the flag
	flag.StringVar(&conf.Machine, "machine", hostname, "node service: the `name` of this machine in Kubernetes")
	flag.StringVar(&conf.HostRoot, "host-root", "", "node service: the machine's root `directory`, if this is a container")
	flag.StringVar(&conf.Site, "site", "", "node service: the site of this machine")
	onlyVersion := flag.Bool("version", false, "print the version")
	flag.Parse()
	if flag.NArg() > 0 {
		fmt.Fprintf(os.Stderr, "petal-csi: unexpected argument %q; see petal-csi --help\n", flag.Arg(0))
		os.Exit(2)
	}
	if *onlyVersion {
		fmt.Println("petal-csi", version)
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := csi.Serve(ctx, conf); err != nil {
		fmt.Fprintln(os.Stderr, "petal-csi:", err)
		os.Exit(1)
	}
}
