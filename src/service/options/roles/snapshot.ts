/** The options of `drover snapshot create` and `drover snapshot retain` that the cluster file also sets. */
import { Fault } from '#base/lib/fault.ts'
import type { OptionTable } from '#base/lib/options.ts'
import { checkLinkAddress } from '#service/runtime/members.ts'
import { GOSSIP_LOCATION } from '#cluster/snapshot/options.ts'

export const keepOption = { flag: 'keep', type: 'integer', min: 1 } as const

export const scheduleOptions = {
  everyMs: {
    flag: 'interval',
    type: 'duration',
    min: 1_000,
    max: 14 * 86_400_000,
    value: 'duration',
    help: 'Keep running, and repeat once the last run on any machine is this old. A failed run is logged and retried within ten minutes',
  },
  loadPercent: {
    flag: 'duty-cycle',
    type: 'integer',
    default: '50',
    min: 1,
    max: 100,
    value: 'percent',
    help: 'Share of time spent working, in percent, to limit the load on the machine',
  },
  trie: {
    flag: 'trie',
    type: 'switch',
    help: 'Include the state trie, so that members that keep one need not build it. It is about four times as large as the state',
  },
  trim: {
    flag: 'trim',
    type: 'switch',
    default: 'true',
    help: 'Let the feed be trimmed behind the snapshots. The repository remembers it',
  },
  retainAgeMs: {
    flag: 'retention-time',
    type: 'duration',
    isRetention: true,
    default: '1d',
    value: 'duration',
    help: 'Always keep records younger than this, for stopped members and for nodes that are restored from a backup. The repository remembers it',
  },
} as const satisfies OptionTable

/**
 * Validates and classifies a `--snapshots` location. `gossip` is rejected, so callers that support it must
 * check for it first.
 *
 * @throws Fault options/*
 */
export function locationKind(location: string): 'folder' | 's3' | 'peer' {
  if (location === GOSSIP_LOCATION)
    throw new Fault(
      'options/invalid',
      '--snapshots gossip is only valid for a replica with --join; for a directory of that name, use ./gossip',
    )

  if (/^s3:\/\/[^/]/.test(location)) return 's3'
  if (/^\w+:\/\/|^unix:|^[^/:]+:\d+$/.test(location))
    throw new Fault(
      'options/invalid',
      `--snapshots: ${location} is not a directory, s3://BUCKET/PREFIX or peer:ADDRESS`,
    )

  if (!location.startsWith('peer:')) return 'folder'
  checkLinkAddress(location.slice('peer:'.length), '--snapshots')
  return 'peer'
}
