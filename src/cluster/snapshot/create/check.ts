/**
 * The full check of a new snapshot, and the rule for when it may be skipped (docs/internals/snapshots.md).
 * The full check reads the snapshot back, recomputes its state root, and compares that with the block's
 * header.
 *
 * A snapshot normally only adds a layer, a set of changed rows, on top of the previous one. If the check is
 * skipped, that layer relies on the masters' proofs of its blocks.
 */
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { Retry } from '#cluster/snapshot/repository/retry.ts'
import type { ProgressRecord } from '#cluster/snapshot/repository/unfinished.ts'
import { verifySnapshot, type VerifyDeps } from '#cluster/snapshot/repository/verify.ts'
import type { Blob } from '#store/chunks/chunk.ts'
import { blobsOf, type Draft, isChecked, type Manifest } from '#store/chunks/manifest.ts'
import { Prover, type SavedProver } from '#store/chunks/state-root.ts'
import type { PinnedBlock } from './pinned-block.ts'

const REMEDY = 'rebuild a replica that takes snapshots (docs/operations/snapshots.md#if-the-check-fails)'
/** The default for the longest interval between full checks: one week. */
const CHECK_EVERY_MS = 7 * 86_400_000
/** Name of the object that records when the last snapshot that failed the check was taken. */
const FAILED = 'trials/failed'

interface CheckDeps extends VerifyDeps {
  readonly retry: Retry
  readonly record: ProgressRecord
  /** Set if the new snapshot includes a checkpoint of the feed, from which a new master can start. */
  readonly checkpointAt?: unknown
}

/** What the repository, the storage of all snapshots, already contains. */
export interface Existing {
  /** The snapshots of the same feed, newest first. */
  readonly earlier: readonly Manifest[]
  readonly isStored: (blob: Blob) => boolean
}

/**
 * Reports whether a snapshot of the block `pinned`, in a layer on top of the first of `earlier`, needs the
 * full check. It may skip the check only if an earlier snapshot that is still usable has passed it within
 * `checkEveryMs`, none has failed it in that time, and the store has applied only proven blocks since the
 * last snapshot.
 */
export async function needsCheck(
  {
    pinned: { point, read },
    takenAtMs,
    checkEveryMs = CHECK_EVERY_MS,
  }: { readonly pinned: PinnedBlock; readonly takenAtMs: number; readonly checkEveryMs?: number | undefined },
  { earlier, isStored }: Existing,
  { repository, retry, checkpointAt }: CheckDeps,
): Promise<boolean> {
  const [last] = earlier
  const checked = earlier.find(isChecked)
  if (!last || !checked) return true

  // The last checked snapshot must be usable, because replicas and masters fall back on it if later ones turn
  // out to be wrong and are withdrawn.
  if (!blobsOf(checked).every(isStored)) return true
  if (checkpointAt && !checked.checkpoint) return true

  // Run the check if the last one is too old, or if one has failed recently, because the store that caused the
  // failure may not have been rebuilt yet. A time far in the future came from a wrong clock, and does not
  // count as recent.
  const isRecent = (atMs: number): boolean => Math.abs(takenAtMs - atMs) < checkEveryMs
  const failed = await retry(() => repository.first.get(FAILED))
  if (!isRecent(checked.takenAtMs)) return true
  if (failed && isRecent(Number(fromUtf8(failed)))) return true

  // Also run it if the store has applied an unproven block since the last snapshot. The levels `root` and
  // `hash` prove a whole block. A block whose level is no longer stored counts as proven up to the `verified`
  // head, below which all blocks have reached the cluster's level.
  return read((view) => {
    for (let number = last.block.number + 1; number <= point.header.number; number++) {
      const level = view.provenance(number)?.level
      const isProven = level ? level === 'root' || level === 'hash' : number <= view.heads.verified.number
      if (!isProven) return true
    }

    // `repairedAt` is the head at which the store's state was last found to be wrong, or to be right again.
    // If that is after the last snapshot, that snapshot may have wrong state.
    return view.repairedAt > last.block.number
  })
}

/**
 * Runs the full check on a new snapshot whose manifest has not been published yet. If it fails, and the
 * previous snapshot turns out to be wrong too, it withdraws (deletes and hides) all snapshots since the last
 * checked one.
 *
 * @param earlier the snapshots of the same feed, newest first
 * @param saved the progress of an interrupted check, from which this one continues
 * @throws Fault snapshot/*
 */
export async function checkDraft(
  draft: Draft,
  { earlier, saved }: { readonly earlier: readonly Manifest[]; readonly saved?: SavedProver },
  deps: CheckDeps,
): Promise<void> {
  const { record, repository, retry } = deps
  const prover = new Prover(draft, saved)
  const [last] = earlier

  record.current = () => ({ kind: 'check', draft, prover: prover.save() })
  const failure = await failureOf(verifySnapshot(draft, { ...deps, prover }, last?.blocks)).finally(() => {
    record.current = undefined
  })
  if (failure === undefined) return

  // Record the failure, and find out whether the previous snapshot is wrong too.
  await retry(() => repository.first.put(FAILED, utf8(String(draft.takenAtMs))))
  if (!last || isChecked(last) || !(await failureOf(verifySnapshot(last, deps, last.blocks))))
    throw new Fault('snapshot/unproven', `${failure}. The store that it was taken from is wrong: ${REMEDY}`)

  const lastChecked = earlier.findIndex(isChecked)
  const unchecked = lastChecked === -1 ? earlier : earlier.slice(0, lastChecked)
  for (const { id } of unchecked) await retry(() => repository.withdraw(id))
  throw new Fault(
    'snapshot/unproven',
    `${failure}. The snapshot of block ${last.block.number} is wrong too, so replicas may serve wrong state. The ${unchecked.length} since the last full check were withdrawn: ${REMEDY}`,
  )
}

/** Awaits a verification, and returns why the snapshot is wrong, or undefined if it passed. Other errors propagate. */
async function failureOf(check: Promise<unknown>): Promise<string | undefined> {
  try {
    await check
    return undefined
  } catch (error) {
    if (faultCode(error) !== 'snapshot/unproven') throw error
    return messageOf(error)
  }
}
