/** Limits of the overlay, in every process that is a member. */
import type { LimitTable } from '#lib/limit.ts'
import { MEMBERS_MAX } from '#gossip/codec/facts.ts'

/** A member counts silence in ticks, not by its clock. So its own pause makes no peer look dead. */
export const TICK_MS = 200

export const overlayLimits = {
  membersMax: {
    value: MEMBERS_MAX,
    unit: 'records',
    what: 'members that one member knows',
    over: 'a new one replaces a member that has left or fails, or is refused with member/full',
  },
  memberFactsBytesMax: {
    value: 4 << 20,
    unit: 'bytes',
    what: 'the facts of all members',
    over: 'further facts are refused with member/full',
  },
  overlayFrameBytesMax: {
    value: 6 << 20,
    unit: 'bytes',
    what: 'one frame of the overlay',
    over: 'the connection ends',
  },
  overlayDeltaBytesMax: {
    value: 512 << 10,
    unit: 'bytes',
    what: 'the facts that a neighbour lacks',
    over: 'the neighbour takes a full copy from one peer',
  },
  overlayQueuedBytesMax: {
    value: 32 << 20,
    unit: 'bytes',
    what: 'frames that wait for all peers together, counted five times a second; a quarter of it for one peer',
    over: 'the connection with the longest queue ends',
  },
  overlayConnectionsMax: {
    value: MEMBERS_MAX,
    unit: 'connections',
    what: 'connections of the overlay, the short ones included',
    over: 'a new one is closed',
  },
  overlaySilenceMaxMs: {
    value: 4 * TICK_MS,
    unit: 'ms',
    what: 'silence of a neighbour',
    over: 'its link is replaced, and it is probed',
  },
  overlayAskTimeMaxMs: {
    value: 2_000,
    unit: 'ms',
    what: 'a scan or a probe of a member; five times as much for a sync',
    over: 'the next member is asked; two failed probes give a vote',
  },
  memberSilenceMaxMs: {
    value: 30_000,
    unit: 'ms',
    what: 'time without news of a member',
    over: 'it counts as failing',
  },
  overlayQueriesMax: {
    value: 8,
    unit: 'requests',
    what: 'queries that one member asks at once, and those that it answers',
    over: 'refused with member/busy, or answered when the asker repeats it',
  },
  stateTakersMax: {
    value: 4,
    unit: 'readers',
    what: 'replicas that found one replica in the overlay and copy its state',
    over: 'they ask another one, or wait',
  },
  snapshotGiversMax: {
    value: 8,
    unit: 'connections',
    what: 'members of the overlay that one replica asks for snapshots',
    over: 'the others are not asked',
  },
  genesisCharactersMax: {
    value: 64 << 20,
    unit: 'characters',
    what: 'a genesis file that a member fetches',
    over: 'refused with member/genesis',
  },
} as const satisfies LimitTable
