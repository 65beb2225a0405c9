/** Limits of the public port of a gateway. */
import type { LimitTable } from '#lib/limit.ts'

export const accessLimits = {
  unpaidRequestsMax: {
    value: 16,
    unit: 'requests',
    what: 'with --keys: refused requests and requests for pages other than health checks, of one address in one second',
    over: 'for ten seconds, each such answer is delayed by one to two seconds',
  },
  delayedRequestsMax: {
    value: 8_192,
    unit: 'requests',
    what: 'answers that are delayed at once',
    over: 'further ones are sent at once',
  },
  unpaidBodyBytesMax: {
    value: 4_096,
    unit: 'bytes',
    what: 'body that is read although its key is unknown or has no units left',
    over: 'refused before it is read',
  },
  addressesMax: {
    value: 65_536,
    unit: 'entries',
    what: 'addresses without a key whose units are counted',
    over: 'those without a WebSocket begin again with a full burst',
  },
  auditQueuedBytesMax: {
    value: 8 * 1024 * 1024,
    unit: 'bytes',
    what: 'lines of the audit log that wait for the disk',
    over: 'further ones are dropped and counted',
  },
} as const satisfies LimitTable
