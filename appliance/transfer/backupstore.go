package transfer

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/cluster"
	"petal/cluster/meta/plans"
	"petal/cluster/mounts"
	"petal/cluster/query"
)

// StoreSecrets is the content of plans.BackupStore.Secrets. It is stored as JSON.
type StoreSecrets struct {
	AccessKey string `json:"access_key,omitempty"`
	SecretKey string `json:"secret_key,omitempty"`
	Signing   []byte `json:"signing"` // backup.Writer.Secret
}

// NewStoreSecrets returns secrets with a new signing key and no credentials.
func NewStoreSecrets() StoreSecrets {
	key := make([]byte, 32)
	rand.Read(key)
	return StoreSecrets{Signing: key}
}

// SecretsOf decrypts the secrets of a store.
func SecretsOf(node *cluster.Node, x *plans.BackupStore) (out StoreSecrets, err error) {
	text, err := node.Trust.StoreSecrets(x)
	if err != nil || json.Unmarshal(text, &out) != nil {
		return out, &api.Error{Kind: api.Unavailable, Message: fmt.Sprintf("this node cannot decrypt the secrets of backup store %q", x.Name),
			Advice: fmt.Sprintf("if the cluster's key is lost, run `petal backup store set %s`, for a bucket with --key-file", x.Name)}
	}
	return out, nil
}

// StoreIn is the inverse of SecretsOf. It sets x.Secrets, to another value each time, and x.Origin.
func (s StoreSecrets) StoreIn(node *cluster.Node, x *plans.BackupStore) {
	text, _ := json.Marshal(s) // strings and bytes can always be encoded
	x.Secrets, x.Origin = node.Trust.EncryptStoreSecrets(text), backup.OriginOf(s.Signing)
}

// OpenStore opens a store of the cluster, and also returns its secrets. It does no I/O. The caller must close the store.
func OpenStore(node *cluster.Node, x *plans.BackupStore) (*backup.Store, StoreSecrets, error) {
	secrets, err := SecretsOf(node, x)
	if err != nil {
		return nil, secrets, err
	}
	store, err := backup.Open(storeConfig(x, secrets))
	return store, secrets, err
}

func storeConfig(x *plans.BackupStore, secrets StoreSecrets) backup.Config {
	return backup.Config{URL: x.URL, Endpoint: x.Endpoint, Region: x.Region, CA: x.CA, Limit: x.Limit,
		Credentials: backup.Credentials{AccessKey: secrets.AccessKey, SecretKey: secrets.SecretKey}}
}

// directoryOf returns the directory of a store, or "" if the store is a bucket.
func directoryOf(x *plans.BackupStore) string {
	if !(backup.Config{URL: x.URL}).IsDirectory() {
		return ""
	}
	return filepath.Clean(strings.TrimPrefix(x.URL, "file://"))
}

// PrepareStore checks that a store can receive backups, and fills in x.Secrets, x.Origin and x.Locks. It marks the
// directory of a new store. It never marks that of an existing store again, because a share that is not mounted would
// then pass for an empty store.
func PrepareStore(ctx context.Context, node *cluster.Node, x *plans.BackupStore, secrets StoreSecrets, isNew bool) error {
	if err := backup.CheckRecipients(x.Recipients); err != nil {
		return err
	}
	store, err := backup.Open(storeConfig(x, secrets))
	if err != nil {
		return err
	}
	defer store.Close()
	secrets.StoreIn(node, x)
	if dir := directoryOf(x); dir != "" {
		x.Locks = false // the store may have been a bucket
		if err := checkShared(ctx, node, dir); err != nil {
			return err
		}
		if isNew {
			return store.Prepare(ctx, false)
		}
		return store.Ping(ctx)
	}
	if err := store.Prepare(ctx, false); err != nil {
		return err
	}
	err = store.Prepare(ctx, true)
	if kind := errorKind(err); kind == api.Unreachable || kind == api.Unavailable || ctx.Err() != nil {
		return err
	}
	if x.Locks = err == nil; !x.Locks {
		api.Warn(ctx, fmt.Sprintf("store %s cannot lock backups, so anybody with its credentials can delete them: %v", x.Name, err))
	}
	return nil
}

// probePrefix begins the names of the files with which nodes check a directory.
const probePrefix = ".petal-probe-"

// checkShared checks that every node that may write backups can write to the same directory. This node creates a file
// there, and the other nodes look for it.
func checkShared(ctx context.Context, node *cluster.Node, dir string) error {
	s := node.State()
	probe, err := backup.Access(ctx, dir, func(func()) (string, error) {
		probe, err := createProbe(dir)
		if err != nil {
			return "", directoryError(s.NameOf(node.Self()), dir, err)
		}
		return probe, nil
	})
	if err != nil {
		return err
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second) // Access still waits for some seconds more
		defer cancel()
		backup.Access(ctx, dir, func(func()) (any, error) { return nil, os.Remove(probe) })
	}()
	answers := query.Directory.AskAll(ctx, node.Queries(), probe)
	for _, other := range s.DataNodes() {
		switch answer, answered := answers[other.ID]; {
		case other.ID == node.Self():
		case !answered:
			api.Warn(ctx, fmt.Sprintf("node %s did not answer, so its access to %s is not checked; `petal backup store set` checks again", other.Name, dir))
		case len(answer) > 0:
			refusal := &api.Error{}
			if err := json.Unmarshal(answer, refusal); err != nil {
				return err
			}
			return refusal
		}
	}
	return ctx.Err()
}

func createProbe(dir string) (path string, err error) {
	f, err := os.CreateTemp(dir, probePrefix)
	if err != nil {
		return "", err
	}
	return f.Name(), f.Close()
}

// AnswerDirectory makes a node answer query.Directory.
func AnswerDirectory(node *cluster.Node) {
	var busy sync.Mutex // a share that hangs must not collect a goroutine for each repetition of the question
	query.Directory.Handle(node.Queries(), func(probe string, reply query.Reply[[]byte]) {
		if !strings.HasPrefix(filepath.Base(probe), probePrefix) || !busy.TryLock() {
			return
		}
		go func() {
			defer busy.Unlock()
			var answer []byte
			if refusal := checkProbe(node.State().NameOf(node.Self()), probe); refusal != nil {
				answer, _ = json.Marshal(refusal) // an api.Error can always be encoded
			}
			reply.Send(answer)
		}()
	})
}

// checkProbe checks that this node can write to the directory of another node's probe, and can read that probe.
func checkProbe(self, probe string) *api.Error {
	dir := filepath.Dir(probe)
	own, err := createProbe(dir) // this also refreshes a network file system's cache of the directory
	if err == nil {
		os.Remove(own)
		if _, err = os.ReadFile(probe); errors.Is(err, fs.ErrNotExist) {
			return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("%s on node %s is not the same directory as on the other nodes", dir, self),
				Advice: "mount the same network share at this path on every node, because any node may have to write the backups"}
		}
	}
	if err != nil {
		return directoryError(self, dir, err)
	}
	return nil
}

// directoryError explains why a node cannot use the directory of a store.
func directoryError(node, dir string, err error) *api.Error {
	if inner, ok := errors.AsType[*fs.PathError](err); ok {
		err = inner.Err
	}
	out := &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("node %s cannot write to %s: %v", node, dir, err), Advice: "check the file system there"}
	switch {
	case errors.Is(err, syscall.EROFS):
		out.Advice = sandboxAdvice(dir)
	case errors.Is(err, fs.ErrNotExist):
		out.Advice = "mount the share and create the directory on every node; the systemd service does not see /home, /root, /tmp and /var/tmp"
	case errors.Is(err, fs.ErrPermission):
		out.Advice = "make the user petal the owner of the directory; on a network share, that user needs the same numeric ID on every node"
	}
	return out
}

// sandboxAdvice says how to let the systemd service write to a directory.
func sandboxAdvice(dir string) string {
	first := ""
	if dir = backup.LocalDirectory(dir); dir == "/" {
		first, dir = "mount the share below /mnt/shares instead, ", "/mnt/shares"
	}
	return fmt.Sprintf("the systemd service may only write to the directories that its unit names: on each node, %srun `systemctl edit petal`, "+
		"add `ReadWritePaths=%q` below `[Service]`, and restart petal", first, "-"+strings.ReplaceAll(dir, "%", "%%"))
}

// explainDirectory replaces the error of a backup if the store is a directory that this node sees as read-only. That
// happens after a restart if the share was mounted while the systemd service ran, and its unit does not cover the share.
func explainDirectory(ctx context.Context, x *plans.BackupStore, err error) error {
	const writable = 2 // W_OK
	dir := directoryOf(x)
	if dir == "" {
		return err
	}
	if advice, _ := backup.Access(ctx, dir, func(func()) (string, error) {
		if syscall.Access(dir, writable) != syscall.EROFS {
			return "", nil
		}
		return sandboxAdvice(dir), nil
	}); advice != "" {
		return &api.Error{Kind: api.Unavailable, Message: dir + " is read-only", Advice: "check that the share is mounted; " + advice}
	}
	return err
}

// CheckApart refuses a store that could be lost together with the node: a directory in memory, or on the same file system as one of
// the node's own paths.
func CheckApart(ctx context.Context, x *plans.BackupStore, own ...string) error {
	dir := directoryOf(x)
	if dir == "" || mounts.Throwaway() {
		return nil
	}
	refuse := func(why string) error {
		return &api.Error{Kind: api.Invalid, Message: dir + " cannot hold backups: " + why,
			Advice: "mount a network share or a separate drive there, or use an S3 bucket"}
	}
	_, err := backup.Access(ctx, dir, func(func()) (any, error) {
		if err := mounts.CheckDurable(dir); err != nil {
			return nil, refuse(err.Error())
		}
		if at := slices.IndexFunc(own, func(path string) bool { return sameFileSystem(dir, path) }); at >= 0 {
			return nil, refuse("it is on the same file system as " + own[at] + ", so one failure would destroy the node's data and its backups")
		}
		return nil, nil
	})
	return err
}

func sameFileSystem(a, b string) bool {
	var x, y syscall.Stat_t
	return syscall.Stat(a, &x) == nil && syscall.Stat(b, &y) == nil && x.Dev == y.Dev
}
