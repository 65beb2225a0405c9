/** Limits of subscriptions and their notifications. */
import type { LimitTable } from '#lib/limit.ts'

export const subscriptionLimits = {
  traceChainsMax: {
    value: 1,
    unit: 'subscriptions',
    what: 'concurrent traceChain subscriptions per WebSocket',
    over: 'a further one is rejected with -32005',
  },
  notificationLagMaxMs: {
    value: 120_000,
    unit: 'ms',
    what: 'time that a WebSocket may be behind its newest notification',
    over: 'it is closed with code 1013',
  },
  queuedNotificationsBytesMax: {
    value: 256 * 1024 * 1024,
    unit: 'bytes',
    what: 'block events that wait for slow WebSockets, and likewise pending transactions; shared bytes count once',
    over: 'the WebSocket that is furthest behind is closed with code 1013',
  },
  resumingMax: {
    value: 20,
    unit: 'subscriptions',
    what: 'subscriptions that replay missed notifications at the same time; one caller may use 80 %',
    over: 'a further one waits',
  },
  replayBlocksMax: {
    value: 1_024,
    unit: 'blocks',
    what: "blocks between a subscription's cursor and the served head",
    over: 'rejected with -32000; fetch the logs by range instead',
  },
} as const satisfies LimitTable

/** Time to read a block for subscribers; the WebSockets waiting for it are then closed with code 1013. */
export const BLOCK_READ_TIMEOUT_MS = 30_000
