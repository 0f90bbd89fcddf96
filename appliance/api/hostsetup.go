package api

import (
	"context"
	"net/url"
	"slices"
	"strings"
	"time"
)

// The systems of hosts. A host's system determines the language of its script.
const (
	Linux   = "linux"
	Windows = "windows"
	ESXi    = "esxi"
	Proxmox = "proxmox"
)

// Host is a machine, or a cluster of machines, that uses disks. It is a Group with a system and a CHAP secret.
type Host struct {
	Name       string     `json:"name" scope:"group"`
	System     string     `json:"system" enum:"linux,windows,esxi,proxmox"`
	Initiators []string   `json:"initiators" doc:"one for each machine"`
	Disks      []HostDisk `json:"disks" doc:"disks whose access rules name the host"`
	Paths      []HostPath `json:"paths" doc:"sessions with the targets of these disks, at all nodes that answered"`
	State      string     `json:"state" enum:"ok,at-risk,offline" doc:"at-risk: see problems; offline: the host has no path"`
	Problems   []string   `json:"problems" doc:"what endangers the host's access to its disks, and what to do"`

	MissingNodes []string `json:"missing_nodes,omitempty" doc:"running nodes to which a machine that is logged in has no path, although its script would add one"`
}

// The states of a host.
const (
	HostOK      = "ok"
	HostAtRisk  = "at-risk"
	HostOffline = "offline"
)

// HostDisk is a disk of a host.
type HostDisk struct {
	Disk string `json:"disk"`
	WWID string `json:"wwid"`
	Export
	CHAP bool `json:"chap" doc:"the host has a CHAP account at the target"`
}

// HostPath is a session of one of a host's initiators.
type HostPath struct {
	Initiator string    `json:"initiator"`
	Target    string    `json:"target"`
	Node      string    `json:"node"`
	Portal    string    `json:"portal" doc:"ADDRESS:PORT at the node"`
	Remote    string    `json:"remote" doc:"ADDRESS:PORT at the host"`
	Since     time.Time `json:"since"`
}

// NewHost is a request to add a host. The request can be repeated, and then keeps the host's secret.
type NewHost struct {
	Name       string   `json:"name" scope:"group" doc:"a group of this name becomes a host if it has the initiators"`
	System     string   `json:"system" enum:"linux,windows,esxi,proxmox"`
	Initiators []string `json:"initiators,omitempty" scope:"host" maxItems:"1024" doc:"one for each machine"`
	Disks      []string `json:"disks,omitempty" scope:"exports" maxItems:"256" doc:"disks for the host; one that is open to all is closed to other initiators"`
	Shared     bool     `json:"shared,omitempty" doc:"give the disks even if other hosts can write to them, and turn off their write caches"`
	Force      bool     `json:"force,omitempty" doc:"close an open disk even if other initiators use it"`
}

// HostChange is a request to change a host. It takes effect completely or not at all.
type HostChange struct {
	AddDisks         []string `json:"add_disks,omitempty" scope:"exports" maxItems:"256" doc:"disks to give to the host"`
	RemoveDisks      []string `json:"remove_disks,omitempty" scope:"exports" maxItems:"256" doc:"disks to take from the host; their data stays"`
	RequireCHAP      []string `json:"require_chap,omitempty" scope:"exports" maxItems:"256" doc:"refuse if the host would get one of these disks without CHAP"`
	AddInitiators    []string `json:"add_initiators,omitempty" scope:"-" maxItems:"1024"`
	RemoveInitiators []string `json:"remove_initiators,omitempty" scope:"-" maxItems:"1024"`
	System           string   `json:"system,omitempty" enum:"linux,windows,esxi,proxmox"`
	RenewCHAP        bool     `json:"renew_chap,omitempty" doc:"replace the CHAP secret; the host must run its script again before its next login"`
	Shared           bool     `json:"shared,omitempty" doc:"give the disks even if other hosts can write to them, and turn off their write caches"`
	Force            bool     `json:"force,omitempty" doc:"make the change even if the host may still have a disk mounted that it loses or gets back"`
}

// HostScript holds the commands that connect a host to its disks.
type HostScript struct {
	FileName string `json:"file_name"`
	Run      string `json:"run" doc:"the command that runs the file on the host"`
	Text     string `json:"text" doc:"contains the host's CHAP secret"`

	Secrets map[string]string `json:"secrets,omitempty" scope:"-" doc:"the CHAP secrets of the text, by target"`
}

// LoginAttempt is the latest login of an initiator at any node, whether it succeeded or not.
type LoginAttempt struct {
	Initiator string    `json:"initiator" doc:"the name that the initiator gave; nothing proves it"`
	Address   string    `json:"address" doc:"the initiator's IP address"`
	Node      string    `json:"node"`
	Target    string    `json:"target,omitempty" doc:"absent for discovery"`
	Refused   bool      `json:"refused"`
	Time      time.Time `json:"time"`
	Host      string    `json:"host,omitempty" doc:"the host that has this initiator"`
}

// HostSetupService adds hosts, and writes the scripts that connect them. Changes are durable on return, and all
// running nodes enforce them.
type HostSetupService interface {
	ListHosts(ctx context.Context) ([]Host, error)
	Host(ctx context.Context, name string) (Host, error)
	AddHost(ctx context.Context, h NewHost) (Host, error)
	ChangeHost(ctx context.Context, name string, c HostChange) (Host, error)
	RemoveHost(ctx context.Context, name string, force bool) error
	HostScript(ctx context.Context, name string, portals []string) (HostScript, error)
	LoginAttempts(ctx context.Context) ([]LoginAttempt, error)
}

// HostClient has the operations on hosts.
type HostClient struct{ c *Client }

// Hosts returns the operations on hosts.
func (c *Client) Hosts() HostClient { return HostClient{c} }

func hostPath(name string) string { return "/v1/hosts/" + url.PathEscape(name) }

// List returns all hosts, sorted by name. Warnings name the nodes whose paths are missing.
func (h HostClient) List(ctx context.Context) ([]Host, error) {
	return get[[]Host](ctx, h.c, "GET", "/v1/hosts", nil)
}

// Substitute returns the names for an access list or a mask of t, with the name of a host in place of all its initiators.
// Only under that name does the host get its CHAP account. An initiator stays if t already names it or has another account
// for it, or if its host cannot be looked up; the node then warns if it lacks an account. t is zero for a new target.
func (h HostClient) Substitute(ctx context.Context, t Target, names []string) []string {
	if len(names) == 0 || t.CHAP.User != "" {
		return names
	}
	groups, _ := h.c.Groups(ctx)
	known := slices.Clone(t.Initiators)
	for _, l := range t.LUNs {
		known = append(known, l.Initiators...)
	}
	for _, u := range t.Users {
		known = append(known, u.For)
		for _, g := range groups {
			if g.Name == u.For && u.User != g.Name {
				known = append(known, g.Initiators...)
			}
		}
	}
	has := func(list []string, name string) bool {
		return slices.ContainsFunc(list, func(x string) bool { return strings.EqualFold(strings.TrimSpace(x), strings.TrimSpace(name)) })
	}
	for _, g := range groups {
		if len(g.Initiators) == 0 || slices.ContainsFunc(g.Initiators, func(name string) bool { return !has(names, name) || has(known, name) }) {
			continue
		}
		if _, err := h.Show(ctx, g.Name); err == nil {
			names = append(slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == g.Name || has(g.Initiators, name) }), g.Name)
		}
	}
	return names
}

// Show returns one host.
func (h HostClient) Show(ctx context.Context, name string) (Host, error) {
	return get[Host](ctx, h.c, "GET", hostPath(name), nil)
}

// Add adds a host with a new CHAP secret, and gives it disks.
func (h HostClient) Add(ctx context.Context, host NewHost) (Host, error) {
	return get[Host](ctx, h.c, "POST", "/v1/hosts", host)
}

// Change changes the disks, the initiators, the system or the secret of a host.
func (h HostClient) Change(ctx context.Context, name string, change HostChange) (Host, error) {
	return get[Host](ctx, h.c, "PATCH", hostPath(name), change)
}

// Remove takes all disks from a host, and deletes the host. Unless force is true, it refuses a host that may have one mounted.
func (h HostClient) Remove(ctx context.Context, name string, force bool) error {
	path := hostPath(name)
	if force {
		path += "?force=true"
	}
	return h.c.call(ctx, "DELETE", path, nil, nil)
}

// Script returns the script that connects a host. If portals are given, as ADDRESS or ADDRESS:PORT, the script uses
// only these. It needs the role operator or the host's own token, and is recorded in the audit log.
func (h HostClient) Script(ctx context.Context, name string, portals ...string) (HostScript, error) {
	path := hostPath(name) + "/script"
	if len(portals) > 0 {
		path += "?" + url.Values{"portal": portals}.Encode()
	}
	return get[HostScript](ctx, h.c, "GET", path, nil)
}

// Attempts lists the initiators that have tried to log in within the last day, latest first.
func (h HostClient) Attempts(ctx context.Context) ([]LoginAttempt, error) {
	return get[[]LoginAttempt](ctx, h.c, "GET", "/v1/initiators", nil)
}
