/** Options of a replica process. */
import { feedOptions } from '#runtime/feed.ts'
import { mapOptions } from '#io/node/memory/address-space.ts'
import { logOptions } from '#runtime/logging.ts'
import { traceOptions } from '#runtime/traces.ts'
import { listenOptionsOf } from '#net/options.ts'
import { backfillOptions } from '#replica/sync/backfill/options.ts'
import { replicaOptions } from '#replica/rpc/options.ts'
import { stateSyncOptions } from '#replica/state-sync/options.ts'
import { gossipOptions } from '#gossip/options.ts'
import { baseOptions } from '#snapshot/options.ts'

/** All options of `drover replica`. */
export const replicaCommandOptions = {
  ...replicaOptions,
  ...listenOptionsOf('replica'),
  ...gossipOptions,
  ...stateSyncOptions,
  ...baseOptions,
  ...backfillOptions,
  ...traceOptions,
  ...feedOptions,
  ...mapOptions,
  ...logOptions,
}
