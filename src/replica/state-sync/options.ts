/** State sync options: how a replica obtains the state from before its feed. */
import type { OptionTable, OptionValues } from '#base/lib/options.ts'

export const stateSyncOptions = {
  stateMode: {
    flag: 'state',
    type: 'choice',
    choices: ['sync', 'from-replicas', 'from-node', 'on-demand'],
    default: 'from-replicas',
    value: 'mode',
    group: 'State sync',
    help: "How to get the full state in the background: from-replicas copies it from replicas found by gossip, and from-node takes it from the P2P port of a node or from reth's database. With sync, which a cluster file selects, one replica downloads it and the others copy. on-demand starts at the head, needs no --datadir, and fetches only what callers read",
  },
  stateFrom: {
    flag: 'state-from',
    type: 'list',
    address: 'link',
    default: '',
    value: 'address,...',
    group: 'State sync',
    help: 'Internal addresses of replicas to sync the full state from. They also provide a start position on a trimmed feed (default: found by gossip)',
  },
  stateSyncEnodes: {
    flag: 'state-sync-enode',
    type: 'list',
    default: '',
    value: 'enode,...',
    group: 'State sync',
    help: 'enode://KEY@HOST:PORT of any nodes of the chain that serve snap/1, tried in order (default: those of the masters)',
  },
  rethDataPath: {
    flag: 'reth-datadir',
    type: 'text',
    value: 'dir',
    group: 'State sync',
    help: 'The --datadir of a reth on this machine, from whose db/mdbx.dat the state is copied. Read access is enough (default: that of a running reth of this chain, unless --state-sync-enode is set)',
  },
  syncDutyCyclePercent: {
    flag: 'sync-duty-cycle',
    type: 'integer',
    default: '10',
    min: 1,
    max: 100,
    value: 'percent',
    group: 'State sync',
    help: 'Duty cycle of state sync and block backfill, in percent',
  },
} as const satisfies OptionTable

export type StateSyncOptions = OptionValues<typeof stateSyncOptions>

/**
 * Returns whether the options select an on-demand replica. That takes `--state on-demand`, which is ignored
 * in two cases: with `--serve index`, which stores no state, and with `--genesis` and a permanent data
 * directory.
 */
export function isOnDemandReplica(
  options: Pick<StateSyncOptions, 'stateMode'> & {
    readonly serve: string
    readonly genesisPath: string | undefined
    readonly isTemporary?: boolean
  },
): boolean {
  // With a feed from genesis, a replica is on-demand only in a temporary directory, because a permanent one
  // may hold the full state of an earlier run.
  const keepsGenesisState = options.genesisPath !== undefined && !options.isTemporary
  return options.stateMode === 'on-demand' && !keepsGenesisState && options.serve !== 'index'
}

/** Returns whether `--state` allows a download from a node. */
export function syncsFromNode({ stateMode }: Pick<StateSyncOptions, 'stateMode'>): boolean {
  return stateMode === 'sync' || stateMode === 'from-node'
}

/** Returns whether `--state` allows a copy from the replicas that gossip finds. Those in `--state-from` are always used. */
export function syncsFromReplicas({ stateMode }: Pick<StateSyncOptions, 'stateMode'>): boolean {
  return stateMode === 'sync' || stateMode === 'from-replicas'
}
