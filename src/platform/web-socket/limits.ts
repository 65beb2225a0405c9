/** Limits of WebSockets with users. */
import type { LimitTable } from '#kernel/limit.ts'

export const webSocketLimits = {
  quietTimeMaxMs: {
    value: 30_000, // geth's
    unit: 'ms',
    what: 'time in which nothing is heard of a WebSocket',
    over: 'it is asked with a ping, and is cut after the same time again',
  },
  unfinishedBytesMax: {
    value: 128 * 1024 * 1024,
    unit: 'bytes',
    what: 'messages that have not arrived whole, of all WebSockets together',
    over: 'the WebSocket that holds most is cut',
  },
  controlFramesMax: {
    value: 16,
    unit: 'requests',
    what: 'pings and pongs of one WebSocket in a second',
    over: 'it is not read for one to two seconds',
  },
} as const satisfies LimitTable
