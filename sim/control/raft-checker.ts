/**
 * Inspects Raft state machines and checks the safety properties of Raft (paper, figure 3) and of its leader
 * leases.
 */
import type { Entry } from '#cluster/control/raft/messages.ts'
import { leasedIndex } from '#cluster/control/raft/reads.ts'
import type { Raft } from '#cluster/control/raft/state.ts'
import type { World } from '#sim/world/world.ts'

export class RaftChecker {
  /** The highest index that any member has committed. */
  commit = 0
  readonly #world: World
  readonly #leaders = new Map<number, Raft>()
  #newestTerm = 0
  /** Committed entries by index, each with the term of the first member seen to commit it. */
  readonly #committed = new Map<number, { readonly entry: Entry; readonly inTerm: number }>()
  readonly #checked = new WeakMap<Raft, number>()

  constructor(world: World) {
    this.#world = world
  }

  get elections(): number {
    return this.#leaders.size
  }

  /**
   * Checks one member against everything observed so far.
   *
   * @param nowMs the time on that member's clock
   */
  check(raft: Raft, nowMs: number): void {
    const { log, term } = raft
    for (const entry of log.between(Math.max(log.baseIndex, this.#checked.get(raft) ?? 0), log.commit)) {
      const first = this.#committed.get(entry.index)?.entry
      if (first === undefined) this.#committed.set(entry.index, { entry, inTerm: term })
      else if (first.term !== entry.term || first.data !== entry.data)
        this.#violate(raft, `committed a conflicting entry at index ${entry.index}`)
    }
    this.#checked.set(raft, log.commit)
    this.commit = Math.max(this.commit, log.commit)
    if (raft.role.kind !== 'leader') return
    if (this.#leaders.get(term) !== raft) this.#elected(raft)
    const isOvertaken = term < this.#newestTerm || log.commit < this.commit
    if (isOvertaken && leasedIndex(raft, nowMs) !== undefined)
      this.#violate(raft, 'holds a leader lease on stale state')
  }

  #elected(raft: Raft): void {
    const { log, term } = raft
    this.#world.trace.line('raft', `${raft.options.id} leads term ${term}`)
    if (this.#leaders.has(term)) this.#violate(raft, 'is the second leader of its term')
    this.#leaders.set(term, raft)
    this.#newestTerm = Math.max(this.#newestTerm, term)
    for (const { entry, inTerm } of this.#committed.values())
      if (inTerm < term && entry.index >= log.baseIndex && !log.has(entry))
        this.#violate(raft, `leads without the committed entry ${entry.index}`)
  }

  #violate({ options, term }: Raft, what: string): void {
    this.#world.violate('control', `member ${options.id} in term ${term} ${what}`)
  }
}
