/**
 * Tracks the state of each master's node, and lists the nodes for the planner, which decides when a call goes
 * to which of them (routing/plan.ts). A node is *available* while its master is responsive, and it is itself
 * connected, responsive, not under maintenance and on the cluster's chain. An unavailable node is `silent` if
 * it or its master has only stopped responding, and otherwise `down`.
 *
 * An available node is `ready` if it has the served head, compared by hash, and otherwise `behind`. While no
 * node has that head, a node that has moved on to a higher or a competing block is `ready` too, because the
 * served head is about to follow it.
 *
 * An unavailable node is *departed* for a limited time, even if its master has left the directory. What only such
 * a node can serve is to be retried, rather than failed for good.
 *
 * Reads of `pending` stick to one node while it is available, because a node that was down lacks transactions
 * in its pool and would return the same nonce twice.
 *
 * With `--preconfirmations`, each caller has a node of its own instead, because nodes differ in their newest
 * flashblock, which is an early part of the next block. The choice follows from the caller's address, so it
 * is the same at every gateway, and in each of its workers. A node that fails or lags loses its
 * callers until it has kept up for a while, so that they do not switch back and forth with every block.
 */
import { blocksLasting } from '#ethereum/chain/block/window.ts'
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
import { hasHead, SKEW } from '#cluster/link/client-data.ts'
import type { ClientStatus, MasterStatus } from '#cluster/link/codec/master-status.ts'
import { nearestFirst } from '#cluster/net/distance.ts'
import { rankFor } from './rendezvous.ts'

/**
 * How long a node may lack the served head before it counts as lagging (500 ms). Nodes get each block at
 * slightly different times.
 */
const CATCH_UP_MS = gatewayLimits.headWaitMaxMs.value
/** The time within which a node usually responds to a light call, which reads one block or account. */
const LIGHT_CALL_MS = 50
const SLOW_AFTER_MS_MAX = 1_000
/**
 * The time between two calls of `refresh` from which this process counts as having been paused. While a node
 * is not ready, statuses arrive more often than this, and each causes a refresh.
 */
const PAUSE_MS_MIN = 400
/** How long a node must keep up after a failure before it gets its callers back (10 s). */
const RECOVERY_MS = gatewayLimits.pendingRecoveryMs.value
/** How long an unavailable node is expected back (10 min). */
const DEPARTED_MS = gatewayLimits.departedNodeTimeMaxMs.value
/** The most methods that are remembered of one node, which is more than any node has. */
const METHODS_MAX = 1_024

/** A node as the planner sees it. */
export interface NodeSource extends Source {
  readonly link?: Link | undefined
  /** The node's last status, which is kept after the connection to its master is lost. */
  readonly client?: ClientStatus | undefined
  /**
   * Set if the node is available but lacks the served head, so that its responses count only for the blocks
   * that it has.
   */
  readonly lacksHead?: boolean
  /** Until when the node is worth waiting for, if it has only just fallen behind or silent. */
  readonly catchesUpByMs?: number
  /**
   * When this gateway last saw the node return from an outage, in which it may have missed or lost
   * transactions.
   */
  readonly returnedMs?: number
  /**
   * Since when the node has been available to its master. All gateways agree on this. A master of release
   * 0.3.0 does not report it.
   */
  readonly upSinceMs?: number | undefined
}

/** An unavailable node that is expected back. */
export interface DepartedNode extends NodeSource {
  readonly methods: ReadonlySet<string>
}

/** What the selector remembers of one master's node. */
interface Node {
  readonly address: string
  readonly link: Link | undefined
  readonly state: 'ready' | 'behind' | 'silent' | 'down'
  /** When the node last changed between available and unavailable. */
  readonly sinceMs: number
  /** When the node was first seen not to be `ready`. */
  readonly unreadySinceMs: number
  client: ClientStatus | undefined
  /**
   * The last served head that the node had. It is cleared if the node lacks the served head while another
   * node has it.
   */
  had: BlockRef | undefined
  /**
   * When the node last failed or lagged while another one was `ready`. Undefined until it has been `ready`
   * itself.
   */
  failedMs: number | undefined
  /**
   * When the node last stopped being `down`. If its master reports no `upSinceMs`, this time decides which
   * node is preferred for transactions. The first connection then does not count as a return.
   */
  readonly returnedMs: number
  /** See `NodeSource.upSinceMs`. It is Infinity while the master reports that the node is down. */
  upSinceMs: number | undefined
  /** When the node was last available, or else first listed. */
  seenMs: number
  /** The methods that the node has served for this process. Its status does not say which it offers. */
  readonly methods: Set<string>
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
  /** The address of the master that serves reads of `pending`. */
  readonly #pendingMaster: SharedChoice<string>

  #nodes: readonly Node[] = []
  /** The departed nodes whose masters have left the directory, as they do with gossip when they stop. */
  #unlisted: readonly Node[] = []
  #served: BlockRef | undefined
  #finalized = 0
  /** The last served heads, oldest first. */
  #recent: readonly { readonly block: BlockRef; readonly atMs: number }[] = []
  #refreshedMs = Infinity

  constructor(deps: Deps) {
    this.#deps = deps
    this.#pendingMaster = deps.pendingMaster ?? createOwnChoice()
  }

  /** Calls a listener whenever the state of a node changes. */
  readonly watch = this.#changes.add

  /** Records a new served head, and updates the nodes' states for it. */
  onHead({ head, finalized }: HeadContext): void {
    if (head.hash !== this.#served?.hash)
      this.#recent = [
        ...this.#recent.slice(-blocksLasting(SKEW.minMs)),
        { block: head, atMs: this.#deps.clock.nowMs() },
      ]
    this.#served = head
    this.#finalized = finalized.number
    this.refresh()
  }

  /**
   * Updates the states of all nodes, and returns them. Call it whenever a member sends a status or is lost.
   */
  refresh(): readonly Node[] {
    const { links, clock } = this.#deps
    const connected = links.all('master')
    const nowMs = clock.nowMs()

    const gapMs = nowMs - this.#refreshedMs
    const before = gapMs < PAUSE_MS_MIN ? this.#nodes : this.#nodes.map((node) => afterPause(node, gapMs))
    this.#refreshedMs = nowMs

    const anyHasHead = connected.some((link) => this.#availability(link) === 'ready' && this.hasHead(link))
    const addresses = links.members('master')
    this.#nodes = addresses.map((address): Node => {
      const link = connected.find((one) => one.address === address)
      const last = before.find((one) => one.address === address)
      const { state, had } = this.#stateOf(link, last, anyHasHead)
      const upSinceMs = link && upSinceOf({ link, state }, last, nowMs)

      const known = last ?? this.#unlisted.find((one) => one.address === address)
      const client = lastKnown(clientOf(link), known?.client, state)
      const seenMs = isAvailable({ state }) ? nowMs : (known?.seenMs ?? nowMs)

      // Keep the same object if the state has not changed, because a new object notifies the listeners below.
      const latest = { client, had, upSinceMs, seenMs }
      if (last?.state === state && last.link === link) return Object.assign(last, latest)
      return afterChange(
        { address, link, state, methods: known?.methods ?? new Set(), ...latest },
        last,
        nowMs,
      )
    })
    this.#unlisted = [...this.#unlisted, ...before].filter(
      ({ address, seenMs }) => !addresses.includes(address) && nowMs < seenMs + DEPARTED_MS,
    )

    noteFailures(this.#nodes, nowMs)
    if (this.#nodes.some((node, i) => node !== before[i])) this.#changes.notify()
    return this.#nodes
  }

  /**
   * Determines the state of a node, and the last served head that it had.
   *
   * @param anyHasHead whether any available node has the served head
   */
  #stateOf(link: Link | undefined, last: Node | undefined, anyHasHead: boolean): Pick<Node, 'state' | 'had'> {
    const state = this.#availability(link)
    const served = this.#served
    if (state === 'down') return { state, had: undefined }
    if (this.hasHead(link as Link)) return { state, had: served }

    // The node lacks the served head. It is behind if another node has that head.
    const had = anyHasHead ? undefined : last?.had
    if (state === 'silent') return { state, had }
    if (anyHasHead) return { state: 'behind', had }

    // No node has the served head, so that head is about to follow a node that is higher, or that has replaced
    // it in a reorg at the same height. Such a node stays ready.
    const blocksAhead = ((clientOf(link) ?? last?.client)?.number ?? 0) - this.served
    const hasReplacedHead = blocksAhead === 0 && had?.hash === served?.hash
    return { state: blocksAhead > 0 || hasReplacedHead ? 'ready' : 'behind', had }
  }

  /** The served head. */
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

  /** Returns the number of masters that are configured or discovered, connected or not. */
  count(): number {
    return this.#deps.links.members('master').length
  }

  /** Returns the masters that sent a status recently, whatever the state of their nodes. */
  alive(): readonly Link[] {
    return this.#deps.links.all('master').filter((link) => isResponsive(link, this.#deps.clock))
  }

  /** Returns the unavailable nodes that are expected back. */
  departed(): DepartedNode[] {
    const unavailable = this.refresh().filter((node) => !isAvailable(node))
    const unlisted = this.#unlisted.map(
      (node): Node => ({ ...node, link: undefined, state: 'down', sinceMs: node.seenMs }),
    )
    return [...unavailable, ...unlisted]
      .filter(({ seenMs }) => this.#deps.clock.nowMs() < seenMs + DEPARTED_MS)
      .map((node) => ({ ...toPendingSource(node), methods: node.methods }))
  }

  /** Returns the last status of each node that is available or expected back. */
  expectedClients(): ClientStatus[] {
    const departed = this.departed()
    return [...this.#nodes.filter(isAvailable), ...departed].flatMap(({ client }) => client ?? [])
  }

  /** Records whether a master's node offers a method, as its response has shown. */
  noteMethod(link: Link, method: string, support: 'offered' | 'unsupported'): void {
    const methods = this.#nodes.find(({ address }) => address === link.address)?.methods
    if (support === 'unsupported') methods?.delete(method)
    else if (methods !== undefined && methods.size < METHODS_MAX) methods.add(method)
  }

  /** Returns true if a departed node has served a method, and no available one has. */
  isMethodDeparted(method: string): boolean {
    const hasServed = ({ methods }: Pick<DepartedNode, 'methods'>): boolean => methods.has(method)
    return this.departed().some(hasServed) && !this.#nodes.filter(isAvailable).some(hasServed)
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
   * Returns the masters whose nodes have the served head. The one that serves reads of `pending` is first.
   * While that node is only briefly behind, as after each block, the list is empty, so that those reads wait
   * for it.
   *
   * @param callerKey the caller whose reads these are, if any
   */
  atHead(callerKey?: CallerKey): readonly Link[] {
    const own = this.sourcesOfCaller(callerKey)
    if (own !== undefined) return own[0]?.state === 'ready' ? linksOf(own, 'ready') : []

    const found = linksOf(this.refresh(), 'ready')
    if (this.#deps.clock.nowMs() < this.#pendingWaitUntilMs()) return []

    // Choose another master for `pending` if the current one is not at the head.
    const servesPending = ({ address }: Link): boolean => address === this.#pendingMaster.get()
    if (found[0] !== undefined && !found.some(servesPending)) this.#pendingMaster.propose(found[0].address)
    return found.toSorted((a, b) => Number(servesPending(b)) - Number(servesPending(a)))
  }

  /** Returns the masters whose nodes have the served head, or have only just fallen behind it. */
  current(): readonly Link[] {
    return this.sources()
      .filter((node) => isUp(node) && !this.#staysBehind(node))
      .flatMap(({ link }) => link ?? [])
  }

  /**
   * Returns true if a master's node has the served head. A dev node such as anvil may replace any block, so
   * only its number counts.
   */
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
   * Lists all nodes for a pinned read, which a node without the served head may serve too. Nodes that stay behind
   * come last.
   *
   * @param head the request's head. A node that has it counts as ready, because on a fast chain a node may reach
   *   each head only after the next is served.
   */
  sources(order = this.ordered(), head?: BlockRef): NodeSource[] {
    const sources = this.#inOrder(order).map((node) => this.#toSource(node, head))
    return sources.sort((a, b) => Number(this.#staysBehind(a)) - Number(this.#staysBehind(b)))
  }

  /**
   * Describes a node for a pinned read at `head`. A node that is `behind` counts as `ready` if it has that head, is a
   * dev node, or has left the served head in a reorg. Otherwise it is `lagging`, which still gets requests.
   */
  #toSource(node: Node, head: BlockRef | undefined): NodeSource {
    const { address: id, link, state, unreadySinceMs, client, returnedMs, upSinceMs } = node
    const catchesUpByMs = state === 'ready' || state === 'down' ? -Infinity : unreadySinceMs + CATCH_UP_MS
    const source = { id, tier: 'node', link, client, catchesUpByMs, returnedMs, upSinceMs } as const
    if (state !== 'behind' || client === undefined) return { ...source, state, sinceMs: node.sinceMs }
    if (link?.member.isDevNode || (head && hasHead(client, head)))
      return { ...source, state: 'ready', sinceMs: node.sinceMs }

    // Date the lag from the latest of three times: when the node became available, when it stopped being
    // ready, and, for a request with a head, when the first head that it still lacks was served.
    const sinceMs = Math.max(node.sinceMs, unreadySinceMs, head ? this.#firstLackedMs(client) : -Infinity)

    // A node that had the served head and now lacks it has moved to a shorter branch, unless it is below the
    // finalized block, which no reorg reaches. Keep it ready, because the served head has to follow it.
    const isReorg = node.had?.hash === this.#served?.hash && client.number >= this.#finalized
    return { ...source, state: isReorg ? 'ready' : 'lagging', sinceMs, lacksHead: true }
  }

  /**
   * Returns when the first of the recent heads that a node still lacks was served, which is when its lag began.
   * Returns -Infinity if it has none of them, or has the newest.
   */
  #firstLackedMs(client: ClientStatus): number {
    const lastReached = this.#recent.findLastIndex(({ block }) => hasHead(client, block))
    if (lastReached < 0) return -Infinity
    return this.#recent[lastReached + 1]?.atMs ?? -Infinity
  }

  /** Lists all nodes for a read of the pool or of `pending`, which must not be older than the served head. */
  pendingSources(): NodeSource[] {
    const nodes = this.#inOrder(this.atHead())
    const notBeforeMs = this.#pendingWaitUntilMs()
    return nodes.map((node) => ({ ...toPendingSource(node), notBeforeMs }))
  }

  /**
   * Lists the nodes for a caller's read of `pending`, with its own node first. Returns undefined without
   * `--preconfirmations` or a caller.
   */
  sourcesOfCaller(callerKey: CallerKey): NodeSource[] | undefined {
    if (!this.#deps.preconfirmations || callerKey === undefined) return undefined

    const nodes = this.refresh().map((node) => ({ ...node, id: node.address }))
    const nowMs = this.#deps.clock.nowMs()
    const ranked = rankFor(String(callerKey), nodes)
    const working = ranked.filter((node) => !isFailing(node, nowMs))

    // Put the nodes that have failed recently last, the latest failure at the very end. When a node comes
    // back, its former callers thus stay where they are until `RECOVERY_MS` has passed.
    const failedMs = (node: Node): number => Math.max(node.failedMs ?? -Infinity, nowMs - RECOVERY_MS)
    const nearest = nearestFirst(working, ({ link }) => link?.roundTrip)
    const ordered = nearest.toSorted((a, b) => failedMs(a) - failedMs(b))

    // If the caller's node has only just fallen behind, wait for it before trying the others.
    const [first] = ordered
    const isAwaited = first !== undefined && first.state !== 'ready'
    const notBeforeMs = isAwaited ? first.unreadySinceMs + CATCH_UP_MS : -Infinity
    const failing = ranked.filter((node) => isFailing(node, nowMs))
    return [...ordered, ...failing].map((node) => ({ ...toPendingSource(node), notBeforeMs }))
  }

  /**
   * Returns one entry for the planner that represents all nodes, as for a broadcast. It is ready if any node
   * is available. If none has the served head, a call first waits briefly for one to reach it.
   */
  together(): Source {
    const nodes = this.refresh()
    const available = nodes.filter(isAvailable)
    const sinceMs = Math.max(...(available.length > 0 ? available : nodes).map((node) => node.sinceMs))
    const outage = nodes.some(({ state }) => state === 'silent') ? 'silent' : 'down'

    // Delay the call while the usual node for `pending` is catching up. If no node is ready, delay it until
    // the last one that fell behind or failed has had time to reach the head.
    const notBeforeMs = nodes.some(({ state }) => state === 'ready')
      ? this.#pendingWaitUntilMs()
      : Math.max(...nodes.map((node) => node.unreadySinceMs)) + gatewayLimits.headWaitMaxMs.value
    return { id: 'nodes', tier: 'node', state: available.length > 0 ? 'ready' : outage, sinceMs, notBeforeMs }
  }

  /** Returns `ready` for an available node, whatever its head is, and otherwise `silent` or `down`. */
  #availability(link: Link | undefined): Node['state'] {
    if (link === undefined || link.lastStatus()?.status.phase !== 'ready' || hasForked(link)) return 'down'

    // The master is ready and on the cluster's chain, so go by what it reports about its node.
    const nodeState = clientOf(link)?.state
    if (nodeState === 'silent') return 'silent'
    if (nodeState !== 'connected') return 'down'
    return isResponsive(link, this.#deps.clock) ? 'ready' : 'silent'
  }

  /** Returns until when reads of `pending` wait for their usual node to reach the head. */
  #pendingWaitUntilMs(): number {
    const usual = this.#nodes.find(({ address }) => address === this.#pendingMaster.get())
    return usual?.state === 'behind' ? usual.unreadySinceMs + slowAfterMs(this.alive()) : -Infinity
  }

  /** Returns all nodes: first those of `links`, in that order, and then the others. */
  #inOrder(links: readonly Link[]): Node[] {
    const rankOf = ({ link }: Node): number =>
      link && links.includes(link) ? links.indexOf(link) : links.length
    return this.#nodes.toSorted((a, b) => rankOf(a) - rankOf(b))
  }
}

/**
 * Returns the status to remember of a node. That is the latest, unless it comes from a master that has restarted
 * while the node is down, and so knows nothing about its data.
 */
function lastKnown(
  latest: ClientStatus | undefined,
  earlier: ClientStatus | undefined,
  state: Node['state'],
): ClientStatus | undefined {
  const isUninformed = state === 'down' && latest?.profile === undefined && earlier?.profile !== undefined
  return isUninformed ? earlier : (latest ?? earlier)
}

/** Builds the record of a node whose state or link has changed, and carries over the times that still apply. */
function afterChange(
  current: Omit<Node, 'sinceMs' | 'unreadySinceMs' | 'failedMs' | 'returnedMs'>,
  last: Node | undefined,
  nowMs: number,
): Node {
  // A node that has never been ready (no `failedMs`) is connecting for the first time. That counts as a return
  // from an outage only if its master reports `upSinceMs` (see `Node.returnedMs`).
  const failedMs = last?.failedMs
  const countsReturn = failedMs !== undefined || current.upSinceMs !== undefined
  const hasReturned = last?.state === 'down' && current.state !== 'down' && countsReturn
  const returnedMs = hasReturned ? nowMs : (last?.returnedMs ?? -Infinity)

  const node = { ...current, sinceMs: nowMs, unreadySinceMs: nowMs, failedMs, returnedMs }
  if (last && isAvailable(last) === isAvailable(node)) node.sinceMs = last.sinceMs
  if (last && last.state !== 'ready') node.unreadySinceMs = last.unreadySinceMs
  return node
}

/**
 * Returns since when a node has been available to its master, or undefined if the master does not report that. The
 * handshake of the master's link gives the first value, and the statuses on that link update it.
 */
function upSinceOf(
  { link, state }: { readonly link: Link; readonly state: Node['state'] },
  last: Node | undefined,
  nowMs: number,
): number | undefined {
  const { clientAgeMs } = link.member
  if (clientAgeMs === undefined || link.lastStatus() === undefined) return undefined
  if (state === 'down') return Infinity

  // Keep the value of the last status on this link, or else derive it from the handshake. After an outage that
  // value is Infinity, so the result is the present time.
  const knownMs = last?.link === link ? last.upSinceMs : undefined
  return Math.min(knownMs ?? nowMs - clientAgeMs, nowMs)
}

/**
 * Shifts a node's times by a pause of this process. The pause must not count towards an outage, which may
 * have ended meanwhile.
 */
function afterPause(node: Node, pausedMs: number): Node {
  const sinceMs = node.sinceMs + (isAvailable(node) ? 0 : pausedMs)
  return { ...node, sinceMs, unreadySinceMs: node.unreadySinceMs + pausedMs }
}

/**
 * Sets `failedMs` of each failing node to the present time, provided that another node is ready to take over
 * its callers. A node that has never been ready has no failures, so its `failedMs` stays undefined until it
 * is, and then starts at -Infinity.
 */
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

function isAvailable({ state }: Pick<Node, 'state'>): boolean {
  return state === 'ready' || state === 'behind'
}

function linksOf(nodes: readonly Pick<NodeSource, 'state' | 'link'>[], wanted: Node['state']): Link[] {
  const links: Link[] = []
  for (const { state, link } of nodes) {
    if (state === wanted && link !== undefined) links.push(link)
  }
  return links
}

/**
 * Returns the time after which a light call to these masters counts as slow, so that the caller no longer
 * waits for them alone. It allows for one TCP retransmission, so on a LAN it is 50 ms + 200 ms = 250 ms.
 */
export function slowAfterMs(masters: readonly Link[]): number {
  const timeoutMs = Math.max(0, ...masters.map(({ roundTrip }) => roundTrip.timeoutMs()))
  return Math.min(LIGHT_CALL_MS + timeoutMs, SLOW_AFTER_MS_MAX)
}

/** Creates a choice that is local to this process, for a gateway without workers. */
function createOwnChoice(): SharedChoice<string> {
  let chosen: string | undefined
  return {
    get: () => chosen,
    propose(value) {
      chosen = value
    },
  }
}

/** Returns a status if it is a master's, and otherwise undefined. */
export function masterStatus(status: Status | undefined): MasterStatus | undefined {
  return status?.kind === 'masterStatus' ? status : undefined
}
