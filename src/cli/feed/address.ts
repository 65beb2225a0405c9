/** How a feed is named on the command line of the commands that read one. */
import type { OptionTable } from '#lib/options.ts'

export const FEED_FORMS = 'host:port or unix:PATH of a feed host, or kafka://HOST:PORT[,HOST:PORT]/CLUSTER'

export const feedAddress = { type: 'text', required: true, value: 'ADDRESS' } as const

export const feedChainId = {
  flag: 'chain-id',
  type: 'integer',
  min: 1,
  value: 'N',
  help: 'chain id, needed for a feed on Kafka',
} as const

/** `--feed` and `--chain-id`. */
export const oneFeedOptions = {
  feed: { ...feedAddress, flag: 'feed', help: FEED_FORMS },
  chainId: feedChainId,
} as const satisfies OptionTable
