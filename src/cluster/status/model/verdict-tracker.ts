/**
 * Tracks the cluster's `Verdict` (its health summary) over time, so that it keeps naming the first cause of
 * an outage until that cause is resolved.
 *
 * For example, a master that is down makes the feed silent and the head old, and a master that restarts is
 * briefly without its node. Such symptoms do not replace the cause while it lasts. They also outlast it by a
 * few seconds, during which the cluster is reported as recovering.
 */
import type { Verdict } from '#cluster/status/contract.ts'
import type { Problem } from '#cluster/status/problems.ts'
import { computeVerdict, type VerdictInput } from '#cluster/status/verdict.ts'

/** Time after the end of a cause for which its symptoms are not reported as a new problem. */
const RECOVERY_MS = 5_000
/** The problems that are observed directly, and so are remembered as the cause of an outage. */
const CAUSES: readonly Problem[] = ['mastersDiffer', 'clientDown', 'feedStalled', 'noMaster']
/** The problems that may be only a consequence of one of the `CAUSES`. A problem can be in both lists. */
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
  /** The cause of the current outage, when it began, and when it was last observed. */
  #cause: { readonly problem: Problem; readonly since: number; readonly lastAt: number } | undefined
  /** The last title, without its time estimate, and when it first appeared. */
  #shown = { title: '', at: 0 }

  /**
   * Returns the `Verdict` at time `at`. If the start of its problem is unknown, it is dated from its first
   * appearance.
   */
  next(input: VerdictInput, at: number): Verdict {
    const cause = this.#cause
    const { problem, ...verdict } = computeVerdict(input, cause?.problem)

    // Report a recovery instead of a new problem while the symptoms of a cause that has just ended remain.
    const isSymptom = problem !== undefined && problem !== cause?.problem && SYMPTOMS.includes(problem)
    if (cause !== undefined && isSymptom && verdict.level === 'critical' && at - cause.lastAt < RECOVERY_MS) {
      const effect = `Reads are served at block ${input.served?.number.toLocaleString('en')} until new blocks arrive.`
      return { level: verdict.level, title: 'Recovering', effect, since: cause.since, advice: null }
    }

    // Compare titles without the estimated time left, which changes while the problem stays the same.
    const title = verdict.title.replace(/: about .* left$/, '')
    if (title !== this.#shown.title) this.#shown = { title, at }
    const since = verdict.since ?? this.#shown.at

    this.#cause =
      problem !== undefined && CAUSES.includes(problem) ? { problem, since, lastAt: at } : undefined
    return { ...verdict, since }
  }
}
