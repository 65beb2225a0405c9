/**
 * Caches what a member has learned through gossip in its data directory, so that it can restart while all
 * other members are down.
 */
import { join } from 'node:path'
import * as v from 'valibot'
import type { Runtime } from '#service/runtime/runtime.ts'
import { floorOf } from '#base/io/storage/disk-floor.ts'
import { messageOf } from '#base/lib/fault.ts'
import { createDisk } from '#base/io/node/disk/disk.ts'
import { addressSchema, chainIdSchema, MEMBERS_MAX, parseGossip, text } from '#cluster/gossip/codec/facts.ts'
import { boundedArray } from '#base/lib/schema.ts'
import { readCheckedFile } from '#base/io/node/disk/small-file.ts'
import { encodeChecked } from '#base/io/storage/checked-file.ts'

const FILE = 'gossip-cache'
const addresses = boundedArray(addressSchema, MEMBERS_MAX)
const shape = v.object({
  /** The cluster ID. Without it, a restarted process would join the first cluster that contacts it. */
  cluster: v.optional(text(255)),
  /** The addresses of a few members that were alive. */
  peers: v.optional(addresses),
  /** Masters only: link addresses of the replicas with the full state. */
  stateServers: v.optional(addresses),
  /** Replicas only: the chain configuration that the masters announced. `genesis` is a hash. */
  chain: v.optional(
    v.object({
      feed: v.optional(text(1_024)),
      chainId: chainIdSchema,
      genesis: v.optional(text(66)),
      masters: addresses,
    }),
  ),
})

export type CachedGossip = Readonly<v.InferOutput<typeof shape>>

export interface MemberCache {
  /** The contents at startup, as the previous run saved them. */
  readonly previous: CachedGossip
  /**
   * Merges `change` into the cache. Writes the file in the background if anything changed or the last write
   * failed.
   */
  update(change: CachedGossip): void
}

/**
 * Loads the cache from `directory`. Read and write errors are only logged. Without a directory, the cache is
 * empty and ignores updates.
 */
export function openMemberCache(
  directory: string | undefined,
  { log, scope }: Pick<Runtime, 'log' | 'scope'>,
): MemberCache {
  if (directory === undefined) return { previous: {}, update() {} }

  const path = join(directory, FILE)
  const warn = (error: unknown): void =>
    log.warn('cannot read or write gossip cache file', { path, error: messageOf(error) })

  let contents: CachedGossip = {}
  try {
    contents = parseGossip(shape, JSON.parse(readCheckedFile(path, log) ?? '{}'))
  } catch (error) {
    warn(error)
  }

  // Writes run one at a time, and at most one is queued, because it saves whatever the contents are by then.
  let written = Promise.resolve()
  let isQueued = false
  let hasFailed = false

  const write = async (): Promise<void> => {
    isQueued = false
    try {
      await createDisk(directory, floorOf('metadata')).replace(FILE, encodeChecked(JSON.stringify(contents)))
      hasFailed = false
      log.recordJob?.('gossip-cache', 'succeeded')
    } catch (error) {
      log.recordJob?.('gossip-cache', 'failed')
      if (!hasFailed) warn(error)
      hasFailed = true
    }
  }
  scope.defer(() => written)

  return {
    previous: contents,
    update(change) {
      const next = { ...contents, ...change }
      if (!hasFailed && JSON.stringify(next) === JSON.stringify(contents)) return

      contents = next
      if (!isQueued) written = written.then(write)
      isQueued = true
    },
  }
}
