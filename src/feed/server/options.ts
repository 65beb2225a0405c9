/** Options of `drover feed serve`. */
import type { OptionTable, OptionValues } from '#lib/options.ts'
import { floorOptions } from '#io/storage/disk-floor.ts'
import { metricsOptions } from '#telemetry/metrics/options.ts'

export const feedHostOptions = {
  dataPath: {
    flag: 'datadir',
    type: 'text',
    required: true,
    value: 'dir',
    help: 'Data directory for the log segments',
  },
  ...floorOptions,
  ...metricsOptions,
  segmentBytesMax: {
    flag: 'segment-size',
    type: 'bytes',
    default: '64MiB',
    min: 65_536,
    group: 'Retention',
    help: 'Size at which a new log segment starts',
  },
  retainBytes: {
    flag: 'retention-size',
    type: 'bytes',
    value: 'size',
    group: 'Retention',
    help: 'Delete the oldest segments to keep the log under this size (default: unlimited)',
  },
  retainAgeMs: {
    flag: 'retention-time',
    type: 'duration',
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
