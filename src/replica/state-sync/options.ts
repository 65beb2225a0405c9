/** State sync options: how a replica obtains the state from before its feed. */
import type { OptionTable, OptionValues } from '#lib/options.ts'

export const stateSyncOptions = {
  stateSync: {
    flag: 'state-sync',
    type: 'switch',
    group: 'State sync',
    help: 'Download the full state from the P2P port of a node in the background, unless gossip finds a replica that has it or is downloading it. Requires a master or --state-sync-enode',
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
  skipStateSync: {
    flag: 'skip-state-sync',
    type: 'switch',
    group: 'State sync',
    help: 'Do not sync the full state from replicas found by gossip',
  },
  stateSyncEnodes: {
    flag: 'state-sync-enode',
    type: 'list',
    default: '',
    value: 'enode,...',
    group: 'State sync',
    help: 'enode://KEY@HOST:PORT of any nodes of the chain that serve snap/1, tried in order (default: the clients of the masters)',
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
