/**
 * Limits of an LMDB store. A *non-durable* store does not sync each commit. It regularly takes a *checkpoint*
 * instead: it syncs one commit, to which it rolls back after a power cut. The *floor* is the disk space that
 * a writer must leave free.
 */
import type { LimitTable } from '#base/lib/limit.ts'

export const storeLimits = {
  diskReserveBytes: {
    value: 8 << 20, // more than one block writes; a larger transaction checks free space as it grows
    unit: 'bytes',
    what: 'free disk space reserved for a non-durable store',
    over: 'writes stop (`store/disk-low`) until space is freed; stored data is still served',
  },
  pruningReserveBytes: {
    value: 128 << 20, // several steps of compaction, after which LMDB reuses the pages that they have freed
    unit: 'bytes',
    what: 'growth of a store through pruning and compaction while its disk is below the floor',
    over: 'they pause too, until space is freed',
  },
  mapBytesMax: {
    // ext4 and our build of LMDB both limit a file to less than 16 TiB. Also, a replica maps up to three
    // stores into an address space of 128 TiB.
    value: 15 * 2 ** 40,
    unit: 'bytes',
    what: "size of a store's memory map without `--map-size`, which is otherwise twice that of its disk",
    over: 'writes stop (`store/disk-low`) until a restart adds to the map; stored data is still served',
  },
  checkpointIntervalMs: {
    value: 10_000,
    unit: 'ms',
    what: 'time from a commit until a checkpoint of the store starts',
    over: 'the store is synced in the background; after a power cut, it applies the later blocks again',
  },
  checkpointBytes: {
    value: 64 << 20, // two or three mainnet blocks with a trie
    unit: 'bytes',
    what: 'pages written to a store since its last checkpoint',
    over: 'the next checkpoint starts early, so that the pages which they replace can be reused',
  },
  unsyncedBytesMax: {
    value: 1 << 30,
    unit: 'bytes',
    what: 'pages written to a store while its checkpoint waits for the disk',
    over: 'the next commit waits too; stored data is still served',
  },
  closeTimeoutMs: {
    value: 22_000, // a replica has 28 s to stop, and the systemd unit allows 30
    unit: 'ms',
    what: 'time to sync a non-durable store on shutdown',
    over: 'the store is left as after a crash, and resumes from its last checkpoint if the machine reboots first',
  },
} as const satisfies LimitTable
