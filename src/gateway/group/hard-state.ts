/**
 * What a gateway keeps on disk about the election of its coordinator, like Raft's hard state. With it, the
 * gateway's next *incarnation*, the process after a restart, can take its place without the control store
 * (rules A7 to A10 in `head/leases/README.md`). A *term* is one gateway's time as the coordinator, and a
 * *withdrawal* is a stopping voter's notice that it will start no term.
 *
 * Restoring a stale state would be unsafe, so a file that cannot be updated is erased, and a damaged one is
 * ignored. Forgetting a withdrawal would be unsafe too, because the coordinator relies on it, so a second
 * file keeps a copy of it.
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

/**
 * The saved state. `Commitments` adds what later incarnations must respect: the newest known term, an attempt
 * to start the next one (`claim`), a withdrawal, and a handover to another coordinator (`transferred`).
 */
export interface HardState extends Commitments {
  /** The gateways to dial until the control store responds. */
  readonly peers: readonly Peer[]
  /** The term that this gateway coordinates. */
  readonly lead?: Transfer | undefined
}

export interface HardStateFile {
  /** The suffix of this incarnation's id: a random id of the file, a dot, and the number of starts with it. */
  readonly incarnation: string
  /** The state that the previous incarnation saved. */
  readonly restored: HardState
  /**
   * Saves the state. Resolves to false if the file could not be written, and was truncated instead. This
   * method is absent if the file could not be written at startup.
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

/** Returns a random id suffix, for an incarnation that has no hard state of a previous one. */
export function randomIncarnation(random: Random): string {
  return toHex(random.bytes(RANDOM_ID_BYTES)).slice(2)
}

/**
 * Restores the hard state from a directory that no running gateway uses, and starts the next incarnation. If
 * the directory cannot be written, the incarnation gets a random id and keeps only the withdrawal.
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
  const withdrawalCopy = decode(WITHDRAWAL_FILE, await readOrDamaged(disk, WITHDRAWAL_FILE))

  // Continue the previous incarnation only if it used the same control store. Its withdrawal applies in any case.
  const own = parsed.success && parsed.output.store === store ? parsed.output : undefined
  const id = own?.id ?? randomIncarnation(random)
  const starts = (own?.starts ?? 0) + 1
  const initial = {
    term: 0,
    peers: [],
    withdrawn: parsed.success ? parsed.output.state.withdrawn : withdrawalCopy || undefined,
  }
  const restored = { ...initial, ...own?.state } as HardState

  // Writes run one after the other. A state that equals the previous one is written only if that write has thrown.
  const write = createWriter(disk, log, withdrawalCopy)
  let last = { text: '', done: Promise.resolve(true) }
  const save = (state: HardState): Promise<boolean> => {
    const text = JSON.stringify({ id, starts, store, state })
    const next = (): Promise<boolean> => write(text, state.withdrawn)
    last = { text, done: last.done.then(text === last.text ? undefined : next, next) }
    return last.done
  }

  const isWritable = await save(restored).catch(() => false) // `write` has logged the error
  if (!isWritable) return { incarnation: randomIncarnation(random), restored: initial }
  return { incarnation: `${id}.${starts}`, restored, save }
}

/**
 * Returns the function that writes both files. If a write fails, it empties the state file and resolves to false.
 *
 * @param withdrawalCopy the current content of the withdrawal file, or undefined if that is unknown
 */
function createWriter(disk: Disk, log: Logger, withdrawalCopy: string | undefined) {
  const problem = createProblemLog(log, {
    job: 'group-state',
    message: 'cannot save the state of the gateway group; a restart will need the control store',
    resolved: 'saved the state of the gateway group',
  })
  let onDisk = withdrawalCopy

  return async (text: string, withdrawn = ''): Promise<boolean> => {
    try {
      if (withdrawn !== onDisk) {
        onDisk = undefined // a write that fails may still take effect
        await disk.replace(WITHDRAWAL_FILE, encodeChecked(withdrawn))
        onDisk = withdrawn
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
}

/** Empties the state file. Unlike replacing it, this works on a full disk. */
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
