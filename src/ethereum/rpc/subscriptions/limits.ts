/** Limits of subscriptions and their notifications. */
import { blocksLasting } from '#ethereum/chain/block/window.ts'
import type { LimitTable } from '#base/lib/limit.ts'

/** The blocks that a subscriber may miss, or that a head may skip. A replay holds one block at a time. */
const MISSED_BLOCKS_MAX = blocksLasting(20 * 60_000)

export const subscriptionLimits = {
  replayTimeMaxMs: {
    value: 120_000,
    unit: 'ms',
    what: 'time that the replay from a cursor may take, if its caller reads slowly',
    over: 'the WebSocket is closed with code 1013, and can resume from its newest cursor',
  },
  queuedNotificationsBytesMax: {
    value: 256 * 1024 * 1024,
    unit: 'bytes',
    what: 'block events that wait for slow WebSockets, and likewise pending transactions and state changes: the memory budget, but at most this while memory is low. Shared bytes count once',
    over: 'the WebSocket that is furthest behind is closed with code 1013',
  },
  blockReadTimeoutMs: {
    value: 30_000,
    unit: 'ms',
    what: 'time for which no replica or node returns a block that a subscription needs',
    over: 'its WebSocket is closed with code 1013, because it would miss events',
  },
  headerReadsMax: {
    value: MISSED_BLOCKS_MAX,
    unit: 'blocks',
    what: 'blocks that the served head skips at once, unless replicas have reported them',
    over: 'WebSockets with subscriptions are closed with code 1013',
  },
  resumingMax: {
    value: 20,
    unit: 'subscriptions',
    what: 'subscriptions that replay missed notifications at the same time; one caller may use 80 %',
    over: 'a further one waits',
  },
  stateBacklogBytesMax: {
    value: 8 * 1024 * 1024,
    unit: 'bytes',
    what: 'events of state changes that wait for one WebSocket, for at most a minute',
    over: 'its subscriptions to them pause, and continue without a gap once it has read these',
  },
  replayBlocksMax: {
    value: MISSED_BLOCKS_MAX,
    unit: 'blocks',
    what: "blocks between a subscription's cursor and the served head, except for state changes",
    over: 'rejected with -32000; fetch the logs by range instead',
  },
} as const satisfies LimitTable

/**
 * A subscription that resumes after a cursor normally gets its id once its missed events have been replayed.
 * If the replay or the wait for it takes this long, the id is sent early.
 */
export const RESUME_RESPONSE_MS = 5_000

export const BLOCK_READ_TIMEOUT_MS = subscriptionLimits.blockReadTimeoutMs.value
