/** Limits of WebSocket connections. */
import type { LimitTable } from '#base/lib/limit.ts'

export const webSocketLimits = {
  webSocketIdleTimeoutMs: {
    value: 30_000,
    unit: 'ms',
    what: 'time that a WebSocket neither sends nor accepts any data, as in geth',
    over: 'it is pinged, and closed after the same time again',
  },
  backlogBytesMax: {
    value: 1024 * 1024, // reading ahead lets the server see pings and a disconnect behind a burst
    unit: 'bytes',
    what: 'messages of one WebSocket that wait to be handled, while its caller keeps up with the responses',
    over: 'the server pauses reading from it',
  },
  receivedMessagesBytesMax: {
    value: 128 * 1024 * 1024,
    unit: 'bytes',
    what: 'WebSocket messages that are incomplete or wait to be handled: the memory budget, but at most this while memory is low. Fragments have no other limit',
    over: 'the connection that holds the most is closed with code 1008. Before that, reading pauses for the largest backlogs',
  },
  deadlockTimeMaxMs: {
    value: 10_000, // geth's timeout for a write
    unit: 'ms',
    what: 'time for which a WebSocket reads nothing, while that limit keeps the server from reading it',
    over: 'it is closed with code 1008',
  },
  unsentMessagesBytesMax: {
    value: 256 * 1024 * 1024,
    unit: 'bytes',
    what: 'messages that wait for slow WebSockets: the memory budget, but at most this while memory is low. Shared bytes count once',
    over: 'the connection with the most is closed with code 1008, or cut if megabytes of a message are missing',
  },
} as const satisfies LimitTable
