/** Options of `drover feed serve`. */
import type { OptionTable, OptionValues } from '#lib/options.ts'

export const feedHostOptions = {
  dataPath: {
    flag: 'datadir',
    type: 'text',
    required: true,
    value: 'DIR',
    help: 'where the segments of the log are kept',
  },
  listen: {
    flag: 'listen',
    type: 'text',
    default: '127.0.0.1:8650',
    value: 'ADDRESS',
    help: 'host:port or unix:PATH where masters and replicas connect',
  },
  metricsHost: {
    flag: 'metrics-host',
    type: 'text',
    default: '127.0.0.1',
    value: 'HOST',
    help: 'where /live and /metrics are served',
  },
  metricsPort: {
    flag: 'metrics-port',
    type: 'integer',
    min: 0,
    max: 65_535,
    value: 'PORT',
    help: 'port of HTTP for /live and /metrics (0: any; default: neither is served)',
  },
  segmentBytesMax: {
    flag: 'segment-size',
    type: 'bytes',
    default: '64MiB',
    min: 65_536,
    help: 'size at which a new segment is begun',
  },
  retainBytes: {
    flag: 'retention-size',
    type: 'bytes',
    value: 'SIZE',
    help: 'keep the log within this size by dropping its oldest segments (default: keep everything)',
  },
  retainAgeMs: {
    flag: 'retention-time',
    type: 'duration',
    value: 'TIME',
    help: 'drop segments whose records are all older than this (default: keep everything)',
  },
  acceptHistoryLoss: {
    flag: 'accept-history-loss',
    type: 'switch',
    help: 'needed with --retention-size and --retention-time: confirms that new masters and replicas cannot start from this feed without a snapshot',
  },
} as const satisfies OptionTable

export type FeedHostOptions = OptionValues<typeof feedHostOptions>
