/**
 * What a gateway keeps on disk, like Raft's hard state, so that its next incarnation can take its place without the
 * control store (rules A7 to A10 in `head/leases/README.md`).
 *
 * A stale state is dangerous, so a file that cannot be updated is erased, and a damaged one is ignored. A withdrawal is
 * dangerous to forget, so a second file has a copy of it.
 *
 * Invariant: once `save` has resolved, the file has that state or a later one, or is empty.
 */
import * as v from 'valibot'
import type { Commitments } from '#gateway/head/leases/authority.ts'
import type { Peer } from '#gateway/head/leases/messages.ts'
import { createProblemLog, type Logger } from '#base/io/logger.ts'
import type { Random } from '#base/io/random.ts'
import type { Disk } from '#base/io/storage/disk.ts'
import { toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { integer } from '#base/lib/schema.ts'
import { decodeChecked, encodeChecked } from '#base/io/storage/checked-file.ts'
import { peerShape, termShape, type Transfer, transferShape } from './codec.ts'
import { readOrDamaged } from '#base/io/storage/unreadable.ts'

const FILE = 'hard-state'
const WITHDRAWAL_FILE = 'withdrawal'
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
  /**
   * Resolves to false if the file could not be written, and was truncated. Absent if it could not be written at the start.
   *
   * @throws Fault disk/* if it could not be truncated either
   */
  save?(state: HardState): Promise<boolean>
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
      transferred: v.optional(v.object({ term: termShape, holder: peerShape, voters: v.array(peerShape) })),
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
 * Starts an incarnation in a directory that no running gateway uses. If that cannot be written, it continues no other.
 *
 * @param store the address of the control store, because terms mean nothing in another one
 * @throws Fault disk/*
 */
export async function openHardState(
  store: string,
  { disk, random, log }: { readonly disk: Disk; readonly random: Random; readonly log: Logger },
): Promise<HardStateFile> {
  const decode = (name: string, bytes: Uint8Array | undefined): string | undefined => {
    const text = bytes === undefined ? '' : decodeChecked(bytes)
    if (text === undefined && bytes?.length)
      log.warn('ignoring a damaged file of the gateway group', { name })
    return text
  }
  const parsed = v.safeParse(fileShape, decode(FILE, await readOrDamaged(disk, FILE)))
  let copy = decode(WITHDRAWAL_FILE, await readOrDamaged(disk, WITHDRAWAL_FILE))
  const own = parsed.success && parsed.output.store === store ? parsed.output : undefined
  const id = own?.id ?? randomIncarnation(random)
  const starts = (own?.starts ?? 0) + 1
  const initial = {
    term: 0,
    peers: [],
    withdrawn: parsed.success ? parsed.output.state.withdrawn : copy || undefined,
  }
  const restored = { ...initial, ...own?.state } as HardState
  const problem = createProblemLog(log, {
    job: 'group-state',
    message: 'cannot save the state of the gateway group; a restart will need the control store',
    resolved: 'saved the state of the gateway group',
  })
  const write = async (text: string, withdrawn = ''): Promise<boolean> => {
    try {
      if (withdrawn !== copy) {
        copy = undefined // a write that fails may still take effect
        await disk.replace(WITHDRAWAL_FILE, encodeChecked(withdrawn))
        copy = withdrawn
      }
      await disk.replace(FILE, encodeChecked(text))
      problem.resolved()
      return true
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      problem.report({ error: error.message })
      await truncate(disk)
      return false
    }
  }
  let last = { text: '', done: Promise.resolve(true) }
  const save = (state: HardState): Promise<boolean> => {
    const text = JSON.stringify({ id, starts, store, state })
    const next = (): Promise<boolean> => write(text, state.withdrawn)
    last = { text, done: last.done.then(text === last.text ? undefined : next, next) }
    return last.done
  }
  return (await save(restored).catch(() => false)) // `write` has logged the error
    ? { incarnation: `${id}.${starts}`, restored, save }
    : { incarnation: randomIncarnation(random), restored: initial }
}

/** Empties the file, which needs no free space. */
async function truncate(disk: Disk): Promise<void> {
  if ((await readOrDamaged(disk, FILE)) === undefined) return
  const file = await disk.open(FILE)
  try {
    await file.truncate(0)
    await file.sync()
  } finally {
    await file.close()
  }
  await disk.syncDirectory()
}
