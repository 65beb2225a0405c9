/** Options of processes that use snapshots. */
import type { OptionTable, OptionValues } from '#ports/options.ts'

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
  basePath: {
    flag: 'base-data',
    type: 'text',
    value: 'DIR',
    help: "this replica's own folder for the snapshot that it stands on; it may be on a slower disk (default: in --data)",
  },
  foldEveryMs: {
    flag: 'fold-every',
    type: 'duration',
    default: '10m',
    min: 1_000,
    help: 'how often the replica looks for a newer snapshot to fold its top into',
  },
} as const satisfies OptionTable

export type RepositoryOptions = OptionValues<typeof repositoryOptions>
export type BaseOptions = OptionValues<typeof baseOptions>
