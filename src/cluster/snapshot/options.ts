/** Options of processes that use snapshots. */
import type { OptionTable, OptionValues } from '#base/lib/options.ts'

/** The snapshot location with which a replica fetches snapshots from gossip members. */
export const GOSSIP_LOCATION = 'gossip'

export const repositoryOptions = {
  snapshots: {
    flag: 'snapshots',
    type: 'list',
    address: 'snapshots',
    default: '',
    value: 'location,...',
    group: 'Snapshots',
    help: 'Snapshot locations: a directory, s3://BUCKET/PREFIX or peer:ADDRESS (read-only). A restore tries each in order',
  },
  s3Endpoint: {
    flag: 's3-endpoint',
    type: 'text',
    address: 'http-service',
    secret: 'url',
    value: 'url',
    group: 'Snapshots',
    help: 'Endpoint of an S3-compatible server. Credentials come from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY',
  },
} as const satisfies OptionTable

export const baseOptions = {
  ...repositoryOptions,
  snapshots: {
    ...repositoryOptions.snapshots,
    value: 'location,...',
    group: 'Snapshots',
    help: 'Restore from a directory, s3://BUCKET/PREFIX, peer:ADDRESS or gossip, tried in order (default with --join: gossip)',
  },
  basePath: {
    flag: 'base-datadir',
    type: 'text',
    value: 'dir',
    group: 'Snapshots',
    help: "Directory for the replica's snapshot, on a volume that may be slow, cloned or read-only (default: inside --datadir)",
  },
} as const satisfies OptionTable

export type RepositoryOptions = OptionValues<typeof repositoryOptions>
export type BaseOptions = OptionValues<typeof baseOptions>
