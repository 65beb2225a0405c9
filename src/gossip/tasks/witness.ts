/**
 * The gossip failure detector. A member votes against another only after two of its own probes have failed.
 *
 * It probes in three cases:
 * - A neighbour's connection has broken.
 * - A member has some votes, but too few. Random members probe it, because its other neighbours may be dead.
 * - A member has just been marked failing. Every member then probes its successor by address, because a
 *   member may have died together with all its neighbours.
 */
import { faultCode } from '#lib/fault.ts'
import { type Known, VOTE_WINDOW_MS } from '#gossip/membership/health.ts'
import { noAnswer } from '#gossip/net/asks.ts'
import { VOTES_MAX } from '#gossip/codec/facts.ts'
import type { WorkParts } from './parts.ts'

const PROBES_MAX = 8
/** The expected number of members in the cluster that probe a suspect in one tick. */
const WITNESSES_PER_TICK = 2

export class Witness {
  readonly #parts: WorkParts
  readonly #contacts: readonly string[]
  readonly #probing = new Set<string>()
  #hasNewVotes = false
  #failing = 0

  constructor(contacts: readonly string[], parts: WorkParts) {
    this.#contacts = contacts
    this.#parts = parts
  }

  tick(): void {
    const { knowledge, overlay } = this.#parts
    const [alive, failing] = [knowledge.others('alive'), knowledge.others('failing')]
    for (const { owner, reporters } of alive)
      if (reporters.size > 0 && !reporters.has(knowledge.self) && this.#isDrawn(WITNESSES_PER_TICK, alive))
        void this.probe(owner)
    if (failing.length > this.#failing) {
      const ring = alive.map(({ owner }) => owner).sort()
      void this.probe(ring.find((owner) => owner > knowledge.self) ?? ring[0] ?? '')
    }
    this.#failing = failing.length
    if (alive.length > 0) this.#callApart(alive, failing)
    if (!this.#hasNewVotes) return
    this.#hasNewVotes = false
    overlay.broadcast({
      kind: 'entry',
      entry: knowledge.tell('votes', knowledge.own.facts.votes?.value ?? []),
    })
  }

  async probe(peer: string): Promise<void> {
    const { rows } = this.#parts.knowledge.table
    const row = rows.get(peer)
    if (row === undefined || row.card.hasLeft || this.#probing.has(peer) || this.#probing.size >= PROBES_MAX)
      return
    this.#probing.add(peer)
    const answers = (await this.#answers(peer)) || (await this.#answers(peer))
    this.#probing.delete(peer)
    if (!answers && rows.get(peer)?.incarnation === row.incarnation) this.vote(peer)
  }

  /** Records a failure vote. All votes of one tick are sent in one broadcast. */
  vote(against: string): void {
    const { knowledge, metrics, log } = this.#parts
    const target = knowledge.table.rows.get(against)
    if (target === undefined) return
    const atMs = knowledge.upMs()
    const others = knowledge.own.facts.votes?.value.filter(
      (vote) => vote.against !== against && atMs - vote.atMs < VOTE_WINDOW_MS,
    )
    knowledge.tell(
      'votes',
      [...(others ?? []), { against, incarnation: target.incarnation, atMs }].slice(-VOTES_MAX),
    )
    this.#hasNewVotes = true
    metrics.failureVotes.add(1)
    log.debug('member is unreachable; voting against it', { name: target.card.name, address: against })
  }

  /**
   * Dials members that are not known to be alive. One that responds is on the other side of a healed
   * partition.
   */
  #callApart(alive: readonly Known[], failing: readonly Known[]): void {
    const { overlay, admitted, knowledge } = this.#parts
    const isApart = (peer: string): boolean => !alive.some(({ owner }) => owner === peer)
    const apart = [
      ...this.#contacts.filter(isApart),
      ...failing.map(({ owner }) => owner),
      ...knowledge.lost(),
    ]
    for (const address of admitted.toScan('probe', apart))
      if (this.#isDrawn(WITNESSES_PER_TICK * apart.length, alive)) void overlay.join(address, isApart)
  }

  /** Selects this member at random, so that about `count` of these members are selected. */
  #isDrawn(count: number, of: readonly Known[]): boolean {
    return this.#parts.random.unit() * of.length < count
  }

  /** Probes a peer once. A peer that rejects the probe as busy is alive. */
  #answers(peer: string): Promise<boolean> {
    return this.#parts.ask(peer, { kind: 'scan', work: 'probe' }).then(
      () => true,
      (thrown: unknown) => noAnswer(thrown) ?? faultCode(thrown) === 'member/rejected',
    )
  }
}
