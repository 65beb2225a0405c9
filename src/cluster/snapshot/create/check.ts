/**
 * The full check, which every snapshot has before it is published (docs/internals/snapshots.md). It reads the
 * snapshot back, recomputes its state root, and compares that with the block's header.
 *
 * Releases up to 0.4.0 also published snapshots without it. A new snapshot may build on one of those, and so
 * find it wrong.
 */
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { Retry } from '#cluster/snapshot/repository/retry.ts'
import type { ProgressRecord } from '#cluster/snapshot/repository/unfinished.ts'
import { verifySnapshot, type VerifyDeps } from '#cluster/snapshot/repository/verify.ts'
import { type Draft, isChecked, type Manifest } from '#store/chunks/manifest.ts'
import { Prover, type SavedProver } from '#store/chunks/state-root.ts'

const REMEDY = 'the replica now checks and repairs itself (docs/operations/snapshots.md#if-the-check-fails)'

interface CheckDeps extends VerifyDeps {
  readonly retry: Retry
  readonly record: ProgressRecord
  /** Makes the replica whose store the snapshot was taken from check its own state. */
  readonly accuse: (reason: string) => void
}

/**
 * Runs the full check on a new snapshot whose manifest has not been published yet. If it fails, it accuses
 * the replica. If the previous snapshot has had no full check and turns out to be wrong too, it also withdraws
 * (deletes and hides) all snapshots since the last checked one.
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

  deps.accuse(`a snapshot of block ${draft.block.number} has failed its check: ${failure}`)

  if (!last || isChecked(last) || !(await failureOf(verifySnapshot(last, deps, last.blocks))))
    throw new Fault(
      'snapshot/unproven',
      `${failure}. The store that it was taken from is wrong, and ${REMEDY}`,
    )

  const lastChecked = earlier.findIndex(isChecked)
  const unchecked = lastChecked === -1 ? earlier : earlier.slice(0, lastChecked)
  for (const { id } of unchecked) await retry(() => repository.withdraw(id))
  throw new Fault(
    'snapshot/unproven',
    `${failure}. The snapshot of block ${last.block.number} is wrong too, so replicas may serve wrong state. The ${unchecked.length} since the last full check were withdrawn, and ${REMEDY}`,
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
