/**
 * Limits and tuning parameters of the HTTP server. A limit is geth's own, or acts only when memory or file
 * descriptors are scarce. http2/connection.ts lifts those of node:http2.
 */
import type { LimitTable } from '#base/lib/limit.ts'

export const httpLimits = {
  connectionsMax: {
    value: 20_000,
    unit: 'connections',
    what: 'open HTTP connections, or one for each 256 KiB of memory if that is more; at most 90 % of the open file limit',
    over: 'the caller with the most connections loses one that has long been idle',
  },
  newConnectionsMax: {
    value: 10_000,
    unit: 'connections',
    what: 'connections that have not sent a request yet, or half of the limit on all if that is more',
    over: 'the caller with the most of them loses one',
  },
  silentConnectionsMax: {
    value: 64,
    unit: 'connections',
    what: 'connections of a caller that has sent no request on any of them for five seconds',
    over: 'its new connections are rate-limited while half of a limit on connections is used',
  },
  streamsMax: {
    value: 250,
    unit: 'requests',
    what: 'concurrent requests on one HTTP/2 connection, as in geth; any number may be cancelled',
    over: 'the caller waits, or opens another connection',
  },
  headBytesMax: {
    value: 1024 * 1024,
    unit: 'bytes',
    what: 'size of the request line and headers, as in geth',
    over: 'rejected with 431',
  },
  scarceHeadBytesMax: {
    value: 65_536,
    unit: 'bytes',
    what: 'the same while the process is low on memory',
    over: 'rejected with 503',
  },
  http2HeadBytesMax: {
    value: 65_536, // nghttp2 decodes no longer header, and Node has no option for that
    unit: 'bytes',
    what: 'the same in HTTP/2',
    over: 'the stream is reset, or its connection ends; use HTTP/1.1',
  },
  headersMax: {
    value: 500, // as in geth, from Go 1.27 on
    unit: 'headers',
    what: 'headers in a request, as in geth',
    over: 'rejected with 431',
  },
  headTimeMaxMs: {
    value: 30_000,
    unit: 'ms',
    what: 'time to receive the request line and headers, as in geth',
    over: 'rejected with 408, and the connection is closed',
  },
  requestTimeMaxMs: {
    value: 30_000,
    unit: 'ms',
    what: 'time to receive a request body, as in geth',
    over: 'rejected with 408, and the connection is closed',
  },
  idleTimeMaxMs: {
    value: 120_000,
    unit: 'ms',
    what: 'time that a connection neither sends nor reads, as in geth',
    over: 'the connection is closed',
  },
  heldBytesMax: {
    value: 256 * 1024 * 1024,
    unit: 'bytes',
    what: 'requests that no handler has received: the memory budget of a gateway or replica, but at most this while memory is low',
    over: 'the one that holds the most gets a 503',
  },
  unreadBytesMax: {
    value: 256 * 1024 * 1024,
    unit: 'bytes',
    what: 'responses that callers have not read, likewise',
    over: 'the connection or HTTP/2 stream with the largest backlog is closed',
  },
  stalledBytesMax: {
    value: 64 * 1024 * 1024,
    unit: 'bytes',
    what: 'responses of which callers have read nothing for five seconds, while the process is low on memory',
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
  /** Bytes of chunk sizes, extensions and trailers that are parsed before other connections get a turn. */
  chunkFramingBytesPerTurn: 4_096,
  /**
   * Bytes of chunk extensions and trailers without data in between; more are rejected with 413. geth allows
   * 4 KiB for each. The check is coarse, so up to 2 KiB more may pass.
   */
  chunkTextBytesMax: 8_192,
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
  return { ...TUNING, ...Object.fromEntries(values) } as HttpLimits
}
