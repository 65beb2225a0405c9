/** Limits of a gateway's authentication and audit log. */
import type { LimitTable } from '#base/lib/limit.ts'

export const accessLimits = {
  unmeteredRequestsMax: {
    value: 16,
    unit: 'requests',
    what: 'with --keys: rejected requests and requests to endpoints other than health checks, per IP address and second',
    over: 'for ten seconds, each such response is delayed by one to two seconds',
  },
  auditQueueBytesMax: {
    value: 8 * 1024 * 1024,
    unit: 'bytes',
    what: 'audit log lines waiting for the disk',
    over: 'further lines are dropped and counted',
  },
} as const satisfies LimitTable
