/**
 * The accounts for which a master's samples have shown portable calls to be wrong
 * (docs/internals/portable-calls.md#sampling). A *sample* repeats a served call at the node. If the results
 * differ, one *culprit* is *refuted*: the sender, a contract that the call reaches, or its recipient. Calls
 * that involve a culprit then go to the node.
 *
 * Several unrelated differences suspend portable calls, because they suggest that the chain differs in a way
 * that replicas cannot detect. The master starts a new list when the node's behaviour changes, as at a fork
 * or an upgrade.
 */
import type { Sample } from '#ethereum/chain/call-profile.ts'
import { type ClearResponse, type Culprit, shorten } from './node-checks.ts'

/**
 * The most culprits of one kind. Each kind has its own list, so that many senders cannot push out a contract.
 */
const CULPRITS_MAX = 1_024
/** How many unrelated differences within an hour suspend portable calls. */
const DIFFERENCES_MAX = 5
const HOUR_MS = 3_600_000

export interface Difference {
  readonly sample: Sample
  readonly theirs: ClearResponse
  readonly blockNumber: number
  readonly atMs: number
}

/** The refuted keys of one master, and the last difference for its operator. */
export class Refutations {
  /** The keys of each kind of culprit, oldest first. */
  readonly #culprits = {
    sender: new Set<string>(),
    contract: new Set<string>(),
    recipient: new Set<string>(),
  }
  /** The differences of the last hour that count toward a suspension, with the accounts of their calls. */
  #unrelated: { readonly atMs: number; readonly accounts: ReadonlySet<string> }[] = []
  #last: { readonly atMs: number; readonly text: string } | undefined
  #isSuspended = false

  get isSuspended(): boolean {
    return this.#isSuspended
  }

  /** Describes the last difference. */
  get lastText(): string | undefined {
    return this.#last?.text
  }

  /** Returns true while an operator should look at a difference. */
  needsAttention(nowMs: number): boolean {
    return this.#last !== undefined && (this.#isSuspended || nowMs < this.#last.atMs + HOUR_MS)
  }

  keys(): string[] {
    return Object.values(this.#culprits).flatMap((keys) => [...keys])
  }

  /** Refutes a culprit, in place of the oldest of its kind if there are too many. */
  refute({ kind, key }: Culprit): void {
    const keys = this.#culprits[kind].add(key)
    if (keys.size > CULPRITS_MAX) keys.delete(keys.values().next().value as string)
  }

  /**
   * Records that the node's response to a served call has differed, refutes the culprit, and may suspend
   * portable calls.
   */
  addDifference({ sample, theirs, blockNumber, atMs }: Difference, culprit: Culprit): void {
    const request = shorten(JSON.stringify(sample.call))
    const ours = `${sample.isRevert ? 'revert' : 'result'} ${shorten(sample.output)}`
    const text = `eth_call ${request} at block ${blockNumber}: the node has ${theirs.kind} ${shorten(theirs.text)}, and a replica served ${ours}. Refuted: ${culprit.key}`
    this.#last = { atMs, text }
    this.refute(culprit)

    // Do not count differences that a caller could provoke with any number of accounts: an error, which may
    // be the node's policy for one address, a difference whose culprit is the sender, and one under the
    // caller's overrides.
    if (theirs.kind === 'error' || culprit.kind === 'sender' || sample.overrides !== undefined) return

    // Count calls that share an account only once, because a caller could wrap a single cause in any number
    // of contracts. Without `parts`, the accounts are unknown, and a caller can make that program halt.
    if (sample.parts === undefined) return
    const keys = [sample.recipient, ...sample.parts.callees]
    const accounts = new Set(keys.map((key) => /0x[\da-f]{40}/.exec(key)?.[0] ?? key))
    this.#unrelated = this.#unrelated.filter((earlier) => earlier.atMs > atMs - HOUR_MS)
    const isRelated = this.#unrelated.some((earlier) =>
      [...accounts].some((one) => earlier.accounts.has(one)),
    )
    if (!isRelated) this.#unrelated.push({ atMs, accounts })
    this.#isSuspended = this.#unrelated.length >= DIFFERENCES_MAX
  }
}
