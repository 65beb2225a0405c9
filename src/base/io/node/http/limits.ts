/** Limits and tuning parameters of the HTTP server. */
import { bufferBytesMax } from '#base/io/node/memory/memory.ts'
import type { LimitTable } from '#base/lib/limit.ts'

export const httpLimits = {
  connectionsMax: {
    value: 20_000,
    unit: 'connections',
    what: 'open HTTP connections, at most 90 % of the open file limit',
    over: 'the caller with the most connections loses one that has long been idle',
  },
  newConnectionsMax: {
    value: 10_000,
    unit: 'connections',
    what: 'connections that have not sent a request yet',
    over: 'the caller with the most of them loses one',
  },
  silentConnectionsMax: {
    value: 64,
    unit: 'connections',
    what: 'connections of a caller that has sent no request on any of them for five seconds',
    over: 'its new connections are rate-limited',
  },
  streamsMax: {
    value: 250, // as in geth
    unit: 'requests',
    what: 'concurrent requests on one HTTP/2 connection',
    over: 'the caller waits, or opens another connection',
  },
  headBytesMax: {
    value: 65_536,
    unit: 'bytes',
    what: 'size of the request line and headers',
    over: 'rejected with 431',
  },
  headersMax: {
    value: 500, // as in geth, from Go 1.27 on
    unit: 'headers',
    what: 'headers in a request',
    over: 'rejected with 431',
  },
  headTimeMaxMs: {
    value: 30_000, // as in geth
    unit: 'ms',
    what: 'time to receive the request line and headers',
    over: 'rejected with 408, and the connection is closed',
  },
  requestTimeMaxMs: {
    value: 30_000,
    unit: 'ms',
    what: 'time to receive a request body',
    over: 'rejected with 408, and the connection is closed',
  },
  idleTimeMaxMs: {
    value: 120_000, // as in geth
    unit: 'ms',
    what: 'time that a connection neither sends nor reads',
    over: 'the connection is closed',
  },
  heldBytesMax: {
    value: 256 * 1024 * 1024,
    unit: 'bytes',
    what: 'buffered request data of all connections that no handler has received yet',
    over: 'the connection that holds the most gets a 503 and is closed, after any response in progress',
  },
  unreadBytesMax: {
    value: 4 * 1024 * 1024 * 1024,
    unit: 'bytes',
    what: 'responses that callers have not read yet, across all connections; at most a quarter of the memory',
    over: 'the connection with the largest backlog is closed',
  },
  scarceUnreadBytesMax: {
    value: 256 * 1024 * 1024,
    unit: 'bytes',
    what: 'the same responses while the process is low on memory',
    over: 'the connection with the largest backlog is closed',
  },
  stalledBytesMax: {
    value: 64 * 1024 * 1024,
    unit: 'bytes',
    what: 'responses of which callers have read nothing for five seconds, across all connections',
    over: 'those of these connections with the largest backlogs are closed',
  },
} as const satisfies LimitTable

/** Internal parameters, which tests override together with the limits above. */
const TUNING = {
  /**
   * Time without a request after which a caller with many connections counts as silent, and
   * `silentOpeningsMax` applies to it. It is this long because a program may open thousands of connections
   * before it writes to the first. Only whole requests count, because a Slowloris attack sends single bytes.
   */
  silentTimeMinMs: 5_000,
  /** Once a caller has read nothing for this long, its unread responses count towards `stalledBytesMax`. */
  stalledTimeMinMs: 5_000,
  /** New connections per half second from a caller above `silentConnectionsMax`; more are closed. */
  silentOpeningsMax: 4,
  /**
   * Bytes of chunk sizes, extensions and trailers in one chunked body; more are rejected with 413. It is
   * enough for 16,384 chunks with 8 bytes each: a size of four digits, and two line ends.
   */
  chunkFramingBytesMax: 128 * 1024,
  /**
   * Bytes of chunk extensions and trailers without data in between; more are rejected with 413. The check is
   * coarse, so up to three times as many may pass.
   */
  chunkTextBytesMax: 1_024,
  /** Bytes of pipelined requests that are read ahead of a pending response; then reading pauses. */
  pipelinedBytesMax: 16_384,
  /** How long input is discarded after a rejection, so that the caller can receive the response. */
  lingerTimeMaxMs: 30_000,
  /**
   * Bytes of input discarded after rejections per 30 s, across all connections; beyond that, connections are
   * closed unread.
   */
  droppedBytesMax: 32 * 1024 * 1024,
}

export type HttpLimits = { readonly [Name in keyof typeof httpLimits | keyof typeof TUNING]: number }

/** Returns the default values of all limits and tuning parameters. */
export function limitValues(): HttpLimits {
  const values = Object.entries(httpLimits).map(([name, { value }]) => [name, value])
  const unreadBytesMax = Math.min(httpLimits.unreadBytesMax.value, bufferBytesMax())
  return { ...TUNING, ...Object.fromEntries(values), unreadBytesMax } as HttpLimits
}
