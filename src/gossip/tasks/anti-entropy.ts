/**
 * Anti-entropy: keeps a member's table in sync, whichever broadcasts it has missed.
 *
 * Once a second the member sends its version vector to one neighbour, and two more frames deliver what each
 * side lacks. Routine health reports and trends spread only this way.
 *
 * A member that is new, was disconnected or is far behind runs one full sync from a single peer. Until then
 * it requests no deltas, because every neighbour would send the same data.
 */
import { gossipLimits, TICK_MS } from '#gossip/limits.ts'
import type { Entry, Vector } from '#gossip/codec/facts.ts'
import type { FrameOf, Result } from '#gossip/codec/frames.ts'
import type { WorkParts } from './parts.ts'

/** Largest anti-entropy delta. A neighbour that is further behind does a full sync with one peer. */
const DELTA_BYTES_MAX = 512 << 10
const EXCHANGE_TICKS = 1_000 / TICK_MS
const AWAY_MS = gossipLimits.memberTimeoutMs.value

export class AntiEntropy {
  readonly #parts: WorkParts
  #exchangedMs = Number.NEGATIVE_INFINITY
  #copiedMs = 0
  #isCopying = false
  #ticks = 0
  #turn = 0
  /** The number of upcoming ticks that each run an extra exchange. */
  #hurried = 0

  constructor(parts: WorkParts) {
    this.#parts = parts
  }

  isLevel(): boolean {
    return this.#parts.clock.nowMs() - this.#exchangedMs < AWAY_MS
  }

  /** Schedules an exchange with every neighbour over the next ticks. */
  hurry(): void {
    this.#hurried = this.#parts.overlay.node.peers.active.length
  }

  tick(): void {
    const { knowledge, overlay, send, clock } = this.#parts
    const { active } = overlay.node.peers
    if (active.length === 0) return
    if (!this.isLevel()) return void this.#copy()
    if (++this.#ticks % EXCHANGE_TICKS !== 0 && this.#hurried === 0) return
    this.#hurried = Math.max(0, this.#hurried - 1)
    // Delay forgetting after a full sync, because its source may have been disconnected too.
    if (clock.nowMs() - this.#copiedMs > AWAY_MS) knowledge.forgetSilent()
    send(active[this.#turn++ % active.length] as string, { kind: 'vector', vector: knowledge.table.vector() })
  }

  take(peer: string, frame: FrameOf<'vector' | 'delta' | 'behind'>): void {
    const { knowledge, clock } = this.#parts
    const { table } = knowledge
    if (frame.kind === 'behind') this.#exchangedMs = Number.NEGATIVE_INFINITY
    else if (frame.kind === 'vector')
      this.#sendDelta(
        peer,
        table.lackedBy(frame.vector, 'all', clock.nowMs()),
        this.isLevel() ? table.wantedFrom(frame.vector) : [],
      )
    else {
      if (knowledge.learn(frame)) this.hurry()
      if (this.isLevel()) this.#exchangedMs = clock.nowMs()
      if (frame.wanted.length > 0)
        this.#sendDelta(peer, table.lackedBy(frame.wanted, 'named', clock.nowMs()), [])
    }
  }

  /** Returns all entries and settings for a peer's full sync. @throws Fault member/busy */
  giveCopy(peer: string): Result<'copy'> {
    const { knowledge, admitted, clock } = this.#parts
    admitted.admit('copy', 'sync', peer)
    return {
      entries: knowledge.table.lackedBy([], 'all', clock.nowMs()),
      settings: knowledge.settings.changes(),
    }
  }

  #sendDelta(peer: string, entries: readonly Entry[], wanted: Vector): void {
    const { knowledge, send } = this.#parts
    const isMuch = JSON.stringify(entries).length > DELTA_BYTES_MAX
    send(
      peer,
      isMuch
        ? { kind: 'behind' }
        : { kind: 'delta', entries, settings: knowledge.settings.changes(), wanted },
    )
  }

  async #copy(): Promise<void> {
    const { knowledge, overlay, admitted, ask, clock, metrics } = this.#parts
    if (this.#isCopying) return
    this.#isCopying = true
    const copy = await admitted.seek('copy', [...overlay.node.peers.active], (peer) =>
      ask(peer, { kind: 'copy' }),
    )
    this.#isCopying = false
    if (copy === undefined) return
    knowledge.learn(copy)
    this.#exchangedMs = this.#copiedMs = clock.nowMs()
    metrics.fullSyncs.add(1)
    this.hurry()
  }
}
