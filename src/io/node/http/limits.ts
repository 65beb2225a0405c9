/** Limits of the HTTP servers: one table, shown as data and read by the code that keeps them. */
import type { LimitTable } from '#lib/limit.ts'

export const httpLimits = {
  connectionsMax: {
    value: 20_000,
    unit: 'connections',
    what: "open connections of users, and at most nine tenths of the system's limit of open files",
    over: 'the client that holds most of them loses one that has been quiet for long',
  },
  newConnectionsMax: {
    value: 4_096,
    unit: 'connections',
    what: 'of these, the ones on which no request has been let in yet',
    over: 'the same',
  },
  silentConnectionsMax: {
    value: 64,
    unit: 'connections',
    what: 'connections of a client that has sent no request on any of them, though the oldest is open for a second',
    over: 'the next limit applies',
  },
  silentOpeningsMax: {
    value: 4,
    unit: 'connections',
    what: 'new connections of such a client in half a second',
    over: 'further ones are closed at once',
  },
  backlogMax: {
    value: 4_096,
    unit: 'connections',
    what: 'connections that wait to be accepted',
    over: 'the system makes the client try again',
  },
  headBytesMax: { value: 16_384, unit: 'bytes', what: "a request's head", over: 'refused with 431' },
  headersMax: { value: 100, unit: 'headers', what: 'headers of a request', over: 'refused with 431' },
  headTimeMaxMs: {
    value: 10_000,
    unit: 'ms',
    what: "time in which a request's head must be there",
    over: 'refused with 408, the connection is closed',
  },
  requestTimeMaxMs: {
    value: 30_000,
    unit: 'ms',
    what: 'time in which the body of a request must be there',
    over: 'refused with 408, the connection is closed',
  },
  idleTimeMaxMs: {
    value: 65_000,
    unit: 'ms',
    what: 'time in which a connection neither asks nor takes',
    over: 'the connection is closed',
  },
  chunksMax: { value: 16_384, unit: 'chunks', what: 'chunks of one body', over: 'refused with 413' },
  chunkTextBytesMax: {
    value: 16_384,
    unit: 'bytes',
    what: 'extensions and trailers of one body in chunks',
    over: 'refused with 413',
  },
  heldBytesMax: {
    value: 256 * 1024 * 1024,
    unit: 'bytes',
    what: 'heads, bodies and requests read ahead that no handler has yet, of all connections together',
    over: 'the connection that holds most is refused with 503; where it waits for an answer, that is its last',
  },
  pipelinedBytesMax: {
    value: 16_384,
    unit: 'bytes',
    what: 'requests read ahead on a connection whose answer is not there yet',
    over: 'the connection is read again after the answer; two reads of 64 KiB may have come before',
  },
  compressedBytesMin: {
    value: 16_384, // below this size, the fixed cost of 100 µs saves little
    unit: 'bytes',
    what: 'answers that are sent without compression, whatever the client accepts',
    over: 'compressed with zstd or gzip',
  },
  compressedWholeMax: {
    value: 32, // four are compressed side by side, in Node's thread pool
    unit: 'requests',
    what: 'answers that are compressed as a whole at once',
    over: 'further ones are sent without compression',
  },
  unreadBytesMax: {
    value: 64 * 1024 * 1024,
    unit: 'bytes',
    what: 'answers that clients do not take, of all connections together',
    over: 'the connection that holds most is cut',
  },
  turnConnectionsMax: {
    value: 32,
    unit: 'connections',
    what: 'connections whose requests are read before any of them is answered',
    over: 'they are answered first',
  },
  turnTimeMaxMs: {
    value: 1,
    unit: 'ms',
    what: 'time that a small answer waits for others of its turn, and for at most one request more',
    over: 'the answers so far are sent',
  },
  refusedTimeMaxMs: {
    value: 30_000,
    unit: 'ms',
    what: 'time in which what follows a refusal is read and dropped, so that its sender can hear it',
    over: 'the connection is cut',
  },
  droppedBytesMax: {
    value: 32 * 1024 * 1024,
    unit: 'bytes',
    what: 'bytes that are read and dropped after refusals, of all connections in half a minute',
    over: 'refused connections are not read, and are cut after two seconds',
  },
} as const satisfies LimitTable

export type HttpLimits = { readonly [Name in keyof typeof httpLimits]: number }

export function limitValues(): HttpLimits {
  const values = Object.entries(httpLimits).map(([name, { value }]) => [name, value])
  return Object.fromEntries(values) as HttpLimits
}
