/**
 * The full check of a new snapshot, which recomputes its state root, and the rule for when it may be left out. A layer
 * that is not checked rests on the masters' proofs of its blocks (decision 108).
 */
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { ProgressRecord } from '#cluster/snapshot/repository/unfinished.ts'
import { verifySnapshot, type VerifyDeps } from '#cluster/snapshot/repository/verify.ts'
import { type Draft, isChecked, lastCheckMs, type Manifest } from '#store/chunks/manifest.ts'
import { Prover, type SavedProver } from '#store/chunks/state-root.ts'
import type { PinnedBlock } from './pinned-block.ts'

const REMEDY = 'rebuild a replica that takes snapshots (docs/operations/snapshots.md#if-the-check-fails)'

/** Reports whether a snapshot of the pinned block, in a layer on top of `last`, needs the full check. */
export function needsCheck(
  { point, read }: PinnedBlock,
  last: Manifest,
  { takenAtMs, checkEveryMs }: { readonly takenAtMs: number; readonly checkEveryMs: number },
): boolean {
  // A check from the future was timed by a wrong clock.
  if (Math.abs(takenAtMs - lastCheckMs(last)) >= checkEveryMs) return true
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
 * Runs the full check. If it fails and the previous snapshot is wrong too, it withdraws all since the last checked one.
 *
 * @param earlier the snapshots of the same feed, newest first
 * @throws Fault snapshot/*
 */
export async function checkDraft(
  draft: Draft,
  { earlier, saved }: { readonly earlier: readonly Manifest[]; readonly saved?: SavedProver },
  deps: VerifyDeps & { readonly record: ProgressRecord },
): Promise<void> {
  const { record, repository } = deps
  const [prover, [last]] = [new Prover(draft, saved), earlier]
  record.current = () => ({ kind: 'check', draft, prover: prover.save() })
  const failure = await failureOf(verifySnapshot(draft, { ...deps, prover }, last?.blocks)).finally(
    () => (record.current = undefined),
  )
  if (failure === undefined) return
  if (!last || isChecked(last) || !(await failureOf(verifySnapshot(last, deps, last.blocks))))
    throw new Fault('snapshot/unproven', `${failure}. The store that it was taken from is wrong: ${REMEDY}`)
  const unchecked = earlier.filter((_, i) => !earlier.slice(0, i + 1).some(isChecked))
  for (const { id } of unchecked) await repository.withdraw(id)
  throw new Fault(
    'snapshot/unproven',
    `${failure}. The snapshot of block ${last.block.number} is wrong too, so replicas may serve wrong state. The ${unchecked.length} since the last full check were withdrawn: ${REMEDY}`,
  )
}

async function failureOf(check: Promise<unknown>): Promise<string | undefined> {
  try {
    await check
    return undefined
  } catch (error) {
    if (faultCode(error) !== 'snapshot/unproven') throw error
    return messageOf(error)
  }
}
