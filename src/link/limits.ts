/** Limits of both ends of a link. Each role that has an end adds them to its own table. */
import type { LimitTable } from '#lib/limit.ts'
import { COLLECTED_BYTES_MAX } from '#link/codec/response.ts'

/** The end that answers. */
export const portLimits = {
  linksMax: {
    value: 256,
    unit: 'connections',
    what: 'links that are open at once',
    over: 'a further one is refused',
  },
  linkRequestsMax: {
    value: 1_024,
    unit: 'requests',
    what: 'requests of one link at once; an answer counts until its last piece has left',
    over: 'refused as overloaded: the gateway asks another member',
  },
  linkOutboxBytesMax: {
    value: 48 * 1024 * 1024, // below what the other end collects
    unit: 'bytes',
    what: 'answers on one link that wait to leave',
    over: 'further answers of more than one piece are refused as overloaded',
  },
  linkSocketBytesMax: {
    value: 256 * 1024, // a light answer waits behind no more
    unit: 'bytes',
    what: 'bytes of one link given to the operating system ahead of their reader',
    over: 'they wait',
  },
  linkUnreadBytesMax: {
    value: 8 * 1024 * 1024, // all moves of the head that a replica keeps, and more
    unit: 'bytes',
    what: 'bytes of one link, statuses too, that wait for a caller that reads nothing',
    over: 'the connection ends',
  },
  linkPendingUnreadBytesMax: {
    value: 1024 * 1024,
    unit: 'bytes',
    what: 'bytes of one link that wait for their reader while pending transactions are told to it',
    over: 'further pending transactions are not told to it, and are counted',
  },
  linkWindowBytesMax: {
    value: 1024 * 1024,
    unit: 'bytes',
    what: 'bytes of one answer that were sent and that its reader has not taken',
    over: 'the rest of the answer waits',
  },
} as const satisfies LimitTable

/** The end that asks. */
export const callerLimits = {
  linkRequestsMax: {
    value: 1_000, // below the limit of the other end, so that a crowd is refused here without a round trip
    unit: 'requests',
    what: 'requests under way on one link',
    over: 'another member is asked, or the request is refused with -32005 and 503',
  },
  linkCollectedBytesMax: {
    value: COLLECTED_BYTES_MAX,
    unit: 'bytes',
    what: 'memory for the unfinished answers of one link that are held until they are whole: batches, short ones, and those of masters',
    over: 'one such answer is refused; where several together are longer, the connection is made anew. While memory is short, all are refused with -32005 and 503',
  },
  linkPauseTimeMaxMs: {
    value: 30_000, // a page may wait 20 s for a compute thread
    unit: 'ms',
    what: 'time in which a replica must send more of a long answer that its reader waits for, and in which such an answer must get a reader',
    over: "the user's connection ends without the last chunk",
  },
} as const satisfies LimitTable
