package main

import (
	"fmt"
	"strings"

	"petal/target/initiator/load"
)

// Performance goals, as multiples of the peer's result in the same run.
const (
	// One node compared with tgtd.
	goalThrough   = 1.5  // IOPS, write-through
	goalCPU       = 0.5  // CPU per I/O, write-through, at depths above 1
	goalSyncBound = 0.95 // IOPS of lone and of large writes, write-through, where both wait for the drive
	goalLargeCPU  = 0.7  // CPU per I/O of those large writes
	goalBack      = 1.2  // IOPS, write-back; large writes have no goal, because tgtd leaves them in the page cache
	goalFromDrive = 1.8  // IOPS of 4 KiB reads at depth 32 that miss all caches

	// Write-back compared with write-through, in jobs that write. Reads take the same path in both.
	goalCachedIOPS = 1.0
	goalCachedP99  = 2.0

	// A cluster compared with one node. The goals do not depend on the number of nodes, because a write
	// always has two copies.
	goalWriteCPU = 3.0 // CPU per I/O of all nodes together, at depths above 1
	goalReadCPU  = 2.5
	goalLatency  = 2.0 // the median at depth 1

	// A cluster compared with Ceph: 4 KiB IOPS at depth 32.
	goalCephWrite = 15.0
	goalCephRead  = 5.0

	// A disk with a home compared with one node, in reads that miss all caches.
	goalHomeIOPS = 0.9
	goalHomeCPU  = 1.2

	// Any job compared with an earlier build.
	goalEarlier = 0.95
)

// goalDegraded is the goal for reads from a cluster with a dead node. Ideally, such a cluster of N nodes
// reaches (N-1)/N of the IOPS of a healthy one. The goal is met if the cluster reaches goalDegraded times
// that ideal.
const goalDegraded = 0.85

// heldJobs returns the jobs for the pair whose nodes have CPU budgets. For a cluster of N nodes, the number
// of sessions is a multiple of both N and N-1. The sessions therefore divide evenly among the live nodes,
// with or without a dead node.
func heldJobs(nodes int) []load.Job {
	sessions := nodes * (nodes - 1)
	return []load.Job{
		{BlockSize: 4 << 10, Depth: 4, Sessions: sessions, ReadPercent: 100},
		{BlockSize: 4 << 10, Depth: 4, Sessions: sessions},
		{BlockSize: 64 << 10, Depth: 1, Sessions: sessions, ReadPercent: 100},
		{BlockSize: 64 << 10, Depth: 1, Sessions: sessions},
	}
}

// verdicts compares a pair's results with the goals, one line for each.
func (p *pair) verdicts(nodes int) (out []string) {
	if p.Result == nil {
		return nil
	}
	cluster := strings.HasPrefix(p.Subject, "cluster")
	for _, j := range p.Result.Jobs {
		switch {
		case len(j.Disks) < 2 || p.Workload == sustained:
		case strings.HasSuffix(p.Peer, earlier):
			out = append(out, atLeast(j, "the earlier build's IOPS", j.Ratios[0].IOPS, goalEarlier))
		case strings.HasSuffix(p.Peer, through):
			out = append(out, besideWriteThrough(j)...)
		case p.Workload == fromDrive && p.Subject == "cluster-home":
			out = append(out, atLeast(j, "one node's IOPS", j.Ratios[0].IOPS, goalHomeIOPS), atMost(j, "one node's CPU per I/O", j.Ratios[0].CPU, goalHomeCPU))
		case p.Workload == fromDrive:
			if p.Subject == "petal" && p.Peer == "tgtd" && j.Job.Depth == 32 {
				out = append(out, atLeast(j, "tgtd's IOPS", j.Ratios[0].IOPS, goalFromDrive))
			}
		case p.Held:
			out = append(out, besideHealthy(j, nodes))
		case p.Subject == "petal" && p.Peer == "tgtd":
			out = append(out, besideTGTD(j, p.WriteBack)...)
		case cluster && p.Peer == "petal":
			out = append(out, besideOneNode(j)...)
		case cluster && p.Peer == "ceph":
			out = append(out, besideCeph(j)...)
		}
	}
	return out
}

func besideTGTD(j load.JobResult, writeBack bool) []string {
	ratio, largeWrite := j.Ratios[0], j.Job.BlockSize > 4<<10 && j.Job.ReadPercent == 0
	switch {
	case writeBack && largeWrite:
		return nil
	case writeBack:
		return []string{atLeast(j, "tgtd's IOPS", ratio.IOPS, goalBack)}
	case largeWrite:
		return []string{atLeast(j, "tgtd's IOPS", ratio.IOPS, goalSyncBound), atMost(j, "tgtd's CPU per I/O", ratio.CPU, goalLargeCPU)}
	case j.Job.Depth > 1:
		return []string{atLeast(j, "tgtd's IOPS", ratio.IOPS, goalThrough), atMost(j, "tgtd's CPU per I/O", ratio.CPU, goalCPU)}
	case j.Job.BlockSize == 4<<10 && j.Job.ReadPercent == 0:
		return []string{atLeast(j, "tgtd's IOPS", ratio.IOPS, goalSyncBound)}
	}
	return []string{atLeast(j, "tgtd's IOPS", ratio.IOPS, goalThrough)}
}

func besideWriteThrough(j load.JobResult) []string {
	if j.Job.ReadPercent == 100 {
		return nil
	}
	return []string{atLeast(j, "write-through's IOPS", j.Ratios[0].IOPS, goalCachedIOPS),
		atMost(j, "write-through's 99th percentile", j.Disks[0].Write.P99/j.Disks[1].Write.P99, goalCachedP99)}
}

func besideOneNode(j load.JobResult) []string {
	ours, other, goal := j.Disks[0].Write, j.Disks[1].Write, goalWriteCPU
	if j.Job.ReadPercent == 100 {
		ours, other, goal = j.Disks[0].Read, j.Disks[1].Read, goalReadCPU
	} else if j.Job.ReadPercent != 0 {
		return nil
	}
	if j.Job.Depth == 1 {
		return []string{atMost(j, "one node's median latency", ours.P50/other.P50, goalLatency)}
	}
	return []string{atMost(j, "one node's CPU per I/O", j.Ratios[0].CPU, goal)}
}

func besideCeph(j load.JobResult) []string {
	goal, ok := map[int]float64{0: goalCephWrite, 100: goalCephRead}[j.Job.ReadPercent]
	if !ok || j.Job.BlockSize != 4<<10 || j.Job.Depth != 32 {
		return nil
	}
	return []string{atLeast(j, "Ceph's IOPS", j.Ratios[0].IOPS, goal)}
}

func besideHealthy(j load.JobResult, nodes int) string {
	ideal := float64(nodes-1) / float64(nodes)
	share := j.Ratios[0].IOPS
	line := fmt.Sprintf("%s: %.0f %% of the healthy cluster's", j.Job.Name, 100*share)
	if j.Job.ReadPercent != 100 {
		return line + " (each write has one copy less to make)"
	}
	return fmt.Sprintf("%s, %.0f %% of the ideal %.0f %% (wanted %.0f %%): %s",
		line, 100*share/ideal, 100*ideal, 100*goalDegraded, word(share >= goalDegraded*ideal))
}

func atLeast(j load.JobResult, what string, ratio, goal float64) string {
	return fmt.Sprintf("%s: %.2f times %s (wanted %g at least): %s", j.Job.Name, ratio, what, goal, word(ratio >= goal))
}

// atMost returns the verdict for a ratio that must not exceed goal. It treats a ratio of 0 as a miss, because
// 0 means that nothing was measured.
func atMost(j load.JobResult, what string, ratio, goal float64) string {
	return fmt.Sprintf("%s: %.2f times %s (wanted %g at most): %s", j.Job.Name, ratio, what, goal, word(ratio > 0 && ratio <= goal))
}

func word(met bool) string {
	if met {
		return "met"
	}
	return "MISSED"
}
