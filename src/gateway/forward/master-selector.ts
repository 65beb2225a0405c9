/**
 * Tracks the state of each master's node for the planner. A node is available
 * while its master is responsive and it is connected, responsive, not under maintenance and on the cluster's chain.
 *
 * A node is `ready` if it has the served head by its hash. While no node has, one that has moved on to a higher or a
 * competing block is too, because the served head is about to follow it.
 *
 * Reads of `pending` stick to one node while it is available, because one that was down lacks transactions in its
 * pool and would return the same nonce twice.
 *
 * With `--preconfirmations`, each caller has a node of its own instead, because nodes differ in their newest flashblock.
 * It follows from the caller's address, so it is the same at every gateway and worker. A node that fails or lags loses
 * its callers until it has kept up for a while, so that they do not go back and forth with every block.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { Links } from '#gateway/routing/links.ts'
import { clientOf, hasForked, isResponsive } from '#gateway/routing/members.ts'
import { isUp, type Source } from '#gateway/routing/plan.ts'
import type { SharedChoice } from '#gateway/shared-choice.ts'
import type { Clock } from '#base/io/clock.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import { Listeners } from '#base/lib/listeners.ts'
import type { Link, Status } from '#cluster/link/client.ts'
import { hasHead, SKEW_BLOCKS } from '#cluster/link/client-data.ts'
import type { ClientStatus, MasterStatus } from '#cluster/link/codec/master-status.ts'
import { nearestFirst } from '#cluster/net/distance.ts'
import { rankFor } from './rendezvous.ts'

/** 500 ms. With each block, one node is briefly behind another. */
const CATCH_UP_MS = gatewayLimits.headWaitMaxMs.value
/** The usual bound on a node's time for a light call. */
const LIGHT_CALL_MS = 50
const SLOW_AFTER_MS_MAX = 1_000
/** While a node is not ready, statuses arrive more often than this, unless this process is paused. */
const PAUSE_MS_MIN = 400
/** 10 s. */
const RECOVERY_MS = gatewayLimits.pendingRecoveryMs.value

export interface NodeSource extends Source {
  readonly link?: Link | undefined
  /** The node's last status, which outlasts the connection to its master. */
  readonly client?: ClientStatus | undefined
  /** Set if it is available, but is believed only about the blocks that it has. */
  readonly lacksHead?: boolean
  /** Until when it is worth waiting for, if it has only just fallen behind or silent. */
  readonly catchesUpByMs?: number
  /** When it last came back to this gateway, before which it may have missed or lost transactions. */
  readonly returnedMs?: number
  /** Since when it has been available to its master, on which all gateways agree. A master of 0.3.0 does not say. */
  readonly upSinceMs?: number | undefined
}

interface Node {
  readonly address: string
  readonly link: Link | undefined
  readonly state: 'ready' | 'behind' | 'silent' | 'down'
  /** When it was first seen to be available, or not to be. */
  readonly sinceMs: number
  /** When it was first seen not to be `ready`. */
  readonly unreadySinceMs: number
  client: ClientStatus | undefined
  /** The last served head that it had, unless it has left that while another node kept it. */
  had: BlockRef | undefined
  /** When it last failed or lagged while another node was `ready`. Undefined until it has been `ready` itself. */
  failedMs: number | undefined
  /** When it last stopped being `down`. Without `upSinceMs` it decides the rank, so the first time does not count. */
  readonly returnedMs: number
  /** Infinity while its master reports that it is down. */
  upSinceMs: number | undefined
}

interface Deps {
  readonly links: Pick<Links, 'all' | 'members'>
  readonly clock: Clock
  /** Set in a worker, so that all workers read `pending` from the same node. */
  readonly pendingMaster?: SharedChoice<string> | undefined
  readonly preconfirmations?: boolean | undefined
}

export class MasterSelector {
  readonly #deps: Deps
  readonly #changes = new Listeners()
  /** The master that serves reads of `pending`. */
  readonly #first: SharedChoice<string>
  #nodes: readonly Node[] = []
  #served: BlockRef | undefined
  #finalized = 0
  /** The last served heads, oldest first. */
  #recent: readonly { readonly block: BlockRef; readonly atMs: number }[] = []
  #refreshedMs = Infinity

  constructor(deps: Deps) {
    this.#deps = deps
    this.#first = deps.pendingMaster ?? createOwnChoice()
  }

  /** Calls a listener whenever the state of a node changes. */
  readonly watch = this.#changes.add

  /** Call it with each served head. */
  onHead({ head, finalized }: HeadContext): void {
    if (head.hash !== this.#served?.hash)
      this.#recent = [...this.#recent.slice(-SKEW_BLOCKS), { block: head, atMs: this.#deps.clock.nowMs() }]
    ;[this.#served, this.#finalized] = [head, finalized.number]
    this.refresh()
  }

  /** Brings the states up to date. Call it for each status or loss of any member. */
  refresh(): readonly Node[] {
    const { links, clock } = this.#deps
    const connected = links.all('master')
    const nowMs = clock.nowMs()
    const gapMs = nowMs - this.#refreshedMs
    const before = gapMs < PAUSE_MS_MIN ? this.#nodes : this.#nodes.map((node) => afterPause(node, gapMs))
    this.#refreshedMs = nowMs
    const isHeld = connected.some((link) => this.#availability(link) === 'ready' && this.hasHead(link))
    this.#nodes = links.members('master').map((address): Node => {
      const link = connected.find((one) => one.address === address)
      const last = before.find((one) => one.address === address)
      const client = clientOf(link) ?? last?.client
      const { state, had } = this.#stateOf(link, last, isHeld)
      const upSinceMs = link && upSinceOf({ link, state }, last, nowMs)
      if (last?.state === state && last.link === link) return Object.assign(last, { client, had, upSinceMs })
      const failedMs = last?.failedMs
      const hasReturned = last?.state === 'down' && state !== 'down' && (failedMs ?? upSinceMs) !== undefined
      const returnedMs = hasReturned ? nowMs : (last?.returnedMs ?? -Infinity)
      const times = { sinceMs: nowMs, unreadySinceMs: nowMs, failedMs, returnedMs, upSinceMs }
      const now = { address, link, state, client, had, ...times }
      if (last && isAvailable(last) === isAvailable(now)) now.sinceMs = last.sinceMs
      if (last && last.state !== 'ready') now.unreadySinceMs = last.unreadySinceMs
      return now
    })
    noteFailures(this.#nodes, nowMs)
    if (this.#nodes.some((node, i) => node !== before[i])) this.#changes.notify()
    return this.#nodes
  }

  /** @param isHeld whether any node has the served head. If none has, the head is about to follow the highest. */
  #stateOf(link: Link | undefined, last: Node | undefined, isHeld: boolean): Pick<Node, 'state' | 'had'> {
    const state = this.#availability(link)
    const served = this.#served
    if (state === 'down') return { state, had: undefined }
    if (this.hasHead(link as Link)) return { state, had: served }
    const had = isHeld ? undefined : last?.had
    const lead = ((clientOf(link) ?? last?.client)?.number ?? 0) - this.served
    const isFollowed = !isHeld && (lead > 0 || (lead === 0 && had?.hash === served?.hash))
    return { state: state === 'ready' && !isFollowed ? 'behind' : state, had }
  }

  get head(): BlockRef | undefined {
    return this.#served
  }

  /** The number of the served head. */
  get served(): number {
    return this.#served?.number ?? 0
  }

  /** When a node last came back after an outage. */
  get lastReturnMs(): number {
    return Math.max(...this.#nodes.map(({ returnedMs }) => returnedMs))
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
   *
   * @param callerKey the caller whose reads these are, if any
   */
  atHead(callerKey?: CallerKey): readonly Link[] {
    const own = this.sourcesOfCaller(callerKey)
    if (own !== undefined) {
      const ready = own.flatMap(({ state, link }) => (state === 'ready' && link) || [])
      return own[0]?.state === 'ready' ? ready : []
    }

    const found = linksOf(this.refresh(), 'ready')
    if (this.#deps.clock.nowMs() < this.#firstExpectedUntilMs()) return []
    const isFirst = ({ address }: Link): number => Number(address === this.#first.get())
    if (found[0] !== undefined && !found.some(isFirst)) this.#first.propose(found[0].address)
    return found.toSorted((a, b) => isFirst(b) - isFirst(a))
  }

  /** Returns the masters whose nodes have the served head, or have only just fallen behind it. */
  current(): readonly Link[] {
    return this.sources().flatMap((node) => (isUp(node) && !this.#staysBehind(node) && node.link) || [])
  }

  /** Returns true if a master's node has the served head. A dev node may replace any block, so only its number counts. */
  hasHead(link: Link): boolean {
    const client = clientOf(link)
    const served = this.#served
    if (client === undefined || served === undefined) return client !== undefined
    return link.member.isDevNode ? client.number >= served.number : hasHead(client, served)
  }

  /** Returns true for a node that has lacked the served head for longer than nodes usually differ. */
  #staysBehind({ state, sinceMs }: Source): boolean {
    return state === 'lagging' && this.#deps.clock.nowMs() >= sinceMs + CATCH_UP_MS
  }

  /**
   * Lists all nodes for a read that is pinned, which a node without the served head may serve too.
   *
   * @param head the request's. On a fast chain, a node may reach each head only after the next is served.
   */
  sources(order = this.ordered(), head?: BlockRef): NodeSource[] {
    const sources = this.#inOrder(order).map((node): NodeSource => {
      const { address: id, link, state, unreadySinceMs, client, returnedMs, upSinceMs } = node
      const catchesUpByMs = state === 'ready' || state === 'down' ? -Infinity : unreadySinceMs + CATCH_UP_MS
      const source = { id, tier: 'node', link, client, catchesUpByMs, returnedMs, upSinceMs } as const
      if (state !== 'behind' || client === undefined) return { ...source, state, sinceMs: node.sinceMs }
      if (link?.member.isDevNode || (head && hasHead(client, head)))
        return { ...source, state: 'ready', sinceMs: node.sinceMs }
      const reached = head ? this.#recent.findLastIndex(({ block }) => hasHead(client, block)) : -1
      const laggingMs = reached < 0 ? -Infinity : (this.#recent[reached + 1]?.atMs ?? -Infinity)
      const sinceMs = Math.max(node.sinceMs, unreadySinceMs, laggingMs)
      // After a reorg to a shorter branch, it is the served head that has to follow.
      const isReorg = node.had?.hash === this.#served?.hash && client.number >= this.#finalized
      return { ...source, state: isReorg ? 'ready' : 'lagging', sinceMs, lacksHead: true }
    })
    return sources.sort((a, b) => Number(this.#staysBehind(a)) - Number(this.#staysBehind(b)))
  }

  /** Lists all nodes for a read of the pool or of `pending`, which must not be older than the served head. */
  pendingSources(): NodeSource[] {
    const nodes = this.#inOrder(this.atHead())
    const notBeforeMs = this.#firstExpectedUntilMs()
    return nodes.map((node) => ({ ...toPendingSource(node), notBeforeMs }))
  }

  /** Lists the same nodes with a caller's own node first. Returns undefined unless callers have their own nodes. */
  sourcesOfCaller(callerKey: CallerKey): NodeSource[] | undefined {
    if (!this.#deps.preconfirmations || callerKey === undefined) return undefined

    const nodes = this.refresh().map((node) => ({ ...node, id: node.address }))
    const nowMs = this.#deps.clock.nowMs()
    const ranked = rankFor(String(callerKey), nodes)
    const working = ranked.filter((node) => !isFailing(node, nowMs))

    // Put the nodes that have failed recently last, in the order of their failures, so that a recovery moves nobody.
    const failedMs = (node: Node): number => Math.max(node.failedMs ?? -Infinity, nowMs - RECOVERY_MS)
    const nearest = nearestFirst(working, ({ link }) => link?.roundTrip)
    const ordered = nearest.toSorted((a, b) => failedMs(a) - failedMs(b))

    const [first] = ordered
    const isAwaited = first !== undefined && first.state !== 'ready'
    const notBeforeMs = isAwaited ? first.unreadySinceMs + CATCH_UP_MS : -Infinity
    const failing = ranked.filter((node) => isFailing(node, nowMs))
    return [...ordered, ...failing].map((node) => ({ ...toPendingSource(node), notBeforeMs }))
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

  #availability(link: Link | undefined): Node['state'] {
    const client =
      link?.lastStatus()?.status.phase === 'ready' && !hasForked(link) ? clientOf(link) : undefined
    if (link === undefined || (client?.state !== 'connected' && client?.state !== 'silent')) return 'down'
    return client.state === 'silent' || !isResponsive(link, this.#deps.clock) ? 'silent' : 'ready'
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

/** Dates a node's return by the handshake of its master's link, and from then on by the statuses on that link. */
function upSinceOf(
  { link, state }: { readonly link: Link; readonly state: Node['state'] },
  last: Node | undefined,
  nowMs: number,
): number | undefined {
  const { clientAgeMs } = link.member
  if (clientAgeMs === undefined || link.lastStatus() === undefined) return undefined
  if (state === 'down') return Infinity

  const knownMs = last?.link === link ? last.upSinceMs : undefined
  return Math.min(knownMs ?? nowMs - clientAgeMs, nowMs)
}

/** A pause of this process does not count towards an outage, which may have ended in the meantime. */
function afterPause(node: Node, pausedMs: number): Node {
  const sinceMs = node.sinceMs + (isAvailable(node) ? 0 : pausedMs)
  return { ...node, sinceMs, unreadySinceMs: node.unreadySinceMs + pausedMs }
}

/** Records which nodes are losing their callers to another one. */
function noteFailures(nodes: readonly Node[], nowMs: number): void {
  if (!nodes.some(({ state }) => state === 'ready')) return

  for (const node of nodes) {
    if (node.state === 'ready') node.failedMs ??= -Infinity
    else if (node.failedMs !== undefined && isFailing(node, nowMs)) node.failedMs = nowMs
  }
}

/** Returns true if a node is down, or has been behind or silent for longer than nodes usually differ. */
function isFailing({ state, unreadySinceMs }: Node, nowMs: number): boolean {
  return state === 'down' || (state !== 'ready' && nowMs >= unreadySinceMs + CATCH_UP_MS)
}

function toPendingSource({ address: id, link, client, state, sinceMs, unreadySinceMs }: Node): NodeSource {
  return { id, tier: 'node', link, client, state, sinceMs: state === 'behind' ? unreadySinceMs : sinceMs }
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
