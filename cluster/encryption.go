package cluster

import (
	"errors"
	"io/fs"
	"sync"
	"syscall"

	"petal/cluster/brick"
	"petal/cluster/dmcrypt"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/placement"
)

// encryptionOf returns the BrickEnv.Encrypted of a real directory.
func encryptionOf(dir string) func() (bool, error) {
	device := sync.OnceValues(func() (dmcrypt.Device, error) { return dmcrypt.DeviceOf(dir) })
	return func() (bool, error) {
		d, err := device()
		return err == nil && d.Encrypted(), err
	}
}

// peek is like brick.Peek, but the error for a locked drive does not name a file.
func (e *BrickEnv) peek() (*brick.Super, error) {
	super, err := brick.Peek(e.FS)
	if errors.Is(err, layout.ErrDriveLocked) {
		return nil, layout.ErrDriveLocked
	}
	return super, err
}

// isEncrypted reports whether the brick is known to lie on encrypted drives.
func (e *BrickEnv) isEncrypted() bool {
	if e.Encrypted == nil {
		return false
	}
	encrypted, _ := e.Encrypted()
	return encrypted
}

// encryptionNews returns whether an open brick is encrypted, or nil if the cluster state already has that value or cannot record it.
func encryptionNews(s *meta.State, at placement.Brick, e *BrickEnv) *bool {
	if node, now := s.Node(at.Server), e.isEncrypted(); node != nil && now != node.Brick(at.Number).Encrypted && s.Supports(change.EncryptedBricks) {
		return &now
	}
	return nil
}

// seemsLocked reports whether a directory without a brick is the bare mount point of an encrypted drive. That is
// assumed if the brick at that path was encrypted and the directory is not. This rule covers the drives that an
// administrator has encrypted without petal, which dmcrypt.Locked does not know. The last argument is the error of brick.Peek.
func seemsLocked(node *layout.Node, c *configuredBrick, peek error) bool {
	bare := errors.Is(peek, brick.ErrNoBrick) || errors.Is(peek, fs.ErrPermission) || errors.Is(peek, syscall.EROFS)
	if !bare || node == nil || c.env.Encrypted == nil || c.AcceptLoss {
		return false
	}
	was, _ := node.BrickAt(c.Path)
	encrypted, err := c.env.Encrypted()
	return was.Encrypted && !encrypted && err == nil
}

// keysExposed reports whether a node's drive holds its keys in clear.
func keysExposed(opt *Options) bool {
	if opt.Credential != nil {
		return false
	}
	encrypted, _ := encryptionOf(opt.Dir)()
	return !encrypted
}
