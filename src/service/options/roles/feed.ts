/** Options of the feed host, and the `--feed` and `--chain` options of the commands that read a feed. */
import type { OptionTable } from '#base/lib/options.ts'
import { logOptions } from '#service/runtime/output/logging.ts'
import { listenOptionsOf } from '#cluster/net/options.ts'
import { secretOptions, trimSecretOptions } from '#service/runtime/credentials/secret.ts'
import { tlsOptions } from '#service/runtime/credentials/tls.ts'
import { feedHostOptions } from '#cluster/feed/server/options.ts'
import { gossipOptions } from '#cluster/gossip/options.ts'

export const FEED_ADDRESS_HELP = 'Feed address: host:port, unix:PATH or kafka://BROKERS/CLUSTER'

/** The common part of every option that takes the address of a feed. */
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

/** All options of `drover feed serve`. */
export const feedCommandOptions = {
  ...feedHostOptions,
  ...listenOptionsOf('feed'),
  ...gossipOptions,
  ...secretOptions,
  ...trimSecretOptions,
  ...tlsOptions,
  ...logOptions,
}
