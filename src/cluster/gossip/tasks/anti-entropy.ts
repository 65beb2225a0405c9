/**
 * Anti-entropy: keeps a member's table in sync, whichever broadcasts it has missed.
 *
 * Once a second the member sends its version vector to one neighbour, and two more frames deliver what each
 * side lacks. Routine health reports and trends spread only this way.
 *
 * A member that is new, was disconnected or is far behind runs one full sync from a single peer. Until then
 * it requests no deltas, because every neighbour would send the same data.
 */
import { gossipLimits, TICK_MS } from '#cluster/gossip/limits.ts'
import type { Entry, Vector } from '#cluster/gossip/codec/facts.ts'
import type { FrameOf, Result } from '#cluster/gossip/codec/frames.ts'
import type { TaskDeps } from './deps.ts'

/** Largest anti-entropy delta. A neighbour that is further behind does a full sync with one peer. */
const DELTA_BYTES_MAX = 512 << 10
const EXCHANGE_TICKS = 1_000 / TICK_MS
const STALE_AFTER_MS = gossipLimits.memberTimeoutMs.value

export class AntiEntropy {
  readonly #deps: TaskDeps
  #exchangedMs = Number.NEGATIVE_INFINITY
  #fullSyncMs = 0
  #isSyncing = false
  #ticks = 0
  #turn = 0
  /** The number of upcoming ticks that each run an extra exchange. */
  #expeditedTicks = 0

  constructor(deps: TaskDeps) {
    this.#deps = deps
  }

  isSynced(): boolean {
    return this.#deps.clock.nowMs() - this.#exchangedMs < STALE_AFTER_MS
  }

  /** Schedules an exchange with every neighbour over the next ticks. */
  expedite(): void {
    this.#expeditedTicks = this.#deps.gossip.node.peers.active.length
  }

  /** Returns true if only routine exchanges are due. */
  isIdle(): boolean {
    return this.#expeditedTicks === 0 && this.isSynced()
  }

  tick(ticks: number): void {
    const { membership, gossip, send, clock } = this.#deps
    const { active } = gossip.node.peers
    if (active.length === 0) return
    if (!this.isSynced()) return void this.#fullSync()
    if ((this.#ticks += ticks) < EXCHANGE_TICKS && this.#expeditedTicks === 0) return
    this.#ticks %= EXCHANGE_TICKS
    this.#expeditedTicks = Math.max(0, this.#expeditedTicks - 1)
    // Delay forgetting after a full sync, because its source may have been disconnected too.
    if (clock.nowMs() - this.#fullSyncMs > STALE_AFTER_MS) membership.forgetSilent()
    send(active[this.#turn++ % active.length] as string, {
      kind: 'vector',
      vector: membership.table.vector(),
    })
  }

  onFrame(peer: string, frame: FrameOf<'vector' | 'delta' | 'behind'>): void {
    const { membership, clock } = this.#deps
    const { table } = membership
    if (frame.kind === 'behind') this.#exchangedMs = Number.NEGATIVE_INFINITY
    else if (frame.kind === 'vector')
      this.#sendDelta(
        peer,
        table.missingFrom(frame.vector, 'all', clock.nowMs()),
        this.isSynced() ? table.wantedFrom(frame.vector) : [],
      )
    else {
      if (membership.merge(frame)) this.expedite()
      if (this.isSynced()) this.#exchangedMs = clock.nowMs()
      if (frame.wanted.length > 0)
        this.#sendDelta(peer, table.missingFrom(frame.wanted, 'named', clock.nowMs()), [])
    }
  }

  /** Returns all entries and settings for a peer's full sync. @throws Fault member/busy */
  serveFullSync(peer: string): Result<'fullSync'> {
    const { membership, admission, clock } = this.#deps
    admission.admit('fullSync', 'sync', peer)
    return {
      entries: membership.table.missingFrom([], 'all', clock.nowMs()),
      settings: membership.settings.changes(),
    }
  }

  #sendDelta(peer: string, entries: readonly Entry[], wanted: Vector): void {
    const { membership, send } = this.#deps
    const isTooLarge = JSON.stringify(entries).length > DELTA_BYTES_MAX
    send(
      peer,
      isTooLarge
        ? { kind: 'behind' }
        : { kind: 'delta', entries, settings: membership.settings.changes(), wanted },
    )
  }

  async #fullSync(): Promise<void> {
    const { membership, gossip, admission, sendRequest, clock, metrics } = this.#deps
    if (this.#isSyncing) return
    this.#isSyncing = true
    const copy = await admission.syncFromAny('fullSync', [...gossip.node.peers.active], (peer) =>
      sendRequest(peer, { kind: 'fullSync' }),
    )
    this.#isSyncing = false
    if (copy === undefined) return
    membership.merge(copy)
    this.#exchangedMs = this.#fullSyncMs = clock.nowMs()
    metrics.fullSyncs.add(1)
    this.expedite()
  }
}
