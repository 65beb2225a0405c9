/** Fixed limits of a member of the control store. */
import type { LimitTable } from '#lib/limit.ts'

export const memberLimits = {
  controlDriftPercent: {
    value: 5,
    unit: 'percent',
    what: 'difference between the rates of two clocks',
    over: 'leases, lease reads and the age of stale reads may be wrong',
  },
  controlWaitingWritesMax: {
    value: 1_024,
    unit: 'requests',
    what: "writes that wait for the log, or for the leader's answer",
    over: 'refused (`control/busy`, 503)',
  },
  controlUncommittedBytesMax: {
    value: 1024 * 1024,
    unit: 'bytes',
    what: 'the same in bytes; also entries that are not committed, and those on their way to one member',
    over: 'as above',
  },
  controlWaitingReadsMax: {
    value: 4_096,
    unit: 'requests',
    what: 'reads that wait for the leader, and waiting watches',
    over: 'refused (`control/busy`, 503)',
  },
  controlWaitingListsMax: {
    value: 256,
    unit: 'requests',
    what: 'lists that wait for their turn',
    over: 'refused (`control/busy`, 503)',
  },
  controlWaitingEffectsMax: {
    value: 256,
    unit: 'records',
    what: 'writes and answers that wait for the journal',
    over: 'the member takes no entries',
  },
  controlUnreadBytesMax: {
    value: 8 * 1024 * 1024,
    unit: 'bytes',
    what: 'long answers that all clients together have not taken',
    over: 'the connection with the most ends',
  },
  controlKnownMembersMax: {
    value: 1_024,
    unit: 'values',
    what: 'members that a member has ever dialled',
    over: 'a further one gets no messages',
  },
  controlEntryBytesMax: {
    value: 256 * 1024,
    unit: 'bytes',
    what: 'requests in one entry, and entries in one message',
    over: 'a further one',
  },
  controlAppendsMax: {
    value: 64,
    unit: 'requests',
    what: 'appends on their way to one member',
    over: 'the leader waits for an answer',
  },
  controlBacklogPercent: {
    value: 300,
    unit: 'percent',
    what: 'log since the last snapshot, as a share of --control-snapshot-threshold',
    over: 'the member takes no entries until the snapshot is written',
  },
  controlSessionsMax: {
    value: 1_024,
    unit: 'values',
    what: 'sessions of clients',
    over: 'the one that was unused for longest ends, and its client opens another',
  },
  controlLeasesMax: { value: 4_096, unit: 'values', what: 'leases', over: 'refused (`control/full`)' },
  controlHistoryBytesMax: {
    value: 1024 * 1024,
    unit: 'bytes',
    what: 'changes that are kept for watches',
    over: 'a watch that is further behind ends (`control/too-old`)',
  },
  controlSnapshotFilesMax: {
    value: 64,
    unit: 'values',
    what: 'files of one snapshot',
    over: 'the next snapshot is a full one',
  },
  controlLentMs: {
    value: 10_000,
    unit: 'ms',
    what: 'time for which an old snapshot is kept after a member has asked for it',
    over: 'its files may be removed',
  },
  controlStallMaxMs: {
    value: 30_000,
    unit: 'ms',
    what: 'one write of the journal',
    over: 'the member ends (`disk/failed`)',
  },
  controlElectionMaxPercent: {
    value: 3_200,
    unit: 'percent',
    what: 'the election timeout after failed elections, as a share of the usual one',
    over: 'it grows no further',
  },
  controlShortPercent: {
    value: 5,
    unit: 'percent',
    what: 'share of the waiting bytes that is allowed while memory is short',
    over: 'refused (`control/busy`, 503)',
  },
  controlCallersMax: {
    value: 1_024,
    unit: 'connections',
    what: 'clients connected to one member; as many again over HTTP',
    over: 'a further one is refused; over HTTP the quietest one is closed',
  },
  controlHttpBytesMax: {
    value: 2 * 1024 * 1024,
    unit: 'bytes',
    what: 'open HTTP requests and their answers, each counted with 2 KiB more',
    over: 'refused (`control/busy`, 503)',
  },
} as const satisfies LimitTable
