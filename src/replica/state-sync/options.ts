/** Options of a replica that fills in the state from before its feed. */
import type { OptionTable, OptionValues } from '#lib/options.ts'

export const copyOptions = {
  copyState: {
    flag: 'copy-state',
    type: 'switch',
    help: "copy the whole state from an execution client's peer port in the background; needs --masters or --copy-peer",
  },
  stateFrom: {
    flag: 'state-from',
    type: 'list',
    default: '',
    value: 'ADDRESS,…',
    help: 'link addresses of replicas to take the whole state from, and a place to begin where the feed is trimmed (default: those in the overlay)',
  },
  skipsState: {
    flag: 'skip-state',
    type: 'switch',
    help: 'do not take the whole state from replicas that are found in the overlay',
  },
  copyPeer: {
    flag: 'copy-peer',
    type: 'text',
    value: 'ENODE',
    help: 'enode://KEY@HOST:PORT of the client to copy from; without it a master names its own client',
  },
  copyLoadPercent: {
    flag: 'copy-load',
    type: 'integer',
    default: '10',
    min: 1,
    max: 100,
    value: 'PERCENT',
    help: 'share of the time in which the copy of the state works, and that of older blocks',
  },
  copyDiskFreeBytes: {
    flag: 'copy-disk-free',
    type: 'bytes',
    default: '8GiB',
    min: 0,
    help: 'disk space that the copy of the state and --history leave free, for the store and for a client on the same disk',
    over: 'the copy pauses until there is room',
  },
  joinEveryMs: {
    flag: 'join-point-every',
    type: 'duration',
    default: '10m',
    min: 1_000,
    help: 'how often a replica with the whole state notes a place on the feed at which new replicas can begin',
  },
} as const satisfies OptionTable

export type CopyOptions = OptionValues<typeof copyOptions>
