/** Limits of a store on LMDB. */
import type { LimitTable } from '#lib/limit.ts'

export const storeLimits = {
  diskReserveBytes: {
    value: 8 << 20, // more than one block writes; a larger transaction checks the free space while it grows
    unit: 'bytes',
    what: 'free disk space reserved for a store that is not durable',
    over: 'writing stops (`store/disk-low`) until there is room; stored data is still served',
  },
  mapStepBytes: {
    value: 2 ** 40, // address space, not disk: the file is sparse
    unit: 'bytes',
    what: 'step in which a store is mapped at its start; at least half a step is left for growth',
    over: 'writing stops (`store/disk-low`) until the process is restarted; stored data is still served',
  },
  closeTimeMaxMs: {
    value: 22_000, // a replica has 28 s to stop, and systemd's unit gives it 30
    unit: 'ms',
    what: 'time to sync a store that is not durable when it is closed',
    over: 'the store is left as after a kill: it is filled again if the machine restarts first',
  },
  readersMax: {
    value: 512, // one for each live read transaction of every thread and process
    unit: 'readers',
    what: 'concurrent read transactions of a store',
    over: 'the request fails with -32603',
  },
} as const satisfies LimitTable
