package vfs

import (
	"io"
	"io/fs"
)

// Unusable returns a file system on which every operation fails with err. It can represent, for example, a
// directory that the process has no permission to access.
func Unusable(err error) FS { return unusable{err} }

type unusable struct{ err error }

func (u unusable) Open(string, Mode) (File, error)   { return nil, u.err }
func (u unusable) Create(string, Mode) (File, error) { return nil, u.err }
func (u unusable) Remove(string) error               { return u.err }
func (u unusable) Rename(string, string) error       { return u.err }
func (u unusable) MkdirAll(string) error             { return u.err }
func (u unusable) List(string) ([]string, error)     { return nil, u.err }
func (u unusable) Stat(string) (fs.FileInfo, error)  { return nil, u.err }
func (u unusable) SyncDir(string) error              { return u.err }
func (u unusable) Free() (uint64, uint64, error)     { return 0, 0, u.err }
func (u unusable) Lock(string) (io.Closer, error)    { return nil, u.err }
func (u unusable) Direct() bool                      { return true }
