/** Limits of the places that keep snapshots. */
import type { LimitTable } from '#lib/limit.ts'

export const objectLimits = {
  openChunksMax: {
    value: 256,
    unit: 'chunks',
    what: 'files of a snapshot that one thread holds open',
    over: 'the oldest one is closed',
  },
  openChunkTimeMaxMs: {
    value: 2_000,
    unit: 'ms',
    what: 'time for which a thread holds such a file open',
    over: 'the file is opened again, so a thread sees mended files and frees removed ones',
  },
  s3TimeMaxMs: {
    value: 120_000,
    unit: 'ms',
    what: 'one request to S3, with its eight attempts',
    over: 'it fails',
  },
} as const satisfies LimitTable
