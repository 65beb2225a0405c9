/**
 * The gossip driver: runs the state machine of one gossip node (node.ts) over real connections. A *node* here
 * is a gossip member. Its machine combines HyParView, which chooses a few *neighbours*, and Plumtree, which
 * broadcasts through them.
 *
 * At each periodic *tick*, the driver sends keep-alives and drops silent neighbours. While the node has none,
 * it dials a *contact*, an address through which it may join. While the membership is stable, a node is
 * *idle*, and ticks less often.
 */
import { toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import { type Logger, createProblemLog, type ProblemLog } from '#base/io/logger.ts'
import type { Random } from '#base/io/random.ts'
import { PEER_OPTIONS } from '#cluster/gossip/hyparview/messages.ts'
import { PeerSets } from '#cluster/gossip/hyparview/peer-sets.ts'
import { TREE_OPTIONS } from '#cluster/gossip/plumtree/messages.ts'
import { Trees } from '#cluster/gossip/plumtree/trees.ts'
import { IDLE_TICK_MS, PROBE_TIMEOUT_MS, TICK_MS } from '#cluster/gossip/limits.ts'
import type { BroadcastPayload } from '#cluster/gossip/codec/frames.ts'
import type { Links } from './links.ts'
import { type NodeEffect, type NodeEvent, type GossipNode, stepNode } from './node.ts'
import { onTick } from '#base/io/ticks.ts'

/** Bounds of the time without a message after which a neighbour is replaced and probed. */
const NEIGHBOUR_TIMEOUT_MS = { min: 4 * TICK_MS, max: PROBE_TIMEOUT_MS }
/** Extra ticks before a new neighbour times out, because it may have to be dialled first. */
const GRACE_TICKS = PROBE_TIMEOUT_MS / TICK_MS
/**
 * Interval between HyParView's *cycles*, in which a node replaces missing neighbours and trades backup
 * addresses with a peer.
 */
const CYCLE_TICKS = 10_000 / TICK_MS
/** A node with fewer than three neighbours runs a cycle this soon after it has lost one. */
const EARLY_CYCLE_TICKS = 2
/**
 * Ticks of isolation before an unreachable contact is logged, because processes start in any order. Until
 * then a contact is dialled at every tick.
 */
const QUIET_TICKS = 10_000 / TICK_MS
/** Interval between dials once the node has been isolated for `QUIET_TICKS`. */
const SLOW_DIAL_TICKS = 1_000 / TICK_MS
/** How late a timer or a keep-alive may be before that counts as a pause or as silence. */
const JITTER_MS = 50
/** Maximum number of concurrent dials to join through. */
const DIALS_MAX = 4
const INCARNATION_ID_BYTES = 8

export interface GossipDriverDeps {
  readonly links: Links
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** Addresses through which the node may join. */
  readonly contacts: () => readonly string[]
  /** Called with the advertised address of the member that has responded at an address. */
  readonly onReached: (address: string, peer: string) => void
  readonly onBroadcast: (payload: BroadcastPayload) => void
  readonly onNeighbour: (peer: string) => void
  /** Called when a neighbour's connection breaks or times out. */
  readonly onNeighbourLost: (peer: string) => void
  /**
   * Called when a neighbour has announced a broadcast whose content could not be fetched. The member must
   * then get that content by comparing its data with its neighbours' (anti-entropy).
   */
  readonly onMissed: () => void
  /** Called when a contact belongs to another cluster, has another secret, or is not a gossip member. */
  readonly onRejected: (fault: Fault) => void
}

export class GossipDriver {
  readonly node: GossipNode<string, BroadcastPayload>
  readonly #deps: GossipDriverDeps
  readonly #isolation: ProblemLog

  /** A random prefix for the ids that this process creates, and the number of ids so far. */
  readonly #incarnationId: string
  #ids = 0

  /** For each neighbour, the ticks from its last message to the last tick. It is negative if the message came later. */
  readonly #silentTicks = new Map<string, number>()
  /** The addresses that `join` is dialling. */
  readonly #dialling = new Set<string>()

  #tickedMs = -Infinity
  /** The interval with which the next tick was scheduled. */
  #intervalMs = TICK_MS
  #ticksIsolated = 0
  #ticksToCycle: number

  /** Runs an early tick when a neighbour would time out before the next regular one. */
  #timeoutTimer: Timer | undefined
  /** The timer that Plumtree has requested with a `wake` effect. */
  #wakeTimer: Timer | undefined
  #isClosed = false

  constructor(self: string, deps: GossipDriverDeps) {
    const { random, log } = deps
    this.node = {
      peers: new PeerSets(self, PEER_OPTIONS, random),
      trees: new Trees(self, TREE_OPTIONS, random),
    }

    this.#deps = deps
    this.#incarnationId = toHex(random.bytes(INCARNATION_ID_BYTES))
    this.#ticksToCycle = EARLY_CYCLE_TICKS + random.unit() * CYCLE_TICKS
    this.#isolation = createProblemLog(log, {
      message: 'cannot reach any gossip member: check --join',
      resolved: 'joined the gossip network',
    })
  }

  /** Returns an id that is unique across processes and restarts. */
  newId(): string {
    return `${this.#incarnationId}/${this.#ids++}`
  }

  broadcast(payload: BroadcastPayload): void {
    this.step({ kind: 'broadcast', id: this.newId(), payload })
  }

  /** Passes an event to the state machine, and runs the resulting effects. */
  step(event: NodeEvent<string, BroadcastPayload>): void {
    if (this.#isClosed) return
    for (const effect of stepNode(this.node, event, this.#deps.clock.nowMs())) this.#runEffect(effect)
  }

  /** Records that a message has arrived from the peer, and cancels the early tick if no timeout needs it any more. */
  markActive(peer: string): void {
    if (this.#silentTicks.has(peer)) this.#silentTicks.set(peer, -this.ticksPassed())
    if (this.#untilTimeoutMs() >= this.#intervalMs) this.#timeoutTimer?.cancel()
  }

  /** Handles the loss of a peer, whose connection has broken or timed out. */
  lost(peer: string): void {
    const wasNeighbour = this.#silentTicks.has(peer)
    this.step({ kind: 'peerLost', peer })
    if (wasNeighbour) this.#deps.onNeighbourLost(peer)
  }

  /**
   * Returns the time since the last tick, in regular ticks. A pause of this process counts as only one tick.
   */
  ticksPassed(): number {
    const passedMs = this.#deps.clock.nowMs() - this.#tickedMs
    return passedMs > this.#intervalMs + JITTER_MS ? 1 : passedMs / TICK_MS
  }

  /**
   * Schedules the next tick. It uses the idle interval if this member may idle, and if all neighbours support
   * that and have sent a message recently. The tick runs earlier if a neighbour would time out before it.
   */
  schedule(mayIdle: boolean, tick: () => void): Timer {
    const { clock, links } = this.#deps
    const isIdle =
      mayIdle &&
      [...this.#silentTicks].every(
        ([peer, ticks]) => ticks * TICK_MS < IDLE_TICK_MS + JITTER_MS && links.allowsIdling(peer),
      )
    this.#intervalMs = isIdle ? IDLE_TICK_MS : TICK_MS

    const leftMs = this.#untilTimeoutMs()
    this.#timeoutTimer = leftMs < this.#intervalMs ? clock.after(Math.ceil(leftMs), tick) : undefined
    const timers = [onTick(clock, this.#intervalMs, tick), this.#timeoutTimer]
    return { cancel: () => timers.forEach((timer) => timer?.cancel()) }
  }

  /** Returns the time from the last tick until the first neighbour times out. */
  #untilTimeoutMs(): number {
    const ticksLeft = [...this.#silentTicks].map(([peer, ticks]) => this.#silentTicksMax(peer) - ticks)
    return TICK_MS * Math.min(...ticksLeft)
  }

  /** Runs the periodic work. `ticks` is the time since the last call, as `ticksPassed` returns it. */
  tick(ticks: number): void {
    this.#tickedMs = this.#deps.clock.nowMs()

    // Drop the neighbours that have timed out, and send keep-alives to the remaining ones.
    for (const [peer, before] of this.#silentTicks) {
      this.#silentTicks.set(peer, before + ticks)
      if (before + ticks < this.#silentTicksMax(peer)) continue
      this.#deps.links.drop(peer)
      this.lost(peer)
    }
    this.step({ kind: 'probe' })

    // Look for a contact while there are no neighbours.
    if (this.#silentTicks.size > 0) {
      this.#ticksIsolated = 0
    } else {
      this.#ticksIsolated++
      const isDialDue = this.#ticksIsolated < QUIET_TICKS || this.#ticksIsolated % SLOW_DIAL_TICKS === 0
      if (isDialDue) this.#findContact()
    }

    this.#ticksToCycle -= ticks
    if (this.#ticksToCycle > 0) return
    this.#ticksToCycle = CYCLE_TICKS
    this.step({ kind: 'cycle' })
  }

  /** Joins through the member at `address`, if it responds and `isWanted` accepts it. */
  async join(address: string, isWanted: (peer: string) => boolean = () => true): Promise<void> {
    if (this.#dialling.has(address) || this.#dialling.size >= DIALS_MAX) return

    this.#dialling.add(address)
    try {
      const peer = await this.#deps.links.connect(address)
      this.#deps.onReached(address, peer)
      if (isWanted(peer)) this.step({ kind: 'contactFound', peer })
    } catch (error) {
      if (!(error instanceof Fault)) throw error

      const message = error.message.includes(address) ? error.message : `${address}: ${error.message}`
      if (error.code.startsWith('handshake/'))
        this.#deps.onRejected(new Fault(error.code, message, { address }))
      if (this.#ticksIsolated >= QUIET_TICKS) this.#isolation.report({ error: error.message })
    } finally {
      this.#dialling.delete(address)
    }
  }

  close(): void {
    this.#isClosed = true
    this.#wakeTimer?.cancel()
  }

  /**
   * Returns the ticks of silence after which a neighbour times out: one tick and three round-trip timeouts,
   * within `NEIGHBOUR_TIMEOUT_MS`. The limit leaves time for TCP to retransmit a keep-alive twice, or once if
   * the neighbour is idle and therefore sends them less often.
   */
  #silentTicksMax(peer: string): number {
    const { min, max } = NEIGHBOUR_TIMEOUT_MS
    const timeoutMs = TICK_MS + 3 * (this.#deps.links.roundTripTo(peer)?.timeoutMs() ?? 0)
    return Math.round(Math.min(Math.max(timeoutMs, min), max) / TICK_MS)
  }

  #findContact(): void {
    const contacts = this.#deps.contacts()
    const contact = contacts[Math.floor(this.#deps.random.unit() * contacts.length)]
    if (contact !== undefined) void this.join(contact)
  }

  #runEffect(effect: NodeEffect<string, BroadcastPayload>): void {
    const { links, clock } = this.#deps
    switch (effect.kind) {
      case 'neighbourUp':
        this.#silentTicks.set(effect.peer, -GRACE_TICKS)
        this.#isolation.resolved()
        return this.#deps.onNeighbour(effect.peer)
      case 'neighbourDown':
        this.#silentTicks.delete(effect.peer)
        if (2 * this.#silentTicks.size < PEER_OPTIONS.activeMax)
          this.#ticksToCycle = Math.min(this.#ticksToCycle, EARLY_CYCLE_TICKS)
        return
      case 'findContact':
        return this.#findContact()
      case 'deliver':
        return this.#deps.onBroadcast(effect.payload)
      case 'repair':
        return this.#deps.onMissed()
      case 'wake':
        this.#wakeTimer?.cancel()
        this.#wakeTimer = clock.after(effect.atMs - clock.nowMs(), () => this.step({ kind: 'woken' }))
        return
      default:
        return links.send(effect.to, effect)
    }
  }
}
