/** Options of processes that use snapshots. */
import type { OptionTable, OptionValues } from '#lib/options.ts'

/** As a place of a replica: the members of the overlay that give snapshots. */
export const OVERLAY = 'gossip'

export const repositoryOptions = {
  snapshots: {
    flag: 'snapshots',
    type: 'list',
    default: '',
    value: 'PLACE,…',
    help: 'where snapshots are kept: a folder, s3://BUCKET/PREFIX or peer:ADDRESS; a process that restores tries each in turn',
  },
  s3Endpoint: {
    flag: 's3-endpoint',
    type: 'text',
    value: 'URL',
    secret: 'url',
    help: "an S3 server that is not Amazon's; credentials come from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
  },
} as const satisfies OptionTable

export const baseOptions = {
  ...repositoryOptions,
  snapshots: {
    ...repositoryOptions.snapshots,
    help: 'where snapshots are kept: a folder, s3://BUCKET/PREFIX, peer:ADDRESS or overlay; each is tried in turn (default with --join: overlay)',
  },
  basePath: {
    flag: 'base-datadir',
    type: 'text',
    value: 'DIR',
    help: "this replica's own folder for the snapshot that it stands on; it may be on a slower disk (default: in --datadir)",
  },
  rebaseIntervalMs: {
    flag: 'rebase-interval',
    type: 'duration',
    default: '10m',
    min: 1_000,
    help: 'how often the replica looks for a newer snapshot to fold its top into',
  },
} as const satisfies OptionTable

export const metricsOptions = {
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
} as const satisfies OptionTable

export type MetricsOptions = OptionValues<typeof metricsOptions>
export type RepositoryOptions = OptionValues<typeof repositoryOptions>
export type BaseOptions = OptionValues<typeof baseOptions>
