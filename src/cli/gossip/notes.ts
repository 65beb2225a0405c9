/** What a member with a data folder keeps for its next start, when the other members may all be down. */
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
  /** Without it, a process that starts again would belong to the first cluster that calls it. */
  cluster: v.optional(text(255)),
  peers: v.optional(addresses),
  /** Of a master: link addresses of the replicas with the whole state. */
  givers: v.optional(addresses),
  /** Of a replica: what masters have named. `genesis` is a hash. */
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
  /** From the last life. */
  readonly before: Noted
  /** Writes in the background, if anything changes or the last write has failed. */
  keep(change: Noted): void
}

export function openNotes(folder: string | undefined, { log, scope }: Runtime): Notes {
  if (folder === undefined) return { before: {}, keep() {} }
  const path = join(folder, FILE)
  const warn = (error: unknown): void =>
    log.warn('the notes of the overlay cannot be used', { path, error: messageOf(error) })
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
