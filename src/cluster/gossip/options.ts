/** Gossip options, common to all roles. Every process is a member, and may be joined by others. */
import type { OptionTable, OptionValues } from '#base/lib/options.ts'

export const gossipOptions = {
  join: {
    flag: 'join',
    type: 'list',
    address: 'gossip',
    default: '',
    value: 'address,...',
    group: 'Cluster',
    help: 'Discover the cluster through the internal port (--listen) of any member. The list may include this process',
  },
} as const satisfies OptionTable

export type GossipOptions = OptionValues<typeof gossipOptions>
