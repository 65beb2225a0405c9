/** Limits of snapshot storage. */
import type { LimitTable } from '#base/lib/limit.ts'

export const storageLimits = {
  s3TimeoutMs: {
    value: 120_000,
    unit: 'ms',
    what: 'duration of one S3 request, including its eight attempts',
    over: 'the request fails',
  },
} as const satisfies LimitTable
