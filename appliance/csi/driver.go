package csi

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path"
	"strings"
	"sync"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// Name is the driver's name, which storage classes use as their provisioner.
const Name = "csi.petal"

// siteKey is the topology key, and therefore a label on Kubernetes nodes.
const siteKey = Name + "/site"

// Config configures a driver. Setting Nodes enables the controller, and setting StateDir enables the node
// service. Both may be set.
type Config struct {
	Socket  string // path of the unix socket to listen on
	Version string
	Log     *slog.Logger

	// CHAPSecret protects the volumes whose storage class names no Secret. The controller and all node services need the same. It may be empty.
	CHAPSecret string

	Nodes     []string // addresses of petal's API, with or without a port
	TokenFile string   // file with an access token for the operator role
	Prefix    string   // prefix of disk names; each Kubernetes cluster needs a different one
	Topology  bool     // the node services are configured with sites

	StateDir string // directory with a file (note) for each attached volume; must survive restarts
	Machine  string // name of this machine in Kubernetes
	HostRoot string // root directory of the machine, if the driver runs in a container
	Site     string // site of this machine; may be empty
}

// Serve runs a driver until ctx is done, and then waits for the calls in flight. Any process that can open
// the socket has full access.
func Serve(ctx context.Context, conf Config) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	server, err := newServer(ctx, conf)
	if err != nil {
		return err
	}
	if info, err := os.Lstat(conf.Socket); err == nil && info.Mode().Type() == fs.ModeSocket {
		os.Remove(conf.Socket) // a killed driver has left the socket; if it cannot be removed, Listen fails
	}
	l, err := net.Listen("unix", conf.Socket)
	if err != nil {
		return err
	}
	conf.Log.Info("serving", "driver", Name, "version", conf.Version, "socket", conf.Socket)
	defer context.AfterFunc(ctx, server.GracefulStop)()
	if err := server.Serve(l); !errors.Is(err, grpc.ErrServerStopped) {
		return err
	}
	return nil
}

func newServer(ctx context.Context, conf Config) (*grpc.Server, error) {
	if len(conf.Nodes) == 0 && conf.StateDir == "" {
		return nil, errors.New("there is nothing to serve: the controller needs --nodes, and the node service needs --state")
	}
	calls := newCalls(conf.Log)
	server := grpc.NewServer(grpc.UnaryInterceptor(calls.unary), grpc.StreamInterceptor(calls.stream))
	spec.RegisterIdentityServer(server, &identity{conf: conf})
	if len(conf.Nodes) > 0 {
		c, err := newController(conf)
		if err != nil {
			return nil, err
		}
		spec.RegisterControllerServer(server, c)
		spec.RegisterGroupControllerServer(server, c)
		spec.RegisterSnapshotMetadataServer(server, c)
	}
	if conf.StateDir != "" {
		n, err := newNode(conf)
		if err != nil {
			return nil, err
		}
		spec.RegisterNodeServer(server, n)
		go n.keepPaths(ctx, calls)
	}
	return server, nil
}

// calls is the interceptor that serializes and logs gRPC calls. Calls about the same object run one at a time,
// because Kubernetes retries a call that has timed out while the first one may still be running. Requests are not
// logged, because they may contain secrets.
type calls struct {
	log  *slog.Logger
	mu   sync.Mutex
	busy map[string]chan struct{} // by subject; closed when the call has ended
}

func newCalls(log *slog.Logger) *calls { return &calls{log: log, busy: map[string]chan struct{}{}} }

// subjectOf returns the volume, snapshot or name that a request changes, or "".
func subjectOf(request any) string {
	switch r := request.(type) {
	case *spec.NodeGetVolumeStatsRequest, *spec.ListSnapshotsRequest, *spec.ValidateVolumeCapabilitiesRequest:
	case interface{ GetVolumeId() string }:
		return r.GetVolumeId()
	case interface{ GetName() string }:
		return r.GetName()
	case *spec.DeleteSnapshotRequest:
		return r.SnapshotId
	case *spec.DeleteVolumeGroupSnapshotRequest:
		return r.GroupSnapshotId
	}
	return ""
}

func (c *calls) unary(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	began, subject := time.Now(), subjectOf(request)
	if subject != "" {
		leave, err := c.enter(ctx, subject)
		if err != nil {
			return nil, c.ended(info.FullMethod, subject, began, err)
		}
		defer leave()
	}
	answer, err := handle(ctx, request)
	return answer, c.ended(info.FullMethod, subject, began, err)
}

func (c *calls) stream(server any, s grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	began := time.Now()
	return c.ended(info.FullMethod, "", began, handle(server, s))
}

// enter waits until no other call is working on subject, and then claims it.
func (c *calls) enter(ctx context.Context, subject string) (leave func(), err error) {
	for {
		c.mu.Lock()
		ended, busy := c.busy[subject]
		if !busy {
			ended = make(chan struct{})
			c.busy[subject] = ended
		}
		c.mu.Unlock()
		if !busy {
			return func() {
				c.mu.Lock()
				defer c.mu.Unlock()
				delete(c.busy, subject)
				close(ended)
			}, nil
		}
		select {
		case <-ended:
		case <-ctx.Done():
			return nil, status.Errorf(codes.Aborted, "an earlier call about %q is still running", subject)
		}
	}
}

// ended logs a call that has failed, or that has a subject (see subjectOf). It returns err as a gRPC status.
func (c *calls) ended(method, subject string, began time.Time, err error) error {
	log := c.log.With("call", path.Base(method), "about", subject, "took", time.Since(began).Round(time.Millisecond))
	if err = asStatus(err); err != nil {
		log.Warn("failed", "code", status.Code(err), "error", status.Convert(err).Message())
	} else if subject != "" {
		log.Info("done")
	}
	return err
}

type identity struct {
	spec.UnimplementedIdentityServer
	conf Config
}

func (i *identity) GetPluginInfo(context.Context, *spec.GetPluginInfoRequest) (*spec.GetPluginInfoResponse, error) {
	return &spec.GetPluginInfoResponse{Name: Name, VendorVersion: i.conf.Version}, nil
}

// Probe does not contact petal, because restarting the driver would not fix an unavailable cluster.
func (i *identity) Probe(context.Context, *spec.ProbeRequest) (*spec.ProbeResponse, error) {
	return &spec.ProbeResponse{Ready: wrapperspb.Bool(true)}, nil
}

// GetPluginCapabilities describes the driver as a whole, whichever part this process serves.
func (i *identity) GetPluginCapabilities(context.Context, *spec.GetPluginCapabilitiesRequest) (*spec.GetPluginCapabilitiesResponse, error) {
	services := []spec.PluginCapability_Service_Type{spec.PluginCapability_Service_CONTROLLER_SERVICE,
		spec.PluginCapability_Service_GROUP_CONTROLLER_SERVICE, spec.PluginCapability_Service_SNAPSHOT_METADATA_SERVICE}
	if i.conf.Topology || i.conf.Site != "" {
		services = append(services, spec.PluginCapability_Service_VOLUME_ACCESSIBILITY_CONSTRAINTS)
	}
	list := []*spec.PluginCapability{{Type: &spec.PluginCapability_VolumeExpansion_{
		VolumeExpansion: &spec.PluginCapability_VolumeExpansion{Type: spec.PluginCapability_VolumeExpansion_ONLINE}}}}
	for _, s := range services {
		list = append(list, &spec.PluginCapability{Type: &spec.PluginCapability_Service_{Service: &spec.PluginCapability_Service{Type: s}}})
	}
	return &spec.GetPluginCapabilitiesResponse{Capabilities: list}, nil
}

// page returns the requested page of a list that is sorted by ID, and the token for the next page. A token
// holds the last ID returned instead of an index, so it stays valid if entries are added or removed between
// pages.
func page[T any](list []T, id func(T) string, token string, most int32) (part []T, next string, err error) {
	const mark = "after:"
	after, ok := strings.CutPrefix(token, mark)
	switch {
	case most < 0:
		return nil, "", invalid("max_entries is %d: it can't be negative", most)
	case token != "" && !ok:
		return nil, "", status.Errorf(codes.Aborted, "%q is not a token from this driver: restart the listing", token)
	}
	for len(list) > 0 && id(list[0]) <= after {
		list = list[1:]
	}
	if most == 0 || len(list) <= int(most) {
		return list, "", nil
	}
	return list[:most], fmt.Sprint(mark, id(list[most-1])), nil
}
