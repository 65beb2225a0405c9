/**
 * Follows the verdict over time, so that it keeps the first cause of an outage until that is resolved.
 *
 * A master that is down makes the feed silent and the head old, and one that restarts has no node for a
 * moment. Such symptoms do not replace the cause while it lasts. They also outlast it by a few seconds, during which the
 * verdict says that the cluster is recovering.
 */
import type { Verdict } from '#cluster/status/contract.ts'
import type { Problem } from '#cluster/status/problems.ts'
import { computeVerdict, type VerdictInput } from '#cluster/status/verdict.ts'

/** Time after the end of a cause for which its symptoms are not reported as a new problem. */
const RECOVERY_MS = 5_000
/** Problems that are observed directly. */
const CAUSES: readonly Problem[] = ['mastersDiffer', 'clientDown', 'feedStalled', 'noMaster']
const SYMPTOMS: readonly Problem[] = [
  'clientDown',
  'chainStalled',
  'feedStalled',
  'allImpaired',
  'mastersStalled',
  'headBehind',
  'gatewayLags',
  'headStale',
  'noMasterReachable',
]

export class VerdictTracker {
  #cause: { readonly problem: Problem; readonly since: number; readonly lastAt: number } | undefined
  #shown = { title: '', at: 0 }

  /** Returns the verdict at time `at`. One whose start is unknown is dated from when it first appeared. */
  next(input: VerdictInput, at: number): Verdict {
    const cause = this.#cause
    const { problem, ...verdict } = computeVerdict(input, cause?.problem)
    const isSymptom = problem !== undefined && problem !== cause?.problem && SYMPTOMS.includes(problem)
    if (cause !== undefined && isSymptom && verdict.level === 'critical' && at - cause.lastAt < RECOVERY_MS) {
      const effect = `Reads are served at block ${input.served?.number.toLocaleString('en')} until new blocks arrive.`
      return { level: verdict.level, title: 'Recovering', effect, since: cause.since, advice: null }
    }
    // An estimate changes the title, but not the problem.
    const title = verdict.title.replace(/: about .* left$/, '')
    if (title !== this.#shown.title) this.#shown = { title, at }
    const since = verdict.since ?? this.#shown.at
    this.#cause =
      problem !== undefined && CAUSES.includes(problem) ? { problem, since, lastAt: at } : undefined
    return { ...verdict, since }
  }
}
