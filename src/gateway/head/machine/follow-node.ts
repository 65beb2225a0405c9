/**
 * Chooses between the head that the replicas have and the head that the nodes have (rules N1 to N7 in README.md). A
 * *node head* comes from the masters' polls of their nodes, and nothing has proven it.
 *
 * Invariant: every head that is returned may follow the served one (`mayFollowNodeHead`).
 */
import { type BlockRef, sameBlock } from '#ethereum/chain/block/block-ref.ts'
import {
  type DecidedHead,
  fallsShortOf,
  isNodeHead,
  type Rollbacks,
  mayFollowNodeHead,
  sameHead,
  stepAfter,
} from '#ethereum/chain/block/decided-head.ts'
import { type ClientChain, hasBlock } from '#ethereum/chain/block/client-chain.ts'

export const FOLLOW_POLICIES = ['auto', 'always', 'never'] as const
export type FollowPolicy = (typeof FOLLOW_POLICIES)[number]

/** N2: how long a node's block may remain unserved before the head follows the node. */
const STALL = { blockTimes: 3, minMs: 5_000, maxMs: 15_000 }
/** The time that a working pipeline needs for a block at most, and that running members need to connect. */
export const SETTLE_MS = 2_000
/** N3: how long a block waits for the verdict of a master that has proven its parent. */
const VERDICT_WAIT_MS = 1_000
/** N2: the part of the cap on forwarded calls that the load may take. */
const LOAD_SHARE = 1 / 2
/** N1: the lead that another branch needs while a node stays on the served one, as in fork choice. */
const BRANCH_LEAD_BLOCKS = 2
/** N3: the blocks of a node's chain that are remembered, which is the deepest reorg that a master follows. */
const CHAIN_BLOCKS_MAX = 4_096

export interface Node extends ClientChain {
  /** True if it can serve calls now. Otherwise only its veto counts. */
  readonly isAvailable: boolean
  /** Set for anvil or Hardhat, whose users may revert blocks without replacing them. */
  readonly mayRevert?: boolean | undefined
}

/** What a gateway knows of the nodes, and of the cluster's load. */
export interface NodesView {
  readonly nodes: readonly Node[]
  /** False while a master has not reported, and may be about to. */
  readonly isComplete: boolean
  /** The newest feed position and block number that a master has read. */
  readonly read: { readonly position: number; readonly number: number }
  readonly nowMs: number
}

/** What the replicas offer. */
export interface ReplicasView {
  /** The newest head that enough replicas have had. */
  readonly head: DecidedHead | undefined
  readonly rollbacks?: Rollbacks | undefined
  /** Returns true if a live replica can serve a head. */
  readonly hold: (head: DecidedHead) => boolean
  /** True if members claim different heads for one feed position. */
  readonly isDisputed: boolean
  /** The number of calls that would be in flight at a node if it served all recent requests. */
  readonly load: number
}

type Chain = Pick<Node, 'blocks'>
type Candidate = Omit<DecidedHead, 'position'> & { readonly nodes: readonly Node[] }

export class FollowNode {
  readonly #policy: FollowPolicy
  #view: NodesView = { nodes: [], isComplete: false, read: { position: 0, number: 0 }, nowMs: 0 }
  #available: readonly Node[] = []
  /** By node. They outlast their masters, which forget them in a restart. */
  readonly #vetoes = new Map<string, Node>()
  /** When each block that the nodes now report was first reported. */
  #seenMs = new Map<string, number>()
  #heads = ''
  #wasFollowing = false
  /** The highest safe block that a node has reported. */
  #safeMax = 0
  /** By node: its last report, with the older blocks of earlier ones. */
  readonly #chains = new Map<string, Chain>()
  /** By node: the last of those that had the served head. */
  readonly #servedChains = new Map<string, Chain>()
  /** A node's block that is not served yet, and since when. */
  #unserved: { readonly block: BlockRef; readonly sinceMs: number } | undefined
  /** N6: the block that the first head must reach. It is undefined if no node can be followed. */
  #bound: { readonly block: BlockRef | undefined; readonly sinceMs: number } | undefined
  #startedMs: number | undefined
  /** N6: since when the first head has waited for a node that is away. */
  #awaitedMs: number | undefined

  constructor(policy: FollowPolicy) {
    this.#policy = policy
  }

  /** Records the masters' reports and the time. Call it before the other methods whenever either has changed. */
  observe(view: NodesView, served: DecidedHead | undefined): void {
    const { nodes, nowMs } = view
    this.#view = view
    this.#startedMs ??= nowMs
    this.#available = nodes.filter(({ isAvailable }) => isAvailable)
    for (const [id, veto] of this.#vetoes)
      if (nodes.some((node) => lifts(node, veto))) this.#vetoes.delete(id)
    for (const node of nodes) if (node.isDisproved) this.#vetoes.set(node.clientId, node)
    const heads = nodes.map(({ blocks }) => blocks[0].hash).join()
    if (heads !== this.#heads)
      this.#seenMs = new Map(
        nodes.flatMap(({ blocks }) => blocks.map((one) => [one.hash, this.#seenAt(one)] as const)),
      )
    this.#heads = heads
    this.#safeMax = Math.max(this.#safeMax, ...nodes.map(({ safe }) => safe.number))
    for (const node of nodes) {
      const chain = extend(this.#chains.get(node.clientId), node)
      this.#chains.set(node.clientId, chain)
      if (served && hasBlock(node, served.head)) this.#servedChains.set(node.clientId, chain)
    }
    const newest = this.#candidate(served)?.head
    // Replicas that have just taken over get the full time for the blocks that arrived meanwhile.
    const unserved = this.#wasFollowing && !isNodeHead(served) ? undefined : this.#unserved?.block
    this.#wasFollowing = isNodeHead(served)
    if (newest === undefined || newest.hash === served?.head.hash) this.#unserved = undefined
    else if (unserved === undefined || (served && this.#hasPassed(served.head, unserved)))
      this.#unserved = { block: newest, sinceMs: nowMs }
  }

  /** Returns for how long a node has had a block that is not served, and that the head may follow. */
  lagMs(): number {
    return this.#view.nowMs - (this.#unserved?.sinceMs ?? this.#view.nowMs)
  }

  /** Returns true if the head could have followed a node some time ago, and has not. */
  isOverdue(served: DecidedHead): boolean {
    return this.lagMs() >= this.#stallMs() + SETTLE_MS && this.hasLater(served)
  }

  /** Returns true if a node has a block that may follow `served`. */
  hasLater(served: DecidedHead): boolean {
    return (this.#candidate(served) ?? served).head.hash !== served.head.hash
  }

  /** Returns true if a veto keeps the head from following some node. */
  hasVeto(served: DecidedHead): boolean {
    return this.#view.nodes.some((node) => this.#isVetoed(node, served))
  }

  /** Returns true if a node can serve reads, and the head may follow it. */
  isPossible(): boolean {
    return this.#policy !== 'never' && this.#available.length > 0
  }

  /** Returns the highest load at which `auto` moves requests from the replicas to a node. */
  loadMax(): number {
    return LOAD_SHARE * Math.min(...this.#available.map(({ callsMax }) => callsMax))
  }

  /** Returns the head to serve after `served`, which may be `served` itself. */
  next(served: DecidedHead, replicas: ReplicasView): DecidedHead {
    const own = replicas.head
    const isFollowing = isNodeHead(served)
    if (own !== undefined && !sameHead(own, served) && this.#mayReturn(served, own, replicas)) return own
    if (!isFollowing && this.#unserved === undefined) return served
    const candidate = this.isPossible() && !replicas.isDisputed ? this.#candidate(served) : undefined
    if (candidate === undefined || !this.#isDue(served, candidate, replicas)) return served
    const next = nodeHeadAfter(served, candidate)
    return sameHead({ ...next, step: served.step }, served) ? served : next
  }

  /** Makes `first` take the nodes' heads anew. Call it when another gateway may have moved the head. */
  forgetBound(): void {
    this.#bound = this.#awaitedMs = undefined
  }

  /**
   * N6: returns a head that is not older than any head that was served before, or undefined if there is none yet.
   *
   * @param known a head that was served before
   * @param isAtEnd true if the replicas' head has reached the end of the feed
   */
  first(known: DecidedHead | undefined, replicas: ReplicasView, isAtEnd: boolean): DecidedHead | undefined {
    if (this.#policy === 'never' && !isNodeHead(known)) return isAtEnd ? replicas.head : undefined
    const { nowMs, nodes } = this.#view
    const head = this.#firstOfAvailable(known, replicas, isAtEnd)
    // The node that was followed may be away only for a moment.
    const isAhead = (node: Node): boolean =>
      !node.isAvailable && !node.isDisproved && node.blocks[0].number > (head?.head.number ?? 0)
    return nodes.some(isAhead) && nowMs < (this.#awaitedMs ??= nowMs) + STALL.minMs ? undefined : head
  }

  #firstOfAvailable(
    known: DecidedHead | undefined,
    replicas: ReplicasView,
    isAtEnd: boolean,
  ): DecidedHead | undefined {
    const { nowMs, isComplete } = this.#view
    const own = replicas.head
    const startedMs = this.#startedMs ?? nowMs
    if (!isComplete && nowMs < startedMs + SETTLE_MS) return undefined
    const candidate = this.#candidate(known)
    if (this.#bound?.block === undefined) this.#bound = { block: candidate?.head, sinceMs: nowMs }
    const { block, sinceMs } = this.#bound
    const isEnough = own && (block && candidate ? this.#hasPassed(own.head, block) : !isNodeHead(known))
    if (isAtEnd && isEnough && !lowersSafe(known, own)) return own
    if (candidate === undefined || !this.isPossible() || replicas.isDisputed) return undefined
    if (nowMs < (own === undefined ? startedMs : sinceMs) + SETTLE_MS) return undefined
    return this.#firstNodeHead(
      candidate,
      [known, own].filter((head) => head !== undefined),
    )
  }

  /** Builds a node head that follows these heads and all that masters have read, unless its node is behind them. */
  #firstNodeHead(candidate: Candidate, earlier: readonly DecidedHead[]): DecidedHead | undefined {
    const { read } = this.#view
    if (candidate.head.number < Math.max(read.number, ...earlier.map(({ head }) => head.number)))
      return undefined
    const position = Math.max(read.position, ...earlier.map((head) => head.position))
    const [before = candidate] = earlier.toSorted((a, b) => b.finalized.number - a.finalized.number)
    return nodeHeadAfter({ ...before, position, step: earlier[0]?.step }, candidate)
  }

  /** N5: returns true if the replicas' head may follow the served one. */
  #mayReturn(served: DecidedHead, own: DecidedHead, { hold, rollbacks }: ReplicasView): boolean {
    if (own.position < served.position || own.finalized.number < served.finalized.number) return false
    if (!isNodeHead(served)) return !fallsShortOf(served, own, rollbacks)
    // As on the feed, the safe block moves back only if no node reports it any longer. A node that has restarted
    // together with this gateway has merely forgotten it.
    const reported = this.#safeMax < served.safe.number ? [] : this.#available.map((node) => node.safe.number)
    const safe = Math.min(served.safe.number, reported.length > 0 ? Math.max(...reported) : Infinity)
    return (
      mayFollowNodeHead(served, own) && own.safe.number >= safe && hold(own) && !this.#isOrphaned(own.head)
    )
  }

  #isDue(served: DecidedHead, { head, nodes }: Candidate, replicas: ReplicasView): boolean {
    const ageOf = (block: BlockRef): number => this.#view.nowMs - this.#seenAt(block)
    const isLower = head.number < served.head.number
    const isHeld = replicas.hold(served)
    if (isHeld || !isNodeHead(served)) {
      // N2. Replicas hold back a lower head by themselves.
      if (isHeld && (isLower || (this.#policy === 'auto' && replicas.load > this.loadMax()))) return false
      const isUnreadable = !isHeld && (isLower || this.#isOrphaned(served.head))
      return head.hash !== served.head.hash && this.lagMs() >= (isUnreadable ? SETTLE_MS : this.#stallMs())
    }
    if (isLower) return this.lagMs() >= SETTLE_MS
    // N3
    const isBeingProven = nodes.every(({ provenNumber }) => provenNumber === head.number - 1)
    if (isBeingProven && head.number === served.head.number + 1 && ageOf(head) < VERDICT_WAIT_MS) return false
    // N4
    const own = this.#isOrphaned(served.head) ? undefined : replicas.head
    const lacked = own && nodes[0]?.blocks.find(({ number }) => number === own.head.number + 1)
    return !(lacked && replicas.hold(own) && Math.max(ageOf(lacked), this.lagMs()) < this.#stallMs() / 2)
  }

  /** N1: returns the newest block that a node has, and that no master has vetoed. */
  #candidate(served: DecidedHead | undefined): Candidate | undefined {
    const nodes = this.#available.filter(
      (node) => !this.#isVetoed(node, served) && (!served || this.#mayLead(node, served)),
    )
    const candidates = nodes.map(({ blocks: [head] }): Candidate => {
      const having = nodes.filter((node) => hasBlock(node, head))
      const highest = (tag: 'safe' | 'finalized') =>
        having.map((node) => lower(node[tag], head)).reduce(higher)
      return { head, safe: highest('safe'), finalized: highest('finalized'), nodes: having }
    })
    const rankOf = ({ head, nodes: [node] }: Candidate): number => {
      const isReorg = served && node && hasBlock(node, served.head) === false
      return head.number - (isReorg ? BRANCH_LEAD_BLOCKS - 0.5 : 0)
    }
    return candidates.sort((a, b) => rankOf(b) - rankOf(a))[0]
  }

  #isVetoed(node: Node, served: DecidedHead | undefined): boolean {
    const passed = Math.min(node.provenNumber, (served?.head ?? this.#view.read).number)
    return [...this.#vetoes.values()].some((other) => {
      // Once a proven block is served at that height, the veto concerns only its own node.
      const isOverruled = other.clientId !== node.clientId && passed > other.provenNumber
      return !(isOverruled || forkOf(node, other) <= other.provenNumber + 1)
    })
  }

  /** Returns false for a node that is merely behind the served head, or that contradicts its finalized block. */
  #mayLead(node: Node, { head, finalized }: DecidedHead): boolean {
    const [own] = node.blocks
    const isFinalElsewhere =
      node.finalized.number === finalized.number && !sameBlock(node.finalized, finalized)
    if (finalized.number > 0 && (isFinalElsewhere || hasBlock(node, finalized) === false)) return false
    if (own.number >= head.number) return true
    return this.#hasLeft(node, head) && own.number >= finalized.number
  }

  /** Returns true if a node had a block, and has left it. One that never had it may be stuck on an old branch. */
  #hasLeft(node: Node, block: BlockRef): boolean {
    const chain = this.#servedChains.get(node.clientId)
    const hasReverted = this.#wasFollowing && node.mayRevert && node.blocks[0].number < block.number
    return (
      chain !== undefined &&
      hasBlock(chain, block) === true &&
      (hasReverted || forkOf(node, chain) <= block.number)
    )
  }

  /** Returns true if `head` is `block`, or is at least as high and has not been replaced. */
  #hasPassed(head: BlockRef, block: BlockRef): boolean {
    return sameBlock(head, block) || (head.number >= block.number && !this.#isOrphaned(head))
  }

  /** Returns true if no node has a block, and one has left its branch. */
  #isOrphaned(block: BlockRef): boolean {
    const verdicts = this.#available.map(
      (node) => hasBlock(node, block) ?? (this.#hasLeft(node, block) ? false : undefined),
    )
    return verdicts.includes(false) && !verdicts.includes(true)
  }

  #stallMs(): number {
    const blockTimeMs = Math.max(0, ...this.#available.map((node) => node.blockTimeMs))
    return Math.min(Math.max(STALL.blockTimes * blockTimeMs, STALL.minMs), STALL.maxMs)
  }

  #seenAt({ hash }: BlockRef): number {
    return this.#seenMs.get(hash) ?? this.#view.nowMs
  }
}

/** Returns true if a report ends a veto: that node's chain is proven after all. */
function lifts({ clientId, blocks, provenNumber, isDisproved }: Node, vetoing: Node): boolean {
  const isProven = clientId === vetoing.clientId && blocks.some(({ number }) => number === provenNumber)
  return !isDisproved && provenNumber > vetoing.provenNumber && isProven
}

/** Returns true if the replicas have a lower safe block than a node head that was served. */
function lowersSafe(known: DecidedHead | undefined, own: DecidedHead): boolean {
  return known !== undefined && isNodeHead(known) && own.safe.number < known.safe.number
}

/** Builds a node head. A node that has restarted reports older safe and finalized blocks, which are ignored. */
function nodeHeadAfter(served: DecidedHead, { head, nodes, ...reported }: Candidate): DecidedHead {
  const finalized = higher(served.finalized, reported.finalized)
  const isSafeGone =
    served.safe.number > head.number || nodes.some((node) => hasBlock(node, served.safe) === false)
  const safe = isSafeGone ? reported.safe : higher(served.safe, reported.safe)
  return {
    position: served.position,
    step: stepAfter(served, head),
    head,
    safe: safe.number === 0 ? safe : higher(finalized, safe), // block 0 stands for a chain without a safe block
    finalized,
  }
}

/**
 * Returns the lowest height at which two chains differ. It is Infinity if they are not known to differ, and -Infinity
 * if they differ as far back as both are known.
 */
function forkOf(one: Chain, other: Chain): number {
  const verdicts = one.blocks.map((block) => hasBlock(other, block))
  const lowest = one.blocks[verdicts.lastIndexOf(false)]
  return lowest === undefined ? Infinity : verdicts.includes(true) ? lowest.number : -Infinity
}

/** Joins two reports of a node. After a deep reorg to a shorter branch, its report does not reach the previous one. */
function extend(before: Chain | undefined, { blocks }: Chain): Chain {
  const oldest = blocks.at(-1) as BlockRef
  if (before === undefined || !hasBlock(before, oldest)) return { blocks }
  if (sameBlock(before.blocks[0], blocks[0])) return before
  const older = before.blocks.slice(before.blocks[0].number - oldest.number + 1, CHAIN_BLOCKS_MAX)
  return { blocks: [...blocks, ...older] }
}

function higher(a: BlockRef, b: BlockRef): BlockRef {
  return b.number > a.number ? b : a
}

function lower(a: BlockRef, b: BlockRef): BlockRef {
  return b.number < a.number ? b : a
}
