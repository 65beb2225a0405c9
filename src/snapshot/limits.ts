/** Limits of taking, keeping and restoring snapshots. */
import type { LimitTable } from '#lib/limit.ts'

export const snapshotLimits = {
  chunkBytesMax: {
    value: 8 << 20,
    unit: 'bytes',
    what: 'one chunk of a snapshot, without its last row and its index',
    over: 'the next chunk begins',
  },
  snapshotLayersMax: {
    value: 3,
    unit: 'levels',
    what: 'layers above the base of a snapshot',
    over: 'the two newest are merged',
  },
  snapshotRowsAtOnce: {
    value: 4_096,
    unit: 'rows',
    what: "rows that a snapshot reads in one transaction of the replica's store",
    over: 'the next transaction goes on there',
  },
  snapshotHistoryBytesMax: {
    value: 4 * 2 ** 30,
    unit: 'bytes',
    what: 'history that a replica keeps beyond its horizon while a snapshot is taken',
    over: 'it is pruned, and the snapshot begins again',
  },
  snapshotAttemptsMax: {
    value: 5,
    unit: 'attempts',
    what: 'beginnings of one snapshot, whose block may leave the chain before it is final',
    over: 'the snapshot fails',
  },
  snapshotLockTimeMaxMs: {
    value: 120_000,
    unit: 'ms',
    what: 'a lock of a repository or a hold on a replica that is not renewed',
    over: 'it is ignored',
  },
  chunksAtOnce: {
    value: 4,
    unit: 'chunks',
    what: 'chunks that one process fetches at a time',
    over: 'they wait, and those that reads have missed go first',
  },
  peerPieceBytesMax: {
    value: 1 << 20,
    unit: 'bytes',
    what: 'part of a chunk in one answer to a peer',
    over: 'the next request goes on there',
  },
  peerTakersMax: {
    value: 4,
    unit: 'readers',
    what: 'replicas that fetch chunks from one replica',
    over: 'they ask another one, or wait',
  },
  peerSlotPausesMax: {
    value: 40,
    unit: 'attempts',
    what: 'requests of a serving replica for one chunk, in about a minute, while no peer has a slot',
    over: 'it reports `copy/stalled`, and tries again',
  },
  peerIdleTimeMaxMs: {
    value: 5_000,
    unit: 'ms',
    what: 'an unused connection to a peer with snapshots',
    over: 'it is closed, so that other replicas get its place',
  },
  peerObjectBytesMax: {
    value: 256 << 20,
    unit: 'bytes',
    what: 'one chunk or manifest from a peer',
    over: 'it is refused',
  },
  foldStepMaxMs: {
    value: 2,
    unit: 'ms',
    what: 'one transaction that removes folded rows from the top',
    over: 'the next one follows after a pause',
  },
  restoreStepMaxMs: {
    value: 20,
    unit: 'ms',
    what: 'one transaction that stores blocks of a snapshot in a replica that serves',
    over: 'new blocks go first',
  },
} as const satisfies LimitTable
