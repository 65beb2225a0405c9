/** Options of a replica process, and the checks that it shares with the cluster file. */
import { parseEnode } from '#ethereum/devp2p/enode.ts'
import { Fault } from '#base/lib/fault.ts'
import type { OptionValues } from '#base/lib/options.ts'
import { feedOptions } from '#service/runtime/feed.ts'
import { mapOptions } from '#base/io/node/memory/address-space.ts'
import { logOptions } from '#service/runtime/output/logging.ts'
import { traceOptions } from '#service/runtime/telemetry/traces.ts'
import { listenOptionsOf } from '#cluster/net/options.ts'
import { backfillOptions } from '#replica/backfill/options.ts'
import { replicaOptions } from '#replica/rpc/options.ts'
import { type StateSyncOptions, stateSyncOptions, syncsFromNode } from '#replica/state-sync/options.ts'
import { gossipOptions } from '#cluster/gossip/options.ts'
import { baseOptions } from '#cluster/snapshot/options.ts'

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

/** Rejects options that need data that the `--serve` mode does not store. @throws Fault options/invalid */
export function checkServeMode(
  values: Pick<OptionValues<typeof replicaCommandOptions>, 'serve' | 'trie' | 'stateMode' | 'stateFrom'>,
): void {
  const { serve, trie, stateMode, stateFrom } = values
  if (serve !== 'index') return

  // Each key is a flag as the error names it, and its value is true if that flag is in use.
  const conflicts = {
    trie,
    [`state ${stateMode}`]: syncsFromNode(values),
    'state-from': stateFrom.length > 0,
  }
  const [flag] = Object.entries(conflicts).find(([, isSet]) => isSet) ?? []
  if (flag !== undefined)
    throw new Fault('options/invalid', `--${flag} cannot be used with --serve ${serve}: remove one of them`)
}

/** Checks the enodes of a replica, or of a master's local store. @throws Fault options/invalid, peer/address */
export function checkEnodes(values: Pick<StateSyncOptions, 'stateMode' | 'stateSyncEnodes'>): void {
  // Accept enodes with `--state on-demand`, which ignores them, because on-demand replicas share their
  // section of the cluster file with the complete replicas.
  if (values.stateSyncEnodes.length > 0 && values.stateMode === 'from-replicas')
    throw new Fault('options/invalid', '--state-sync-enode requires --state sync or from-node')
  for (const enode of values.stateSyncEnodes) parseEnode(enode)
}

/** Rejects a `--reth-datadir` that the replica would never read. @throws Fault options/invalid */
export function checkRethDatadir(values: Pick<StateSyncOptions, 'stateMode' | 'rethDataPath'>): void {
  if (values.rethDataPath !== undefined && values.stateMode === 'from-replicas')
    throw new Fault('options/invalid', '--reth-datadir requires --state sync or from-node')
}
