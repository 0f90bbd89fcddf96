package config

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strings"
	"unicode/utf16"
)

// Text returns the contents of a text file in any usual encoding: UTF-8 with or without a
// byte-order mark, or UTF-16 with one, as Notepad and PowerShell write it. It does not change the
// line ends.
func Text(data []byte) (string, error) {
	if rest, marked := bytes.CutPrefix(data, []byte("\xef\xbb\xbf")); marked {
		data = rest
	}
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(data, []byte("\xff\xfe")):
		order = binary.LittleEndian
	case bytes.HasPrefix(data, []byte("\xfe\xff")):
		order = binary.BigEndian
	case bytes.IndexByte(data, 0) >= 0:
		return "", errors.New("this is not text, or it is UTF-16 without a byte-order mark: save it as UTF-8")
	default:
		return string(data), nil
	}
	if len(data)%2 != 0 {
		return "", errors.New("this UTF-16 text ends in the middle of a character: save it as UTF-8")
	}
	units := make([]uint16, len(data)/2-1)
	for i := range units {
		units[i] = order.Uint16(data[2*i+2:])
	}
	text := string(utf16.Decode(units))
	if strings.ContainsRune(text, 0) {
		return "", errors.New("this is not text")
	}
	return text, nil
}

// Token returns an access token or a join token from the contents of a file, in any encoding that
// Text accepts. It removes quotes around the token, and line breaks and spaces anywhere in it.
func Token(data []byte) (string, error) {
	text, err := Text(data)
	return strings.Trim(strings.Join(strings.FieldsFunc(text, invisible), ""), `"'“”`), err
}

// ReadFile returns the contents of a regular file of at most limit bytes. It does not wait for the
// writer of a named pipe.
func ReadFile(path string, limit int64) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() || info.Size() > limit {
		return nil, fmt.Errorf("%s is not a file of at most %d bytes", path, limit)
	}
	return os.ReadFile(path)
}
