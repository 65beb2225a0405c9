/** Limits of every door between processes, before a caller has proved that it belongs to the cluster. */
import type { LimitTable } from '#lib/limit.ts'

export const doorLimits = {
  greetingBytesMax: {
    value: 4_096,
    unit: 'bytes',
    what: 'one message of a handshake',
    over: 'the connection ends',
  },
  greetingTimeMaxMs: {
    value: 5_000,
    unit: 'ms',
    what: 'a whole handshake',
    over: 'the connection ends',
  },
  strangersMax: {
    value: 256,
    unit: 'connections',
    what: 'callers at one door whose handshake is not done',
    over: 'the oldest of them is cut off',
  },
  refusalsLoggedMax: {
    value: 100,
    unit: 'connections',
    what: 'callers that one door refuses within a minute, each with a line in the log',
    over: 'counted in the first line of a later minute',
  },
  operatorNoncesMax: {
    value: 4_096,
    unit: 'values',
    what: 'nonces given to operators whose proof has not come yet',
    over: 'the oldest one is forgotten, and its operator is asked again',
  },
  exchangesMax: {
    value: 32,
    unit: 'connections',
    what: 'members that take state from one member',
    over: 'the connection ends, and the member tries again',
  },
  exchangeRequestBytesMax: {
    value: 16 << 20, // it may hold a block
    unit: 'bytes',
    what: 'one request of a member for state',
    over: 'the connection ends',
  },
  exchangeTimeMaxMs: {
    value: 30_000,
    unit: 'ms',
    what: 'one request of a member for state',
    over: 'the connection ends, and the next member is asked',
  },
  feedHostSilentTimeMaxMs: {
    value: 30_000,
    unit: 'ms',
    what: 'time without any message of a feed host while a request other than a trim waits',
    over: 'the feed is lost (`feed/lost`) and opened again',
  },
} as const satisfies LimitTable
