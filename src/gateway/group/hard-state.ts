/**
 * What a gateway keeps on disk, like Raft's hard state, so that its next incarnation can take its place without the
 * control store (rules A7 to A9 in `head/leases/README.md`).
 *
 * Invariant: once `save` has resolved, the file has that state or a later one, or does not exist.
 */
import * as v from 'valibot'
import type { Commitments } from '#gateway/head/leases/authority.ts'
import type { Peer } from '#gateway/head/leases/messages.ts'
import type { Logger } from '#io/logger.ts'
import type { Random } from '#io/random.ts'
import type { Disk } from '#io/storage/disk.ts'
import { toHex, utf8 } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import { integer } from '#lib/schema.ts'
import { decodeUtf8Lossy } from '#lib/utf8-lossy.ts'
import { peerShape, termShape, type Transfer, transferShape } from './codec.ts'

const FILE = 'hard-state.json'
const RANDOM_ID_BYTES = 8

export interface HardState extends Commitments {
  /** The gateways to dial until the control store responds. */
  readonly peers: readonly Peer[]
  /** The term that this gateway coordinates. */
  readonly lead?: Transfer | undefined
}

export interface HardStateFile {
  /** The suffix of this incarnation's id: a random id of the file, a dot, and the number of starts with it. */
  readonly incarnation: string
  /** What the previous incarnation left. */
  readonly restored: HardState
  /** Resolves to false if the file could not be written, and was deleted. @throws Fault disk/* if that failed too */
  save(state: HardState): Promise<boolean>
}

const fileShape = v.pipe(
  v.string(),
  v.parseJson(),
  v.object({
    id: v.string(),
    starts: integer(1),
    store: v.string(),
    state: v.object({
      term: termShape,
      claim: v.optional(v.object({ term: termShape, revision: integer() })),
      withdrawn: v.optional(v.string()),
      peers: v.array(peerShape),
      lead: v.optional(transferShape),
    }),
  }),
)

/** Returns the suffix for the id of an incarnation that continues no other. */
export function randomIncarnation(random: Random): string {
  return toHex(random.bytes(RANDOM_ID_BYTES)).slice(2)
}

/**
 * Starts an incarnation in a directory that no running gateway uses. Returns undefined if it cannot be written.
 *
 * @param store the address of the control store, because terms mean nothing in another one
 * @throws Fault disk/*
 */
export async function openHardState(
  store: string,
  { disk, random, log }: { readonly disk: Disk; readonly random: Random; readonly log: Logger },
): Promise<HardStateFile | undefined> {
  const parsed = v.safeParse(fileShape, decodeUtf8Lossy((await disk.readAll(FILE)) ?? new Uint8Array()))
  const found = parsed.success ? parsed.output : undefined
  const own = found?.store === store ? found : undefined
  const [id, starts] = [own?.id ?? randomIncarnation(random), (own?.starts ?? 0) + 1]
  const restored = (own?.state ?? { term: 0, peers: [], withdrawn: found?.state.withdrawn }) as HardState
  const write = async (text: string): Promise<boolean> => {
    try {
      await disk.replace(FILE, utf8(text))
      return true
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      log.warn('cannot save the state of the gateway group; a restart will need the control store', {
        error: error.message,
      })
      if ((await disk.list()).includes(FILE)) await disk.remove(FILE)
      await disk.syncDirectory()
      return false
    }
  }
  let last = { text: '', done: Promise.resolve(true) }
  const save = (state: HardState): Promise<boolean> => {
    const text = JSON.stringify({ id, starts, store, state })
    const next = (): Promise<boolean> => write(text)
    if (text !== last.text) last = { text, done: last.done.then(next, next) }
    return last.done
  }
  return (await save(restored)) ? { incarnation: `${id}.${starts}`, restored, save } : undefined
}
