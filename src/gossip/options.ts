/** Gossip options, common to all roles. Gossip is disabled unless `--join` or `--gossip-listen` is set. */
import type { OptionTable, OptionValues } from '#lib/options.ts'

export const gossipOptions = {
  join: {
    flag: 'join',
    type: 'list',
    address: 'gossip',
    default: '',
    value: 'address,...',
    group: 'Cluster',
    help: 'Discover the cluster through the gossip address of any member',
  },
  gossipListen: {
    flag: 'gossip-listen',
    type: 'text',
    value: 'address',
    group: 'Cluster',
    help: 'Gossip address at which other members reach this process (default with --join: a free port on 127.0.0.1)',
  },
} as const satisfies OptionTable

export type GossipOptions = OptionValues<typeof gossipOptions>
