/** Options of a replica that fills in the state from before its feed. */
import type { OptionTable, OptionValues } from '#lib/options.ts'

export const copyOptions = {
  stateSync: {
    flag: 'state-sync',
    type: 'switch',
    help: "copy the whole state from an execution client's peer port in the background; needs --masters or --state-sync-enode",
  },
  stateFrom: {
    flag: 'state-from',
    type: 'list',
    default: '',
    value: 'ADDRESS,…',
    help: 'link addresses of replicas to take the whole state from, and a place to begin where the feed is trimmed (default: those in the overlay)',
  },
  skipStateSync: {
    flag: 'skip-state-sync',
    type: 'switch',
    help: 'do not take the whole state from replicas that are found in the overlay',
  },
  stateSyncEnode: {
    flag: 'state-sync-enode',
    type: 'text',
    value: 'ENODE',
    help: 'enode://KEY@HOST:PORT of the client to copy from; without it a master names its own client',
  },
  syncDutyCyclePercent: {
    flag: 'sync-duty-cycle',
    type: 'integer',
    default: '10',
    min: 1,
    max: 100,
    value: 'PERCENT',
    help: 'share of the time in which the copy of the state works, and that of older blocks',
  },
  freeDiskBytesMin: {
    flag: 'min-free-disk',
    type: 'bytes',
    default: '8GiB',
    min: 0,
    help: 'disk space that the copy of the state and --block-history leave free, for the store and for a client on the same disk',
    over: 'the copy pauses until there is room',
  },
  joinEveryMs: {
    flag: 'join-point-interval',
    type: 'duration',
    default: '10m',
    min: 1_000,
    help: 'how often a replica with the whole state notes a place on the feed at which new replicas can begin',
  },
} as const satisfies OptionTable

export type CopyOptions = OptionValues<typeof copyOptions>
