/** Limits of WebSockets with users, and with an execution client. */
import type { LimitTable } from '#lib/limit.ts'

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
  clientSilenceMaxMs: {
    value: 60_000,
    unit: 'ms',
    what: 'time in which an execution client sends nothing on its WebSocket, not even a pong',
    over: 'the connection is cut and dialled again',
  },
} as const satisfies LimitTable
