// Package explore searches the protocol of one link, a replication group, exhaustively. It
// runs the real machines of package link, one for each member, over a small model of the
// world, through every order in which things can happen. It compares every answer that a
// client gets with a register. Only tests use it.
//
//	world    raft's log as an oracle; who is up, leased, connected      world.go
//	brick    journal, durable and not; home, marks, missing, index      brick.go
//	run      a machine's effects on the world                           run.go, net.go
//	moves    all that may happen next                                   moves.go, describe.go
//	members  servers that join and leave the link                       members.go
//	monitor  the registers that explain the answers so far              monitor.go
//	start    where a search begins                                      start.go
//	search   breadth first, so that a trace to a violation is a shortest search.go
//
// A case (Case) bounds what clients and adversary may do: writes, reads, crashes, cuts of
// connections and from raft, rot of a journal's last record, fences, aborted joins, blocks
// fetched, members added, dropped, and lost before they had all data. Within these bounds a
// complete search proves that no register is contradicted, that no block is missing at all
// members at once, and that every member is open and in sync when nothing more can happen
// and all faults are healed.
//
// The model is simpler than the world: a read takes no time; nodes apply one command of
// raft at a time but at any time; a lease is a flag that the leader can wait
// for; both ends of a connection learn of its loss at once, but what a crashed
// node sent may still arrive; marks, missing blocks and voided records become
// durable in order among themselves, journal records too, and between them in
// any order. A write is invoked when it is admitted, which allows the fewest
// answers. States are told apart by 64 bits of hash.
//
// Searched completely, with no violation (TestSmall; states, moves, depth):
//
//	crash                   1 write, 2 reads, 1 crash                   33,072     79,980   35
//	cut                     2 writes, 2 reads, 2 cuts                    7,485     26,034   22
//	buckets                 2 buckets, 1 crash                           6,642     21,704   27
//	lapse                   1 write, 2 reads, 1 cut from raft           16,014     37,571   33
//	barrier                 preemption of a write's nexus, 1 crash      72,570    217,498   31
//	rot                     1 crash that loses the last record          77,158    216,545   37
//	fence                   exclusion of a live member, 1 cut           36,615     99,829   35
//	rejoin                  R9, 2 blocks in a bucket, 1 crash          149,376    379,162   43
//	rejoin-cut              R9, 1 cut, 1 join given up                  30,988     97,604   37
//	rejoin-fill             R9, 1 block fetched, 1 fence                68,316    213,719   44
//	rejoin-buckets          R9, 2 buckets, 1 cut                         8,698     24,036   38
//	rejoin-rot              R9, 1 crash that loses the last record     181,976    601,818   44
//	joined                  a member with missing blocks, 1 crash       10,920     28,831   27
//	source-down             its source out of sync, 1 crash                820      1,519   24
//	head-with-tail          a head comes back with a tail, 1 crash       3,620      8,751   32
//	marked                  a member misses what it had marked itself   1,463      3,286   30
//	join-interrupted        what a joiner got is lost, 1 crash             6,836     18,166   35
//	three                   r = 3, 2 reads                                 111        328   14
//	three-crash             r = 3, 1 crash                              33,874    117,130   30
//	three-rejoin            r = 3, R9                                   58,872    230,977   43
//	three-two-out           r = 3, two are out and come back           215,566    645,022   55
//	three-source-down       r = 3, let in by one that misses it all    133,364    476,161   38
//	three-remembered        r = 3, the same with a tail                199,018    692,235   39
//	three-trust             three-source-down, its marks are trusted   257,844    913,389   38
//	three-trust-tail        three-remembered, its marks are trusted    318,795  1,087,059   39
//
// And with members that come and go:
//
//	move                    r = 1, to another server                     7,208     21,343   32
//	move-crash              the same, 1 crash                           15,024     35,819   42
//	move-cut                2 writes, 1 cut                              8,092     27,366   28
//	move-back               2 writes, and to the first server again     15,698     46,040   48
//	move-dirty              the same, which has kept its old data       18,280     52,161   48
//	added                   r = 2, a third is let in, 2 writes           9,888     31,722   30
//	added-crash             the same, 1 crash                          145,874    583,994   33
//	added-lost              the third is lost permanently                     854      2,784   18
//	dropped                 r = 2, the first of three goes, 2 writes     3,996     14,393   25
//	dropped-crash           the same, 1 crash                          201,406    848,680   34
//	replaced                dropped while it was down, its slot taken     2,569      8,572   23
//	dropped-no-lease        dropped and replaced without a word          7,671     29,405   25
//	dropped-no-lease-crash  the same, 1 crash                           14,440     46,896   25
//	dropped-leased          the same, out of sync, with its lease       10,240     40,539   25
//	record-lost             three were two, and one lost a record          384        931   21
//	source-down-added       a third comes to one that misses a write    30,473     91,571   36
//	three-added             r = 3, a fourth is let in                    2,146      7,983   19
//	three-dropped           r = 3, the first of four goes                  806      2,822   20
//
// TestWalks goes through larger cases at random, each time to the end.
// TestMutationsAreFound breaks one rule at a time, M1 to M17 of docs/internals/protocol.md and those
// of R6, R7, R9 and of members that come and go, and sees that the search notices
// each. `make soak` (PETAL_SOAK) runs TestLarge.
package explore
