package api

import (
	"context"
	"encoding/json"
	"io"
	"net/url"
	"strconv"
	"time"
)

// StoredBackup is a backup in a store.
type StoredBackup struct {
	ID       string    `json:"id"`
	Origin   string    `json:"origin" doc:"fingerprint of the key that has signed the backup"`
	DiskID   string    `json:"disk_id"`
	Disk     string    `json:"disk" doc:"the name that the disk had at the time"`
	Snapshot string    `json:"snapshot"`
	Taken    time.Time `json:"taken" doc:"creation time of the snapshot"`
	Size     uint64    `json:"size" doc:"bytes of the disk"`
	Bytes    uint64    `json:"bytes" doc:"space that the backup adds to its chain"`
	Full     bool      `json:"full,omitempty"`
	Broken   bool      `json:"broken,omitempty" doc:"an earlier backup of its chain is missing"`
	Archived bool      `json:"archived,omitempty" doc:"its manifest, or an earlier one of its chain, must first be retrieved from an archive"`
	Loss     string    `json:"loss,omitempty" doc:"describes the data that the disk had lost"`
	Backups  int       `json:"backups,omitempty" doc:"in the list of all disks: the number of the disk's backups"`
}

// BackupSearch selects backups of a store.
type BackupSearch struct {
	Disk   string `query:"disk" doc:"list all backups of the disk with this name or ID; default: the newest backup of each disk"`
	Origin string `query:"origin" doc:"only the backups of this origin; default: all"`
}

// StoredFile is one version of a file in a store. docs/internals/backups.md describes the files.
type StoredFile struct {
	Key     string    `json:"key"`
	Version string    `json:"version,omitempty"`
	Size    int64     `json:"size" doc:"bytes; -1 for a delete marker"`
	Stored  time.Time `json:"stored"`
}

// RestoredDisk describes the disk that a restore creates. Except for ID, the fields are as in NewDisk and Disk.
type RestoredDisk struct {
	Name        string `json:"name"`
	ID          string `json:"id,omitempty" doc:"UUID, from which the WWID is derived; no disk may have it, not even in the trash; default: a new one"`
	Scheme      string `json:"scheme,omitempty" enum:"stripe,mirror,mirror3,parity,parity:2+1,parity:2+2,parity:4+1,parity:4+2,parity:8+1,parity:8+2" doc:"default: the original's"`
	Class       string `json:"class,omitempty" doc:"class of the bricks for its data"`
	SealedClass string `json:"sealed_class,omitempty" doc:"for a disk with parity, the class to which sealing moves the data"`
	Home        string `json:"home,omitempty" doc:"the name of a node, auto, or none; default: the original's"`

	Labels       map[string]string `json:"labels,omitempty"`
	Limits       *Limits           `json:"limits,omitempty"`
	WriteBack    bool              `json:"write_back,omitempty"`
	ReadOnly     bool              `json:"read_only,omitempty"`
	OffloadByMap bool              `json:"offload_by_map,omitempty"`
}

// NewRestore is a request that the cluster restore a backup as a new disk. The disk gets the labels, limits, layout and other settings
// of the original, except for those that the request sets.
type NewRestore struct {
	RestoredDisk
	Store  string     `json:"store" doc:"name of a store that allows lending the key"`
	Backup string     `json:"backup" doc:"DISK for its newest backup, DISK@ID or DISK@SNAPSHOT; DISK is a name or an ID"`
	Until  *time.Time `json:"until,omitempty" doc:"if nothing matches the part after @: use the last backup that was taken up to this time"`
	Before *time.Time `json:"before,omitempty" doc:"ignore the backups that the store received at or after this time"`
	Origin string     `json:"origin,omitempty" doc:"origin of the backup, its first digits, or all; default: the store's own"`

	SecretKey string `json:"secret_key" doc:"one or more private keys; the data nodes keep the one that fits in memory, until the restore ends"`
	Host      string `json:"host,omitempty" doc:"host that gets the disk; default: the disk is not exported"`
	Salvage   bool   `json:"salvage,omitempty" doc:"if files of the backup are damaged, restore the rest; hosts cannot read the lost ranges"`

	DefaultSettings bool `json:"default_settings,omitempty" doc:"the disk gets the settings of a new disk, and not those of the original"`
}

// BackupRestore is the state of a restore that the cluster runs.
type BackupRestore struct {
	Name    string    `json:"name" doc:"name of the new disk"`
	ID      string    `json:"id" doc:"its UUID"`
	Store   string    `json:"store"`
	Backup  string    `json:"backup" doc:"DISK@ID"`
	Origin  string    `json:"origin"`
	Taken   time.Time `json:"taken" doc:"creation time of the snapshot in the backup"`
	Host    string    `json:"host,omitempty"`
	Started time.Time `json:"started"`

	State   string    `json:"state" enum:"waiting,running,needs-key,failed,cancelling,done" doc:"repeat the request to resume from needs-key or failed"`
	Since   time.Time `json:"since" doc:"when the restore ended or stopped, or its attempts began to fail or to work again"`
	Node    string    `json:"node,omitempty" doc:"the node that runs it"`
	Percent int       `json:"percent,omitempty"`
	Seconds float64   `json:"seconds,omitempty" doc:"expected time until it ends; absent if it is unknown"`
	Error   string    `json:"error,omitempty" doc:"why it has stopped, or its last attempt has failed; if it is done: what is wrong with the host's access"`
	Hint    string    `json:"hint,omitempty" doc:"what to do about the error"`
	Loss    string    `json:"loss,omitempty" doc:"describes the data that the restored disk lacks; also present if damage has stopped the restore"`
	Lost    []Range   `json:"lost,omitempty" doc:"ranges that a salvage has given up; if there are more than 256, the last one spans the rest"`
}

// The states of a restore.
const (
	RestoreWaiting    = "waiting" // for its turn, or for its next attempt
	RestoreRunning    = "running"
	RestoreNeedsKey   = "needs-key"
	RestoreFailed     = "failed"
	RestoreCancelling = "cancelling"
	RestoreDone       = "done"
)

// RestoreService reads the stores of the cluster, and restores their backups. RestoreClient describes the operations.
type RestoreService interface {
	StoredBackups(ctx context.Context, store string, q BackupSearch) ([]StoredBackup, error)
	StoredFiles(ctx context.Context, store, prefix string, each func(StoredFile) error) error
	ReadStoredFile(ctx context.Context, store string, f StoredFile, to io.Writer) error
	ListRestores(ctx context.Context) ([]BackupRestore, error)
	StartRestore(ctx context.Context, n NewRestore) (BackupRestore, error)
	CancelRestore(ctx context.Context, name string) error
}

// RestoreClient has the operations for restoring backups.
type RestoreClient struct{ c *Client }

// Restores returns the operations for restoring backups.
func (c *Client) Restores() RestoreClient { return RestoreClient{c} }

// Backups lists backups of a store, oldest first for each disk. It waits for up to five minutes.
// Each manifest that is damaged or unreadable causes a warning.
func (r RestoreClient) Backups(ctx context.Context, store string, q BackupSearch) (list []StoredBackup, _ error) {
	query := url.Values{"disk": {q.Disk}, "origin": {q.Origin}}
	err := r.c.stream(ctx, backupStorePath(store)+"/backups?"+query.Encode(), func(body io.Reader) error {
		return json.NewDecoder(io.LimitReader(body, maxAnswer)).Decode(&list)
	})
	return list, err
}

// Files calls each for all versions of the backups' files whose keys begin with prefix, ordered by key.
func (r RestoreClient) Files(ctx context.Context, store, prefix string, each func(StoredFile) error) error {
	return streamOf(ctx, r.c, backupStorePath(store)+"/files?prefix="+url.QueryEscape(prefix), each)
}

// ReadFile writes a file that Files has listed, as it is stored. It writes nothing if that version no longer exists.
func (r RestoreClient) ReadFile(ctx context.Context, store string, f StoredFile, to io.Writer) error {
	query := url.Values{"key": {f.Key}, "version": {f.Version}, "size": {strconv.FormatInt(f.Size, 10)}}
	return r.c.stream(ctx, backupStorePath(store)+"/file?"+query.Encode(), func(body io.Reader) error {
		_, err := io.Copy(to, io.LimitReader(body, f.Size+1))
		return err
	})
}

// List returns the unfinished restores and those of the last week, oldest first.
func (r RestoreClient) List(ctx context.Context) ([]BackupRestore, error) {
	return get[[]BackupRestore](ctx, r.c, "GET", "/v1/restores", nil)
}

// Start begins a restore, which continues in the background. If the same backup is already being restored under that name,
// Start resumes that restore; of its settings, only Host and Salvage can change.
func (r RestoreClient) Start(ctx context.Context, n NewRestore) (BackupRestore, error) {
	return get[BackupRestore](ctx, r.c, "POST", "/v1/restores", n)
}

// Cancel stops the restore of the named disk, whose data is then deleted in the background. If the restore is done, Cancel
// only removes it from the list.
func (r RestoreClient) Cancel(ctx context.Context, name string) error {
	return r.c.call(ctx, "DELETE", "/v1/restores/"+url.PathEscape(name), nil, nil)
}
