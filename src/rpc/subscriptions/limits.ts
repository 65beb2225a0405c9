/** Limits of subscriptions and their notifications. */
import type { LimitTable } from '#lib/limit.ts'

export const subscriptionLimits = {
  subscriptionsMax: {
    value: 4_096,
    unit: 'subscriptions',
    what: 'subscriptions per WebSocket',
    over: 'a further one is rejected with -32005',
  },
  traceChainsMax: {
    value: 1,
    unit: 'subscriptions',
    what: 'concurrent traceChain subscriptions per WebSocket',
    over: 'a further one is rejected with -32005',
  },
  unreadNotificationsBytesMax: {
    value: 4 * 1024 * 1024,
    unit: 'bytes',
    what: 'notifications that a WebSocket has not read',
    over: 'it is closed with code 1013',
  },
  queuedNotificationsMax: {
    value: 131_072, // all logs of a block for 200 subscriptions
    unit: 'records',
    what: 'notifications queued for one WebSocket',
    over: 'it is closed with code 1013',
  },
  webSocketResponseBytesMax: {
    value: 64 * 1024 * 1024,
    unit: 'bytes',
    what: 'size of one response over a WebSocket',
    over: 'rejected with -32003',
  },
  resumingMax: {
    value: 20,
    unit: 'subscriptions',
    what: 'subscriptions that replay missed notifications at the same time; one caller may use 80 %',
    over: 'a further one is rejected with -32005',
  },
  replayBytesMax: {
    value: 4 * 1024 * 1024,
    unit: 'bytes',
    what: 'missed notifications that a resumed subscription replays',
    over: 'rejected with -32000; fetch the logs by range instead',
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
