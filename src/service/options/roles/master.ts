/** Options of a master process, including its local store. */
import type { OptionTable } from '#base/lib/options.ts'
import { floorOptions } from '#base/io/storage/disk-floor.ts'
import { stateSyncOptions } from '#replica/state-sync/options.ts'
import { repositoryOptions } from '#cluster/snapshot/options.ts'
import { feedOptions } from '#service/runtime/feed.ts'
import { mapOptions } from '#base/io/node/memory/address-space.ts'
import { logOptions } from '#service/runtime/output/logging.ts'
import { listenOptionsOf } from '#cluster/net/options.ts'
import { masterOptions } from '#master/options.ts'
import { gossipOptions } from '#cluster/gossip/options.ts'

/** Options of a master's local store. Most are a replica's state sync options, with their own help. */
export const localStoreOptions = {
  localProving: {
    flag: 'local-proving',
    type: 'choice',
    choices: ['auto', 'off'],
    default: 'auto',
    value: 'mode',
    group: 'Verification',
    help: 'With auto, the master copies the state into --datadir if it finds a source and the disk has room (about 480 GB on mainnet), and then proves blocks without witnesses. With off, it always uses the state of the node',
  },
  stateMode: {
    ...stateSyncOptions.stateMode,
    help: "How to fill the local store: from-replicas copies the state from replicas found by gossip, from-node takes it from the P2P port of a node or from reth's database, sync tries a node and then those replicas, and on-demand uses neither",
  },
  stateSyncEnodes: {
    ...stateSyncOptions.stateSyncEnodes,
    help: 'enode://KEY@HOST:PORT of any nodes of the chain that serve snap/1, tried in order (default: the one in --client)',
  },
  rethDataPath: stateSyncOptions.rethDataPath,
  syncDutyCyclePercent: {
    ...stateSyncOptions.syncDutyCyclePercent,
    help: 'Duty cycle at which the local store is filled, in percent',
  },
  freeDiskBytesMin: {
    ...floorOptions.freeDiskBytesMin,
    over: 'the local store is deleted, and the master uses witnesses. A store that the master cannot do without pauses at half of it',
  },
} as const satisfies OptionTable

/** All options of `drover master`. */
export const masterCommandOptions = {
  ...masterOptions,
  ...localStoreOptions,
  ...repositoryOptions,
  ...listenOptionsOf('master'),
  ...gossipOptions,
  ...feedOptions,
  ...mapOptions,
  ...logOptions,
}
