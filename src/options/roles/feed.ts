/** The `--feed` and `--chain` options, shared by the commands that read a feed. */
import type { OptionTable } from '#lib/options.ts'

export const FEED_ADDRESS_HELP = 'Feed address: host:port, unix:PATH or kafka://BROKERS/CLUSTER'

export const feedAddress = { type: 'text', address: 'feed', required: true, value: 'address' } as const

export const feedChain = {
  flag: 'chain',
  type: 'text',
  value: 'name|id|file',
  help: 'A public network, a chain ID or a genesis file. Required for a Kafka feed',
} as const

/** Options of a command that operates on a single feed. */
export const oneFeedOptions = {
  feed: { ...feedAddress, flag: 'feed', help: FEED_ADDRESS_HELP },
  chain: feedChain,
} as const satisfies OptionTable
