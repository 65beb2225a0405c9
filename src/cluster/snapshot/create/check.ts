/**
 * The full check of a new snapshot, which recomputes its state root, and the rule for when it may be skipped.
 * A layer without the full check relies on the masters' proofs of its blocks (docs/internals/snapshots.md).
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
  /** Set if the new snapshot can start a master. */
  readonly checkpointAt?: unknown
}

/** What the repository already contains. */
export interface Existing {
  /** The snapshots of the same feed, newest first. */
  readonly earlier: readonly Manifest[]
  readonly isStored: (blob: Blob) => boolean
}

/** Reports whether a snapshot of the pinned block, in a layer on top of the first of `earlier`, needs the full check. */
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

  // Replicas and masters fall back on the last checked snapshot if later ones are withdrawn, so it must be usable.
  if (!blobsOf(checked).every(isStored)) return true
  if (checkpointAt && !checked.checkpoint) return true

  // Run the check if the last one is too old, or if one has failed recently, because the store that caused the
  // failure may not have been rebuilt yet. A time far in the future came from a wrong clock, and does not
  // count as recent.
  const isRecent = (atMs: number): boolean => Math.abs(takenAtMs - atMs) < checkEveryMs
  const failed = await retry(() => repository.first.get(FAILED))
  if (!isRecent(checked.takenAtMs)) return true
  if (failed && isRecent(Number(fromUtf8(failed)))) return true

  // Also run it if the store has applied an unproven block, or has been repaired, since the last snapshot.
  return read((view) => {
    for (let number = last.block.number + 1; number <= point.header.number; number++) {
      const level = view.provenance(number)?.level
      const isProven = level ? level === 'root' || level === 'hash' : number <= view.heads.verified.number
      if (!isProven) return true
    }
    return view.repairedAt > last.block.number
  })
}

/**
 * Runs the full check on a new snapshot. If it fails, and the previous snapshot turns out to be wrong too,
 * withdraws all snapshots since the last checked one.
 *
 * @param earlier the snapshots of the same feed, newest first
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
