/**
 * What a gateway keeps on disk, like Raft's hard state, so that its next incarnation can take its place without the
 * control store (rules A7 to A9 in `head/leases/README.md`).
 *
 * The file's first line names the incarnation that has withdrawn, which is dangerous to forget. The second has the
 * rest, which is dangerous if it is stale.
 *
 * Invariant: once `save` has resolved, the file has that state or a later one, or no second line.
 */
import * as v from 'valibot'
import type { Commitments } from '#gateway/head/leases/authority.ts'
import type { Peer } from '#gateway/head/leases/messages.ts'
import { createProblemLog, type Logger } from '#io/logger.ts'
import type { Random } from '#io/random.ts'
import type { Disk } from '#io/storage/disk.ts'
import { toHex, utf8 } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import { integer } from '#lib/schema.ts'
import { decodeUtf8Lossy } from '#lib/utf8-lossy.ts'
import { peerShape, termShape, type Transfer, transferShape } from './codec.ts'

const FILE = 'hard-state'
const NEWLINE = 0x0a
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
  const [first, second] = decodeUtf8Lossy((await disk.readAll(FILE)) ?? new Uint8Array()).split('\n')
  const parsed = v.safeParse(fileShape, second)
  const own = parsed.success && parsed.output.store === store ? parsed.output : undefined
  const [id, starts] = [own?.id ?? randomIncarnation(random), (own?.starts ?? 0) + 1]
  const initial = { term: 0, peers: [], withdrawn: first || undefined }
  const restored = { ...initial, ...own?.state } as HardState
  const problem = createProblemLog(log, {
    job: 'group-state',
    message: 'cannot save the state of the gateway group; a restart will need the control store',
    resolved: 'saved the state of the gateway group',
  })
  const write = async (text: string): Promise<boolean> => {
    try {
      await disk.replace(FILE, utf8(text))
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
  const save = ({ withdrawn = '', ...state }: HardState): Promise<boolean> => {
    const text = `${withdrawn}\n${JSON.stringify({ id, starts, store, state })}`
    const next = (): Promise<boolean> => write(text)
    last = { text, done: last.done.then(text === last.text ? undefined : next, next) }
    return last.done
  }
  return (await save(restored).catch(() => false)) // `write` has logged the error
    ? { incarnation: `${id}.${starts}`, restored, save }
    : { incarnation: randomIncarnation(random), restored: initial }
}

/** Removes the file's second line, which needs no free space. */
async function truncate(disk: Disk): Promise<void> {
  const bytes = await disk.readAll(FILE)
  if (bytes === undefined) return
  const file = await disk.open(FILE)
  try {
    await file.truncate(bytes.indexOf(NEWLINE) + 1)
    await file.sync()
  } finally {
    await file.close()
  }
  await disk.syncDirectory()
}
