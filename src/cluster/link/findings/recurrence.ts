/**
 * The rules by which a difference between the replicas and a node becomes a finding (finding-set.ts), and by which
 * that ends. The gateways' self-check and the samples of portable calls share them.
 *
 * A finding moves load to the nodes, so one faulty node must not cause it: the difference has to recur at every
 * healthy node. A finding ends when *rechecks*, which repeat its call, no longer show that.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Finding, FindingSet } from './finding-set.ts'

/** The shortest pause between two rechecks of one finding. */
export const RECHECK_MS = 30_000
/**
 * The rechecks in a row that must agree if they cannot repeat the call at its own block. One is too few, because
 * the difference may depend on the state.
 */
export const AGREEMENTS_MIN = 10
/**
 * How long a node that has contradicted another still counts while it is away. Without that, a faulty node would
 * decide alone whenever the other one is under maintenance.
 */
const WITNESS_MS = 3_600_000

/**
 * How one healthy node compares with the replicas. It `abstains` if it cannot serve the call at all, and the
 * outcome is `unclear` if it may on another try.
 */
export type NodeOutcome = 'same' | 'different' | 'abstains' | 'unclear'
/** How all healthy nodes compare with the replicas. With `disputed`, some agree and others differ. */
export type Verdict = 'same' | 'different' | 'disputed' | 'unclear'

/** When a finding is rechecked next, and how many of its rechecks in a row have agreed. */
interface Recheck {
  dueMs: number
  agreements: number
}

/** Judges comparisons, and schedules the rechecks of a set of findings. */
export class Recurrence<Evidence> {
  readonly #findings: FindingSet<Evidence>
  readonly #clock: Clock
  /** When each node last agreed with the replicas on a call for which another node differed. */
  readonly #witnesses = new Map<string, number>()
  #rechecks = new Map<string, Recheck>()

  constructor(findings: FindingSet<Evidence>, clock: Clock) {
    this.#findings = findings
    this.#clock = clock
  }

  /** Combines the outcomes of one call at all healthy nodes, by the addresses of their masters. */
  judge(outcomes: ReadonlyMap<string, NodeOutcome>): Verdict {
    const nowMs = this.#clock.nowMs()
    const { same = [], different = [], unclear = [] } = Object.groupBy(outcomes, ([, outcome]) => outcome)

    if (same.length > 0 && different.length > 0) {
      for (const [address] of same) this.#witnesses.set(address, nowMs)
      return 'disputed'
    }
    if (same.length > 0) return 'same'

    for (const [address, atMs] of this.#witnesses)
      if (nowMs >= atMs + WITNESS_MS) this.#witnesses.delete(address)
    const lacksWitness = this.#witnesses.keys().some((address) => !outcomes.has(address))
    return different.length === 0 || unclear.length > 0 || lacksWitness ? 'unclear' : 'different'
  }

  /**
   * Returns the finding whose recheck has been due for longest, if any, and schedules its next one.
   *
   * @param isCheckable selects the findings that take part
   */
  nextRecheck(isCheckable: (evidence: Evidence) => boolean): Finding<Evidence> | undefined {
    const nowMs = this.#clock.nowMs()
    const findings = this.#findings.list()
    const rechecks = new Map<string, Recheck>()
    let next: { readonly finding: Finding<Evidence>; readonly recheck: Recheck } | undefined

    for (const finding of findings) {
      const recheck = this.#rechecks.get(finding.key) ?? { dueMs: nowMs + RECHECK_MS, agreements: 0 }
      rechecks.set(finding.key, recheck)
      const isFirst = recheck.dueMs <= nowMs && recheck.dueMs < (next?.recheck.dueMs ?? Infinity)
      if (isFirst && isCheckable(finding.evidence)) next = { finding, recheck }
    }
    this.#rechecks = rechecks

    if (next !== undefined) next.recheck.dueMs = nowMs + RECHECK_MS
    return next?.finding
  }

  /**
   * Records the outcome of a recheck, and ends its finding if that suffices.
   *
   * @param agreement `exact` if the call has agreed at its own block, `newer` if it has at a later one, and `none`
   * if it still differs
   */
  noteRecheck(key: string, agreement: 'exact' | 'newer' | 'none'): void {
    const recheck = this.#rechecks.get(key)
    if (recheck === undefined) return

    recheck.agreements = agreement === 'none' ? 0 : recheck.agreements + 1
    if (agreement !== 'exact' && recheck.agreements < AGREEMENTS_MIN) return

    this.#rechecks.delete(key)
    this.#findings.end([key])
  }
}
