package image

import (
	"encoding/binary"
	"fmt"
)

// The qcow2 images that are written here have version 3, clusters of 64 KiB and reference counts of 16 bits.
const (
	qcowMagic  = "QFI\xfb"
	qcowCopied = 1 << 63 // in a table entry: the cluster has exactly one reference

	clusterBits     = 16
	clusterSize     = 1 << clusterBits
	entriesPerTable = clusterSize / 8
	countsPerBlock  = clusterSize / 2
	maxQcow2Size    = 4 << 20 * entriesPerTable * clusterSize // 2 PiB, for which the first-level table reaches QEMU's limit
)

// qcow2 writes an image in one pass:
//
//	header | data, second-level table | data, second-level table | ... | first-level table | reference counts | their table
//
// The header is written last, so an image that is incomplete is not recognized as qcow2.
type qcow2 struct {
	to   Medium
	size uint64
	end  uint64 // file offset after the last written cluster

	l1, l2  []byte
	cluster []byte // the cluster being filled
	index   uint64 // index of that cluster on the disk
	started bool   // cluster and index are valid
}

// NewQcow2 returns a writer for a qcow2 image of a disk of size bytes. It erases the start of the medium
// immediately.
func NewQcow2(to Medium, size uint64) (Writer, error) {
	if size > maxQcow2Size {
		return nil, fmt.Errorf("a qcow2 image holds at most 2 PiB, and the disk has %d bytes", size)
	}
	q := &qcow2{to: to, size: size, end: clusterSize, l1: make([]byte, 8*divideUp(size, entriesPerTable*clusterSize)),
		l2: make([]byte, clusterSize), cluster: make([]byte, clusterSize)}
	return q, writeDurably(to, q.cluster)
}

func divideUp(a, b uint64) uint64 { return (a + b - 1) / b }

// add appends b to the image, padded to whole clusters, and returns its offset.
func (q *qcow2) add(b []byte) (uint64, error) {
	at := q.end
	b = append(b, zeros[:-len(b)&(clusterSize-1)]...)
	q.end += uint64(len(b))
	_, err := q.to.WriteAt(b, int64(at))
	return at, err
}

func (q *qcow2) Write(offset uint64, data []byte) error {
	for len(data) > 0 {
		index := offset / clusterSize
		if index != q.index {
			if err := q.flush(index/entriesPerTable != q.index/entriesPerTable); err != nil {
				return err
			}
		}
		q.index, q.started = index, true
		n := copy(q.cluster[offset%clusterSize:], data)
		offset, data = offset+uint64(n), data[n:]
	}
	return nil
}

// flush writes the current cluster and, if tableToo is set, its second-level table.
func (q *qcow2) flush(tableToo bool) error {
	if !q.started {
		return nil
	}
	at, err := q.add(q.cluster)
	clear(q.cluster)
	binary.BigEndian.PutUint64(q.l2[q.index%entriesPerTable*8:], at|qcowCopied)
	if err != nil || !tableToo {
		return err
	}
	at, err = q.add(q.l2)
	clear(q.l2)
	binary.BigEndian.PutUint64(q.l1[q.index/entriesPerTable*8:], at|qcowCopied)
	return err
}

// addCounts appends the blocks of reference counts and the table that lists these blocks. Every cluster has a
// count of 1, including the clusters that addCounts itself appends.
func (q *qcow2) addCounts() (tableOffset, tableClusters uint64, err error) {
	be := binary.BigEndian
	blocks, total := uint64(0), q.end/clusterSize
	for blocks*countsPerBlock < total {
		blocks++
		tableClusters = divideUp(blocks, entriesPerTable)
		total = q.end/clusterSize + blocks + tableClusters
	}
	var table []byte
	for i := range blocks {
		var block []byte
		for range min(countsPerBlock, total-i*countsPerBlock) {
			block = be.AppendUint16(block, 1)
		}
		at, err := q.add(block)
		if err != nil {
			return 0, 0, err
		}
		table = be.AppendUint64(table, at)
	}
	tableOffset, err = q.add(table)
	return tableOffset, tableClusters, err
}

func (q *qcow2) Finish() error {
	if err := q.flush(true); err != nil {
		return err
	}
	l1Offset, err := q.add(q.l1)
	if err != nil {
		return err
	}
	tableOffset, tableClusters, err := q.addCounts()
	if err == nil {
		err = q.to.Sync()
	}
	if err != nil {
		return err
	}
	be, header := binary.BigEndian, make([]byte, 104)
	copy(header, qcowMagic)
	be.PutUint32(header[4:], 3) // version
	be.PutUint32(header[20:], clusterBits)
	be.PutUint64(header[24:], q.size)
	be.PutUint32(header[36:], uint32(len(q.l1)/8))
	be.PutUint64(header[40:], l1Offset)
	be.PutUint64(header[48:], tableOffset)
	be.PutUint32(header[56:], uint32(tableClusters))
	be.PutUint32(header[96:], 4) // a reference count has 2^4 bits
	be.PutUint32(header[100:], uint32(len(header)))
	return writeDurably(q.to, header)
}
