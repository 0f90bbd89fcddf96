// Package explore is a model checker for the replication protocol of one link. It runs the real state machines of
// package link, one for each member, in a small model of a cluster, through every possible order of events. It
// checks that the answers to clients are those of a linearizable register. Only tests use it.
//
//	world    the raft log, and which nodes are up, leased and connected  world.go
//	brick    journal, destaged blocks, marks, missing blocks, index      brick.go
//	run      performs a machine's effects on the world                   run.go, net.go
//	moves    the events that may happen next                             moves.go, describe.go
//	members  nodes that join and leave the link                          members.go
//	early    marks and copies before a member's sync points              early.go
//	monitor  the register states that explain the answers so far         monitor.go
//	start    the initial states                                          start.go
//	search   breadth first, so a violation gets its shortest trace       search.go
//
// A Case limits the writes, reads and faults: crashes, broken connections, partitions from raft, corruption of a
// journal's last record, fences, aborted joins, block fetches, and members that are added, dropped or lost before
// they are complete. Within these limits, a complete search proves that all answers are linearizable, that no block
// is ever missing on all members, and that every member ends up open and in sync once all faults have healed.
//
// The model makes these simplifications:
//
//   - A read takes no time. A write is considered to start only when it is admitted. Both choices make the
//     check as strict as possible.
//   - Nodes apply one raft command at a time, but at any moment.
//   - A lease is a flag that the leader can wait for.
//   - Both ends of a connection notice its loss together, but messages from a crashed node may still arrive.
//   - Journal records, discards, and updates of marks and missing blocks are three queues. Each becomes durable in
//     order, but there is no order between them.
//   - States are identified by a 64-bit hash.
//
// TestSmall searches these cases completely and finds no violation. The three numbers are the states, the
// moves and the depth of the search. r is the number of copies.
//
//	crash                   1 write, 2 reads, 1 crash                  33,072     79,980   35
//	cut                     2 writes, 2 reads, 2 disconnects            7,485     26,034   22
//	buckets                 2 buckets, 1 crash                          6,642     21,704   27
//	lapse                   1 write, 2 reads, 1 partition from raft    16,014     37,571   33
//	barrier                 preemption of a write's nexus, 1 crash     72,570    217,498   31
//	rot                     1 crash that loses the last record         77,158    216,545   37
//	fence                   exclusion of a live member, 1 disconnect   36,615     99,829   35
//	rejoin                  R9, 2 blocks in a bucket, 1 crash         149,376    379,162   43
//	rejoin-cut              R9, 1 disconnect, 1 aborted join           30,988     97,604   37
//	rejoin-fill             R9, 1 block fetched, 1 fence               68,316    213,719   44
//	rejoin-buckets          R9, 2 buckets, 1 disconnect                 8,698     24,036   38
//	rejoin-rot              R9, 1 crash that loses the last record    181,976    601,818   44
//	rejoin-early            R9, early marks, 1 disconnect              19,412     50,527   39
//	source-down-early       the same, the head misses blocks, 1 crash   1,746      3,208   27
//	tail-early              the same, a tail, 1 crash                  15,130     32,770   35
//	joined                  a member with missing blocks, 1 crash      10,920     28,831   27
//	source-down             the source is out of sync, 1 crash            820      1,519   24
//	head-with-tail          a head comes back with a tail, 1 crash      3,620      8,751   32
//	marked                  a member lacks a block it once marked       1,463      3,286   30
//	join-interrupted        a joiner loses its records, 1 crash         6,836     18,166   35
//	three                   r = 3, 2 reads                                111        328   14
//	three-crash             r = 3, 1 crash                             33,874    117,130   30
//	three-rejoin            r = 3, R9                                  58,872    230,977   43
//	three-two-out           r = 3, two are out and come back          215,566    645,022   55
//	three-source-down       r = 3, the head misses every block        133,364    476,161   38
//	three-remembered        r = 3, the same with a tail               199,018    692,235   39
//	three-trust             three-source-down, its marks are trusted  257,844    913,389   38
//	three-trust-tail        three-remembered, its marks are trusted   318,795  1,087,059   39
//
// These cases also change the link's membership:
//
//	move                    r = 1, to another node                      7,208     21,343   32
//	move-crash              the same, 1 crash                          15,024     35,819   42
//	move-cut                2 writes, 1 disconnect                      8,092     27,366   28
//	move-back               2 writes, and back to the first node       15,698     46,040   48
//	move-dirty              the same, with its old data still there    18,280     52,161   48
//	move-early              r = 1, it copies while it is blank         33,466     88,841   37
//	move-early-cut          the same, 1 disconnect                    161,592    470,629   42
//	added                   r = 2, a third joins, 2 writes              9,888     31,722   30
//	added-crash             the same, 1 crash                         145,386    582,646   33
//	added-lost              the third is lost permanently                 854      2,784   18
//	dropped                 r = 2, one of three leaves, 2 writes        3,996     14,393   25
//	dropped-crash           the same, 1 crash                         201,406    848,680   34
//	replaced                dropped while down, its slot taken          2,569      8,572   23
//	dropped-no-lease        dropped and replaced without notice         7,671     29,405   25
//	dropped-no-lease-crash  the same, 1 crash                          14,440     46,896   25
//	dropped-leased          the same, out of sync, with its lease      10,240     40,539   25
//	record-lost             shrinks to two, one loses a record            384        931   21
//	source-down-added       a third joins; the head misses a write     30,473     91,571   36
//	three-added             r = 3, a fourth joins                       2,146      7,983   19
//	three-dropped           r = 3, the first of four leaves               806      2,822   20
//
// TestWalks makes random walks through larger cases, each to a final state. TestMutationsAreFound breaks one rule at
// a time (M1 to M17 of docs/internals/protocol.md, and parts of R6, R7, R9 and membership changes) and checks that the
// search detects it. `make soak` runs TestLarge.
package explore
