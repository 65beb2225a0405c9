/** The `--feed` and `--chain-id` options, shared by the commands that read a feed. */
import type { OptionTable } from '#lib/options.ts'

export const FEED_ADDRESS_HELP = 'Feed address: host:port, unix:PATH or kafka://BROKERS/CLUSTER'

export const feedAddress = { type: 'text', address: 'feed', required: true, value: 'address' } as const

export const feedChainId = {
  flag: 'chain-id',
  type: 'uint64',
  help: 'Chain ID, required for a Kafka feed',
} as const

/** Options of a command that operates on a single feed. */
export const oneFeedOptions = {
  feed: { ...feedAddress, flag: 'feed', help: FEED_ADDRESS_HELP },
  chainId: feedChainId,
} as const satisfies OptionTable
