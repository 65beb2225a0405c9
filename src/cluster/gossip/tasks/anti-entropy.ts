/**
 * Anti-entropy: keeps a member's table of *facts*, the versioned values that members gossip about themselves,
 * in sync, whichever broadcasts it has missed.
 *
 * Once a second the member starts an *exchange*: it sends one neighbour its *version vector*, which tells how
 * recent its facts about each member are, and two `delta` messages deliver the facts that each side lacks.
 * Routine health reports and request statistics spread only this way.
 *
 * A member that is new, was disconnected or is far behind runs one *full sync*, which fetches the whole table
 * from a single peer. Until then it requests no deltas, because every neighbour would send the same data.
 */
import { gossipLimits, TICK_MS } from '#cluster/gossip/limits.ts'
import type { Entry, Vector } from '#cluster/gossip/codec/facts.ts'
import type { FrameOf, Result } from '#cluster/gossip/codec/frames.ts'
import type { TaskDeps } from './deps.ts'

/** Largest anti-entropy delta. A neighbour that is further behind does a full sync with one peer. */
const DELTA_BYTES_MAX = 512 << 10
/** Interval between routine exchanges. */
const EXCHANGE_TICKS = 1_000 / TICK_MS
/** Time without a completed exchange after which the table counts as stale, and a full sync is needed. */
const STALE_AFTER_MS = gossipLimits.memberTimeoutMs.value

export class AntiEntropy {
  readonly #deps: TaskDeps

  /** When the last exchange or full sync completed. */
  #exchangedMs = Number.NEGATIVE_INFINITY
  /** When the last full sync completed. */
  #fullSyncMs = 0
  #isSyncing = false

  /** Ticks since the last routine exchange was due. */
  #ticks = 0
  /** The number of exchanges started so far, which selects the next neighbour in round-robin order. */
  #exchanges = 0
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

  /** Starts a full sync if the table is stale, or else an exchange with the next neighbour if one is due. */
  tick(ticks: number): void {
    const { membership, gossip, send, clock } = this.#deps
    const { active } = gossip.node.peers
    if (active.length === 0) return
    if (!this.isSynced()) {
      void this.#fullSync()
      return
    }

    this.#ticks += ticks
    if (this.#ticks < EXCHANGE_TICKS && this.#expeditedTicks === 0) return
    this.#ticks %= EXCHANGE_TICKS
    this.#expeditedTicks = Math.max(0, this.#expeditedTicks - 1)

    // Do not forget silent members soon after a full sync. The peer that served it may have been disconnected
    // too, so that live members still look silent in its table.
    if (clock.nowMs() - this.#fullSyncMs > STALE_AFTER_MS) membership.forgetSilent()

    const neighbour = active[this.#exchanges % active.length] as string
    this.#exchanges++
    send(neighbour, { kind: 'vector', vector: membership.table.vector() })
  }

  onFrame(peer: string, frame: FrameOf<'vector' | 'delta' | 'behind'>): void {
    switch (frame.kind) {
      case 'vector':
        return this.#onVector(peer, frame.vector)
      case 'delta':
        return this.#onDelta(peer, frame)
      case 'behind':
        // Mark the table as stale, so that the next tick starts a full sync.
        this.#exchangedMs = Number.NEGATIVE_INFINITY
        return
    }
  }

  /** Sends the peer the facts that it lacks, and requests its newer ones unless a full sync will fetch them. */
  #onVector(peer: string, vector: Vector): void {
    const { membership, clock } = this.#deps
    const entries = membership.table.missingFrom(vector, 'all', clock.nowMs())
    const wanted = this.isSynced() ? membership.table.wantedFrom(vector) : []
    this.#sendDelta(peer, entries, wanted)
  }

  /** Merges the peer's facts, and sends it the facts that it has requested. */
  #onDelta(peer: string, delta: FrameOf<'delta'>): void {
    const { membership, clock } = this.#deps
    const isUrgent = membership.merge(delta)
    if (isUrgent) this.expedite()
    if (this.isSynced()) this.#exchangedMs = clock.nowMs()

    if (delta.wanted.length > 0)
      this.#sendDelta(peer, membership.table.missingFrom(delta.wanted, 'named', clock.nowMs()), [])
  }

  /**
   * Returns what a peer's full sync needs: all entries of the table, and each cluster-wide gossip setting that
   * has been changed from its default.
   *
   * @throws Fault member/busy
   */
  serveFullSync(peer: string): Result<'fullSync'> {
    const { membership, admission, clock } = this.#deps
    admission.admit('fullSync', 'sync', peer)
    return {
      entries: membership.table.missingFrom([], 'all', clock.nowMs()),
      settings: membership.settings.changes(),
    }
  }

  /** Sends a peer facts, and requests those in `wanted`. If they are too many, it tells the peer to do a full sync. */
  #sendDelta(peer: string, entries: readonly Entry[], wanted: Vector): void {
    const { membership, send } = this.#deps
    const isTooLarge = JSON.stringify(entries).length > DELTA_BYTES_MAX
    if (isTooLarge) send(peer, { kind: 'behind' })
    else send(peer, { kind: 'delta', entries, settings: membership.settings.changes(), wanted })
  }

  /** Fetches and merges the whole table of one neighbour, unless a full sync is already running. */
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
    this.#fullSyncMs = clock.nowMs()
    this.#exchangedMs = this.#fullSyncMs
    metrics.fullSyncs.add(1)
    this.expedite()
  }
}
