/** Fixed limits of a feed host. The code reads them here, and `drover config show` lists them. */
import type { LimitTable } from '#lib/limit.ts'
import { TAIL_WINDOW_BYTES } from '#feed/client/feed-host-protocol.ts'
import { segmentLimits } from '#io/record-log/limits.ts'

export const feedHostLimits = {
  ...segmentLimits,
  readBytesMax: {
    value: 8 * 1024 * 1024,
    unit: 'bytes',
    what: 'one read, even if the client asks for more',
    over: 'the answer is shorter',
  },
  pushBytesMax: {
    value: 1024 * 1024,
    unit: 'bytes',
    what: 'one push to a tail',
    over: 'a further push',
  },
  tailWindowBytesMax: {
    value: TAIL_WINDOW_BYTES,
    unit: 'bytes',
    what: 'bytes on their way to one tail',
    over: 'the tail gets more when its reader has taken some',
  },
  queuedBytesMax: {
    value: 4 * 1024 * 1024,
    unit: 'bytes',
    what: 'bytes that wait here for one connection, all its tails and reads together',
    over: 'the next answer is read from the disk when they have left',
  },
  connectionRequestsMax: {
    value: 4_096,
    unit: 'requests',
    what: 'requests of one connection that are not answered yet',
    over: 'the connection ends (`feed/overloaded`)',
  },
  retentionEveryMs: {
    value: 60_000,
    unit: 'ms',
    what: 'time between two checks of retention, if no new segment begins',
    over: 'one segment is dropped for its age, or as many as needed for the size',
  },
  clientsMax: {
    value: 1_024,
    unit: 'connections',
    what: 'masters and replicas connected at once',
    over: 'a further one is refused',
  },
  connectionTailsMax: {
    value: 16,
    unit: 'connections',
    what: 'tails of one connection',
    over: 'refused (`feed/overloaded`)',
  },
} as const satisfies LimitTable
