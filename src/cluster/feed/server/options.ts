/** Options of `drover feed serve`. */
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import { floorOptions } from '#base/io/storage/disk-floor.ts'
import { metricsOptions } from '#base/telemetry/metrics/options.ts'
import { SEGMENT_BYTES_MIN } from './limits.ts'

export const feedHostOptions = {
  dataPath: {
    flag: 'datadir',
    type: 'text',
    required: true,
    value: 'dir',
    help: 'Data directory for the log segments',
  },
  generation: {
    flag: 'generation',
    type: 'integer',
    min: 1,
    default: '1',
    value: 'n',
    help: 'Generation of the feed. From 2 on, members need it in --feed: HOST:PORT?generation=2',
  },
  ...floorOptions,
  ...metricsOptions,
  retainBytes: {
    flag: 'retention-size',
    type: 'bytes',
    min: 2 * SEGMENT_BYTES_MIN, // only finished segments are deleted
    value: 'size',
    group: 'Retention',
    help: 'Delete the oldest segments to keep the log under this size (default: unlimited)',
  },
  retainAgeMs: {
    flag: 'retention-time',
    type: 'duration',
    isRetention: true,
    value: 'duration',
    group: 'Retention',
    help: 'Delete segments whose records are all older than this (default: unlimited)',
  },
  acceptHistoryLoss: {
    flag: 'accept-history-loss',
    type: 'switch',
    group: 'Retention',
    help: 'Confirm that new masters and replicas will need a snapshot to start. Required with --retention-size, --retention-time or retention on a Kafka topic',
  },
} as const satisfies OptionTable

export type FeedHostOptions = OptionValues<typeof feedHostOptions>
