/**
 * Tracks the state of each master's node for the planner. A node is available
 * while its master is responsive and it is connected, responsive, not under maintenance and on the cluster's chain.
 *
 * Reads of `pending` stick to one node while it is available, because one that was down lacks transactions in its
 * pool and would return the same nonce twice.
 */
import { gatewayLimits } from '#gateway/limits.ts'
import type { Links } from '#gateway/routing/links.ts'
import { clientOf, hasForked, isResponsive } from '#gateway/routing/members.ts'
import type { Source } from '#gateway/routing/plan.ts'
import type { SharedChoice } from '#gateway/shared-choice.ts'
import type { Clock } from '#io/clock.ts'
import { Listeners } from '#lib/listeners.ts'
import type { Link, Status } from '#link/client.ts'
import type { MasterStatus } from '#link/codec/master-status.ts'
import { nearestFirst } from '#net/distance.ts'

/** Nodes that follow the same chain, or keep the same window, differ by this much from time to time. */
export const SKEW_BLOCKS = 8
/** The usual bound on a node's time for a light call. */
const LIGHT_CALL_MS = 50
const SLOW_AFTER_MS_MAX = 1_000
/** While a node is not ready, statuses arrive more often than this, unless this process is paused. */
const PAUSE_MS_MIN = 400

export type NodeSource = Source & { readonly link?: Link | undefined }

interface Node {
  readonly address: string
  readonly link: Link | undefined
  readonly state: 'ready' | 'behind' | 'silent' | 'down'
  /** When it was first seen to be available, or not to be. */
  readonly sinceMs: number
  /** When it was first seen not to be `ready`. */
  readonly unreadySinceMs: number
}

interface Deps {
  readonly links: Pick<Links, 'all' | 'members'>
  readonly clock: Clock
  /** Set in a worker, so that all workers read `pending` from the same node. */
  readonly pendingMaster?: SharedChoice<string> | undefined
}

export class MasterSelector {
  readonly #deps: Deps
  readonly #changes = new Listeners()
  /** The master that serves reads of `pending`. */
  readonly #first: SharedChoice<string>
  #nodes: readonly Node[] = []
  #served = 0
  #refreshedMs = Infinity

  constructor(deps: Deps) {
    this.#deps = deps
    this.#first = deps.pendingMaster ?? createOwnChoice()
  }

  /** Calls a listener whenever the state of a node changes. */
  readonly watch = this.#changes.add

  /** Brings the states up to date. Call it for each status or loss of any member, and with each served head. */
  refresh(served = this.#served): readonly Node[] {
    const { links, clock } = this.#deps
    const [connected, nowMs] = [links.all('master'), clock.nowMs()]
    const gapMs = nowMs - this.#refreshedMs
    const before = gapMs < PAUSE_MS_MIN ? this.#nodes : this.#nodes.map((node) => afterPause(node, gapMs))
    this.#refreshedMs = nowMs
    this.#served = served
    this.#nodes = links.members('master').map((address): Node => {
      const link = connected.find((one) => one.address === address)
      const now = { address, link, state: this.#stateOf(link), sinceMs: nowMs, unreadySinceMs: nowMs }
      const last = before.find((one) => one.address === address) ?? now
      if (last.state === now.state && last.link === link) return last
      if (isAvailable(last) === isAvailable(now)) now.sinceMs = last.sinceMs
      if (last.state !== 'ready') now.unreadySinceMs = last.unreadySinceMs
      return now
    })
    if (this.#nodes.some((node, i) => node !== before[i])) this.#changes.notify()
    return this.#nodes
  }

  /** The number of the served head. */
  get served(): number {
    return this.#served
  }

  /** Returns the number of masters in the directory, connected or not. */
  count(): number {
    return this.#deps.links.members('master').length
  }

  /** Returns the masters that sent a status recently, whatever the state of their nodes. */
  alive(): readonly Link[] {
    return this.#deps.links.all('master').filter((link) => isResponsive(link, this.#deps.clock))
  }

  /** Returns the masters that are still connected, but whose status or whose node is overdue. */
  stalled(): readonly Link[] {
    return linksOf(this.refresh(), 'silent')
  }

  /** Returns the masters whose nodes are available: those at the head first, and then the nearest. */
  ordered(): readonly Link[] {
    const nodes = this.refresh()
    const nearest = (state: Node['state']) =>
      nearestFirst(linksOf(nodes, state), ({ roundTrip }) => roundTrip)
    return [...nearest('ready'), ...nearest('behind')]
  }

  /**
   * Returns the masters whose nodes have the served head. The one that serves reads of `pending` is first. The list
   * is briefly empty after each block, until that node has the block.
   */
  atHead(): readonly Link[] {
    const found = linksOf(this.refresh(), 'ready')
    if (this.#deps.clock.nowMs() < this.#firstExpectedUntilMs()) return []
    const isFirst = ({ address }: Link): number => Number(address === this.#first.get())
    if (found[0] !== undefined && !found.some(isFirst)) this.#first.propose(found[0].address)
    return found.toSorted((a, b) => isFirst(b) - isFirst(a))
  }

  /** Lists all nodes for a read that is pinned, which a node behind the head may serve too. */
  sources(order = this.ordered()): NodeSource[] {
    return this.#inOrder(order).map(({ address: id, link, state, sinceMs }) => {
      const isFar = (clientOf(link)?.number ?? 0) + SKEW_BLOCKS < this.#served
      return {
        id,
        tier: 'node',
        link,
        sinceMs,
        state: state !== 'behind' ? state : isFar ? 'syncing' : 'ready',
      }
    })
  }

  /** Lists all nodes for a read of the pool or of `pending`, which must not be older than the served head. */
  pendingSources(): NodeSource[] {
    return this.#inOrder(this.atHead()).map(({ address: id, link, state, sinceMs, unreadySinceMs }) => ({
      id,
      tier: 'node',
      link,
      state,
      sinceMs: state === 'behind' ? unreadySinceMs : sinceMs,
      notBeforeMs: this.#firstExpectedUntilMs(),
    }))
  }

  /** Returns one source that stands for all nodes, as in a broadcast. It briefly waits for one to reach the head. */
  together(): Source {
    const nodes = this.refresh()
    const available = nodes.filter(isAvailable)
    const sinceMs = Math.max(...(available.length > 0 ? available : nodes).map((node) => node.sinceMs))
    const away = nodes.some(({ state }) => state === 'silent') ? 'silent' : 'down'
    const notBeforeMs = nodes.some(({ state }) => state === 'ready')
      ? this.#firstExpectedUntilMs()
      : Math.max(...nodes.map((node) => node.unreadySinceMs)) + gatewayLimits.headWaitMaxMs.value
    return { id: 'nodes', tier: 'node', state: available.length > 0 ? 'ready' : away, sinceMs, notBeforeMs }
  }

  #stateOf(link: Link | undefined): Node['state'] {
    const client =
      link?.lastStatus()?.status.phase === 'ready' && !hasForked(link) ? clientOf(link) : undefined
    if (link === undefined || (client?.state !== 'connected' && client?.state !== 'silent')) return 'down'
    if (client.state === 'silent' || !isResponsive(link, this.#deps.clock)) return 'silent'
    return client.number >= this.#served ? 'ready' : 'behind'
  }

  /** Returns until when reads of `pending` wait for their usual node to reach the head. */
  #firstExpectedUntilMs(): number {
    const first = this.#nodes.find(({ address }) => address === this.#first.get())
    return first?.state === 'behind' ? first.unreadySinceMs + slowAfterMs(this.alive()) : -Infinity
  }

  #inOrder(links: readonly Link[]): Node[] {
    const placeOf = ({ link }: Node): number =>
      link && links.includes(link) ? links.indexOf(link) : links.length
    return this.#nodes.toSorted((a, b) => placeOf(a) - placeOf(b))
  }
}

/** A pause of this process does not count towards an outage, which may have ended in the meantime. */
function afterPause(node: Node, pausedMs: number): Node {
  const sinceMs = node.sinceMs + (isAvailable(node) ? 0 : pausedMs)
  return { ...node, sinceMs, unreadySinceMs: node.unreadySinceMs + pausedMs }
}

function isAvailable({ state }: Node): boolean {
  return state === 'ready' || state === 'behind'
}

function linksOf(nodes: readonly Node[], wanted: Node['state']): Link[] {
  return nodes.flatMap(({ state, link }) => (state === wanted && link) || [])
}

/**
 * Returns the time after which a light call to these masters counts as slow, so that the caller no longer waits
 * for them alone. It allows for one retransmission, and is 250 ms on a LAN.
 */
export function slowAfterMs(masters: readonly Link[]): number {
  const timeoutMs = Math.max(0, ...masters.map(({ roundTrip }) => roundTrip.timeoutMs()))
  return Math.min(LIGHT_CALL_MS + timeoutMs, SLOW_AFTER_MS_MAX)
}

function createOwnChoice(): SharedChoice<string> {
  let chosen: string | undefined
  return { get: () => chosen, propose: (value) => void (chosen = value) }
}

export function masterStatus(status: Status | undefined): MasterStatus | undefined {
  return status?.kind === 'masterStatus' ? status : undefined
}
