/**
 * Caches what a member has learned through gossip in its data directory, so that it can restart while all
 * other members are down.
 */
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import * as v from 'valibot'
import type { Runtime } from '#cli/shared/runtime.ts'
import { utf8 } from '#lib/bytes.ts'
import { messageOf } from '#lib/fault.ts'
import { createDisk } from '#io/node/disk/disk.ts'
import { addressSchema, MEMBERS_MAX, parseGossip, text } from '#gossip/codec/facts.ts'
import { boundedArray, integer } from '#lib/schema.ts'

const FILE = 'overlay.json'
const addresses = boundedArray(addressSchema, MEMBERS_MAX)
const shape = v.object({
  /** The cluster ID. Without it, a restarted process would join the first cluster that contacts it. */
  cluster: v.optional(text(255)),
  peers: v.optional(addresses),
  /** Masters only: link addresses of the replicas with the full state. */
  givers: v.optional(addresses),
  /** Replicas only: the chain configuration that the masters announced. `genesis` is a hash. */
  chain: v.optional(
    v.object({
      feed: v.optional(text(1_024)),
      chainId: integer(),
      genesis: v.optional(text(66)),
      masters: addresses,
    }),
  ),
})

export type Noted = Readonly<v.InferOutput<typeof shape>>

export interface Notes {
  /** The contents at startup, as the previous run saved them. */
  readonly before: Noted
  /**
   * Merges `change` into the cache. Writes the file in the background if anything changed or the last write
   * failed.
   */
  keep(change: Noted): void
}

/**
 * Loads the cache from `directory`. Read and write errors are only logged. Without a directory, the cache is
 * empty and ignores updates.
 */
export function openNotes(folder: string | undefined, { log, scope }: Runtime): Notes {
  if (folder === undefined) return { before: {}, keep() {} }
  const path = join(folder, FILE)
  const warn = (error: unknown): void =>
    log.warn('cannot read or write gossip cache file', { path, error: messageOf(error) })
  let noted: Noted = {}
  try {
    if (existsSync(path)) noted = parseGossip(shape, JSON.parse(readFileSync(path, 'utf8')))
  } catch (error) {
    warn(error)
  }
  let written = Promise.resolve()
  let [isQueued, hasFailed] = [false, false]
  const write = async (): Promise<void> => {
    isQueued = false
    try {
      await createDisk(folder).replace(FILE, utf8(JSON.stringify(noted)))
      hasFailed = false
    } catch (error) {
      if (!hasFailed) warn(error)
      hasFailed = true
    }
  }
  scope.defer(() => written)
  return {
    before: noted,
    keep(change) {
      const next = { ...noted, ...change }
      if (!hasFailed && JSON.stringify(next) === JSON.stringify(noted)) return
      noted = next
      if (!isQueued) written = written.then(write)
      isQueued = true
    },
  }
}
