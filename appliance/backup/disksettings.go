package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"io"

	"filippo.io/age"

	"petal/appliance/api"
)

// maxDiskSettings limits the decrypted settings of a disk, in bytes.
const maxDiskSettings = 64 << 10

// sealDiskSettings returns the value of manifest.Settings, which is nil if there are none. They are encrypted because labels can say more
// than the name of a disk.
func sealDiskSettings(settings *api.RestoredDisk, recipients []age.Recipient) ([]byte, error) {
	if settings == nil {
		return nil, nil
	}
	var sealed bytes.Buffer
	w, err := age.Encrypt(&sealed, recipients...)
	if err != nil {
		return nil, err
	}
	if err := json.NewEncoder(w).Encode(settings); err != nil {
		return nil, err
	}
	err = w.Close()
	return sealed.Bytes(), err
}

// DiskSettings returns the settings that a disk had when it was backed up. The result is nil if petal 0.4 or earlier has written the
// backup, if it is in an archive, or if the keys do not fit. The last two become errors when the data is read.
func (s *Store) DiskSettings(ctx context.Context, b Backup, keys Keys) (*api.RestoredDisk, error) {
	if b.Archived {
		return nil, nil
	}
	m, err := s.openManifest(ctx, b)
	if err != nil {
		return nil, err
	}
	settings := new(api.RestoredDisk)
	plain, err := age.Decrypt(bytes.NewReader(m.Settings), keys...)
	if err != nil || json.NewDecoder(io.LimitReader(plain, maxDiskSettings)).Decode(settings) != nil {
		return nil, nil
	}
	return settings, nil
}
