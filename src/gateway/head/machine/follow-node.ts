/**
 * Chooses between the head that the replicas have and the head that the nodes have (rules N1 to N7 in README.md). A
 * *node head* comes from the masters' polls of their nodes, and nothing has proven it. A master that finds
 * its node's next block invalid *vetoes* that chain, and the head does not follow it.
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
/**
 * The longest time that a working cluster needs to serve a node's block, and that running members need to
 * connect.
 */
export const SETTLE_MS = 2_000
/** N3: how long a block waits to be proven by a master that has proven its parent. */
const PROOF_WAIT_MS = 1_000
/**
 * N2: the highest load at which `--follow-node auto` follows a node, as a fraction of the master's cap on
 * forwarded calls.
 */
const LOAD_SHARE = 1 / 2
/** N1: the lead that another branch needs while a node stays on the served one, as in fork choice. */
const BRANCH_LEAD_BLOCKS = 2
/**
 * N3: the number of blocks of a node's chain that are remembered. It equals the deepest reorg that a master
 * follows.
 */
const CHAIN_BLOCKS_MAX = 4_096

/**
 * A node, as its master reports it. `blocks` are its latest blocks, newest first. `provenNumber` is the
 * newest block that the master has proven or read from the feed, and `isDisproved` means that the next one is
 * invalid.
 */
export interface Node extends ClientChain {
  /** True if it can serve calls now. Otherwise only its veto counts. */
  readonly isAvailable: boolean
  /** Set for anvil or Hardhat, whose users may revert blocks without replacing them. */
  readonly mayRevert?: boolean | undefined
}

/** What a gateway knows of the nodes, and of the cluster's load. */
export interface NodesView {
  readonly nodes: readonly Node[]
  /** False while a known or expected master has not reported yet. */
  readonly isComplete: boolean
  /** The newest feed position and block number that a master has read. */
  readonly read: { readonly position: number; readonly number: number }
  readonly nowMs: number
}

/** The replicas' head and state, against which a node's head is weighed. */
export interface ReplicasView {
  /** The newest head that enough replicas have had. */
  readonly head: DecidedHead | undefined
  /** A summary of the reorgs that have lowered the head or the safe block on the feed. */
  readonly rollbacks?: Rollbacks | undefined
  /** Returns true if a live replica can serve a head. */
  readonly hold: (head: DecidedHead) => boolean
  /** True if members claim different heads for one feed position. */
  readonly isDisputed: boolean
  /** The number of calls that would be in flight at a node if it served all recent requests. */
  readonly load: number
}

type Chain = Pick<Node, 'blocks'>
/** A block that could become a node head, with the nodes that have it. */
type Candidate = Omit<DecidedHead, 'position'> & { readonly nodes: readonly Node[] }

export class FollowNode {
  readonly #policy: FollowPolicy

  #view: NodesView = { nodes: [], isComplete: false, read: { position: 0, number: 0 }, nowMs: 0 }
  #available: readonly Node[] = []
  /**
   * The report with each veto, by node. Vetoes are kept here because a master forgets its own when it
   * restarts.
   */
  readonly #vetoes = new Map<string, Node>()
  /** When each block that the nodes now report was first reported. */
  #seenMs = new Map<string, number>()
  /** The nodes' head hashes at the last observation, to detect a change. */
  #heads = ''
  /** True if the served head was a node head at the last observation. */
  #wasFollowing = false
  /** The highest safe block that a node has reported. */
  #safeMax = 0

  /** Each node's chain: the blocks of its last report, extended with the older blocks of earlier reports. */
  readonly #chains = new Map<string, Chain>()
  /** For each node, the last entry of `#chains` that contained the served head. */
  readonly #servedChains = new Map<string, Chain>()

  /** A node's block that is not served yet, and since when. */
  #unserved: { readonly block: BlockRef; readonly sinceMs: number } | undefined
  /**
   * N6: the nodes' newest block when `first` began to wait, which the replicas must reach to supply the first
   * head. `block` is undefined until a node can be followed.
   */
  #bound: { readonly block: BlockRef | undefined; readonly sinceMs: number } | undefined
  #startedMs: number | undefined
  /** N6: since when the first head has waited for a node that is ahead but unavailable. */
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

    for (const [id, veto] of this.#vetoes) {
      if (nodes.some((node) => lifts(node, veto))) this.#vetoes.delete(id)
    }
    for (const node of nodes) if (node.isDisproved) this.#vetoes.set(node.clientId, node)

    this.#recordChains(nodes, served)
    this.#trackUnserved(served, nowMs)
  }

  /** Remembers each node's chain, and when each of its blocks was first reported. */
  #recordChains(nodes: readonly Node[], served: DecidedHead | undefined): void {
    const heads = nodes.map(({ blocks }) => blocks[0].hash).join()
    if (heads !== this.#heads) {
      this.#seenMs = new Map(
        nodes.flatMap(({ blocks }) => blocks.map((one) => [one.hash, this.#seenAt(one)] as const)),
      )
    }
    this.#heads = heads
    this.#safeMax = Math.max(this.#safeMax, ...nodes.map(({ safe }) => safe.number))

    for (const node of nodes) {
      const chain = extend(this.#chains.get(node.clientId), node)
      this.#chains.set(node.clientId, chain)
      if (served && hasBlock(node, served.head)) this.#servedChains.set(node.clientId, chain)
    }
  }

  /** Times how long a node's block stays unserved. Once it is served, the timer restarts with the newest block. */
  #trackUnserved(served: DecidedHead | undefined, nowMs: number): void {
    const newest = this.#candidate(served)?.head
    const hasReturnedToReplicas = this.#wasFollowing && !isNodeHead(served)
    this.#wasFollowing = isNodeHead(served)

    if (newest === undefined || newest.hash === served?.head.hash) {
      this.#unserved = undefined
      return
    }

    // Also restart the timer when the head returns to the replicas, so that they get the full time for the blocks
    // that arrived meanwhile.
    const timedBlock = this.#unserved?.block
    const shouldRestart =
      timedBlock === undefined ||
      hasReturnedToReplicas ||
      (served && this.#hasPassed(served.head, timedBlock))
    if (shouldRestart) this.#unserved = { block: newest, sinceMs: nowMs }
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

  /**
   * Returns the head to serve after `served`. That is the replicas' head if it may follow `served`, or else a
   * node head if it is time to follow a node, or else `served` itself.
   */
  next(served: DecidedHead, replicas: ReplicasView): DecidedHead {
    const replicasHead = replicas.head
    const isAnotherHead = replicasHead !== undefined && !sameHead(replicasHead, served)
    if (isAnotherHead && this.#mayMoveToReplicas(served, replicasHead, replicas)) return replicasHead

    const areReplicasCurrent = !isNodeHead(served) && this.#unserved === undefined
    if (areReplicasCurrent || !this.isPossible() || replicas.isDisputed) return served

    const candidate = this.#candidate(served)
    if (candidate === undefined || !this.#isDue(served, candidate, replicas)) return served

    // Each new node head gets a higher `step`, the counter that orders node heads. Keep the served head if
    // nothing else would change.
    const next = nodeHeadAfter(served, candidate)
    return sameHead({ ...next, step: served.step }, served) ? served : next
  }

  /**
   * Makes `first` wait for the nodes' current heads, in place of those that they had at its first call. Call
   * it when another gateway may have moved the head.
   */
  forgetBound(): void {
    this.#bound = undefined
    this.#awaitedMs = undefined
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

    // Wait a few seconds for an unavailable node that is ahead, because its head may have been served and it may
    // be back in a moment.
    const isAhead = (node: Node): boolean =>
      !node.isAvailable && !node.isDisproved && node.blocks[0].number > (head?.head.number ?? 0)
    if (!nodes.some(isAhead)) return head

    this.#awaitedMs ??= nowMs
    return nowMs < this.#awaitedMs + STALL.minMs ? undefined : head
  }

  /**
   * N6: chooses the first head from the replicas and the available nodes. It is the replicas' head if that
   * has reached both the end of the feed and the nodes' block at the start. Otherwise it is a node head,
   * after `SETTLE_MS`.
   */
  #firstOfAvailable(
    known: DecidedHead | undefined,
    replicas: ReplicasView,
    isAtEnd: boolean,
  ): DecidedHead | undefined {
    const { nowMs, isComplete: haveAllMastersReported } = this.#view
    const replicasHead = replicas.head
    const startedMs = this.#startedMs ?? nowMs
    if (!haveAllMastersReported && nowMs < startedMs + SETTLE_MS) return undefined

    // Fix the block that the replicas must reach, so that they need not chase the nodes' moving head.
    const candidate = this.#candidate(known)
    if (this.#bound?.block === undefined) this.#bound = { block: candidate?.head, sinceMs: nowMs }
    const bound = this.#bound

    // Prefer the replicas' head. The bound counts only while some node can still be followed.
    const blockToReach = candidate === undefined ? undefined : bound.block
    if (isAtEnd && replicasHead && this.#mayStartAt(replicasHead, known, blockToReach)) return replicasHead

    // Otherwise follow a node, but first give the replicas time to connect or, if they have a head, to catch up.
    if (candidate === undefined || !this.isPossible() || replicas.isDisputed) return undefined
    const waitingSinceMs = replicasHead === undefined ? startedMs : bound.sinceMs
    if (nowMs < waitingSinceMs + SETTLE_MS) return undefined

    const earlier = [known, replicasHead].filter((head) => head !== undefined)
    return this.#firstNodeHead(candidate, earlier)
  }

  /**
   * Returns true if the replicas' head cannot be older than a node head that was served before this start.
   *
   * @param known a head that was served before
   * @param blockToReach the nodes' block at the start, or undefined if no node can be followed
   */
  #mayStartAt(
    replicasHead: DecidedHead,
    known: DecidedHead | undefined,
    blockToReach: BlockRef | undefined,
  ): boolean {
    // Without a node, nothing shows how far the head had followed one, so refuse if it is known to have done so.
    if (blockToReach === undefined) return !isNodeHead(known)

    return this.#hasPassed(replicasHead.head, blockToReach) && !lowersSafe(known, replicasHead)
  }

  /**
   * Builds a node head that follows the `earlier` heads and everything that the masters have read from the
   * feed. Returns undefined if the candidate is behind any of those.
   */
  #firstNodeHead(candidate: Candidate, earlier: readonly DecidedHead[]): DecidedHead | undefined {
    const { read } = this.#view
    const highestNumber = Math.max(read.number, ...earlier.map(({ head }) => head.number))
    if (candidate.head.number < highestNumber) return undefined

    // Combine the earlier heads into one predecessor, which has the latest position and the blocks of the head
    // that has finalized the most.
    const position = Math.max(read.position, ...earlier.map((head) => head.position))
    const mostFinalized = earlier.toSorted((a, b) => b.finalized.number - a.finalized.number)[0] ?? candidate
    const predecessor = { ...mostFinalized, position, step: earlier[0]?.step }
    return nodeHeadAfter(predecessor, candidate)
  }

  /**
   * N5: returns true if the replicas' head may follow the served one.
   *
   * Its position and its finalized block must not be lower. After a head from the feed, a reorg must explain
   * any lower block. After a node head, it must be that block or a higher one, its safe block must be high
   * enough, a replica must be able to serve it, and the nodes must not have left its branch.
   */
  #mayMoveToReplicas(served: DecidedHead, replicasHead: DecidedHead, replicas: ReplicasView): boolean {
    if (replicasHead.position < served.position) return false
    if (replicasHead.finalized.number < served.finalized.number) return false
    if (!isNodeHead(served)) return !fallsShortOf(served, replicasHead, replicas.rollbacks)

    return (
      mayFollowNodeHead(served, replicasHead) &&
      replicasHead.safe.number >= this.#lowestSafeAfter(served) &&
      replicas.hold(replicasHead) &&
      !this.#isOrphaned(replicasHead.head)
    )
  }

  /**
   * Returns the lowest number to which the safe block of a served node head may move. It may move back only as
   * far as all available nodes have moved their own safe blocks back.
   */
  #lowestSafeAfter(served: DecidedHead): number {
    const servedSafe = served.safe.number
    if (this.#available.length === 0) return servedSafe

    // Ignore the nodes if none has reported so high a safe block since this gateway started. They may have
    // restarted too, and merely forgotten it.
    if (this.#safeMax < servedSafe) return servedSafe

    const nodesSafe = Math.max(...this.#available.map((node) => node.safe.number))
    return Math.min(servedSafe, nodesSafe)
  }

  /**
   * Returns true if the head should move to the candidate, a node's newest block, now. There are three cases:
   * replicas can serve the served head, it is a node head that they lack, or it is a head from the feed that
   * they can no longer serve.
   */
  #isDue(served: DecidedHead, candidate: Candidate, replicas: ReplicasView): boolean {
    const isAnotherBlock = candidate.head.hash !== served.head.hash
    const isLower = candidate.head.number < served.head.number

    // N2: leave working replicas only after a stall. Stay with them if the load is too high for a node, or if
    // the node's block is lower, because replicas delay a reorg to a shorter branch on purpose.
    if (replicas.hold(served)) {
      if (isLower) return false
      if (this.#policy === 'auto' && replicas.load > this.loadMax()) return false
      return isAnotherBlock && this.lagMs() >= this.#stallMs()
    }

    if (isNodeHead(served)) return this.#isNextNodeHeadDue(served, candidate, replicas)

    // No replica has the served head. Move sooner if the nodes cannot serve reads at it either.
    const doNodesLackIt = isLower || this.#isOrphaned(served.head)
    const waitMs = doNodesLackIt ? SETTLE_MS : this.#stallMs()
    return isAnotherBlock && this.lagMs() >= waitMs
  }

  /** Returns true if a node head that no replica has should move on to the candidate (N3 and N4). */
  #isNextNodeHeadDue(served: DecidedHead, candidate: Candidate, replicas: ReplicasView): boolean {
    const { head, nodes } = candidate

    // N3: delay a lower block, and give the masters a moment to prove or veto the next one.
    if (head.number < served.head.number) return this.lagMs() >= SETTLE_MS
    const isNextBlock = head.number === served.head.number + 1
    const isBeingProven = nodes.every(({ provenNumber }) => provenNumber === head.number - 1)
    if (isNextBlock && isBeingProven && this.#ageMs(head) < PROOF_WAIT_MS) return false

    // N4: pause for replicas that are only slightly behind. The head returns to them only once they have the
    // served block, which might never happen while it keeps moving. Do not pause on a block lost in a reorg.
    return this.#isOrphaned(served.head) || !this.#areReplicasNear(candidate, replicas)
  }

  /**
   * Returns true if the first block that the replicas lack, and the oldest block that is not served, have both
   * been waiting for less than half of `#stallMs`.
   */
  #areReplicasNear({ nodes: [node] }: Candidate, replicas: ReplicasView): boolean {
    const replicasHead = replicas.head
    if (replicasHead === undefined) return false

    const firstMissing = node?.blocks.find(({ number }) => number === replicasHead.head.number + 1)
    if (firstMissing === undefined || !replicas.hold(replicasHead)) return false

    return Math.max(this.#ageMs(firstMissing), this.lagMs()) < this.#stallMs() / 2
  }

  /**
   * N1: returns the best head among the nodes that may be followed and are not vetoed, or undefined if there
   * is no such node. Its safe and finalized blocks are the highest that a node with that head block reports.
   */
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

    // Rank by block number, with a penalty for leaving the served branch. The half block makes a lead of
    // exactly `BRANCH_LEAD_BLOCKS` win.
    const rankOf = ({ head, nodes: [node] }: Candidate): number => {
      const isReorg = served && node && hasBlock(node, served.head) === false
      return head.number - (isReorg ? BRANCH_LEAD_BLOCKS - 0.5 : 0)
    }
    return candidates.sort((a, b) => rankOf(b) - rankOf(a))[0]
  }

  /**
   * Returns true if a veto applies to this node's chain. A veto is the report of a node whose master has found
   * the block after its `provenNumber` invalid.
   */
  #isVetoed(node: Node, served: DecidedHead | undefined): boolean {
    // Before the first head is served, the newest block that a master has read from the feed takes its place.
    const servedNumber = (served?.head ?? this.#view.read).number
    const provenAndServed = Math.min(node.provenNumber, servedNumber)

    return [...this.#vetoes.values()].some((veto) => {
      const invalidNumber = veto.provenNumber + 1

      // Once a proven block is served at the invalid block's height, the veto concerns only its own node.
      const isOverruled = veto.clientId !== node.clientId && provenAndServed >= invalidNumber
      if (isOverruled) return false

      // The veto applies unless this node's chain is known to branch off at or below the invalid block.
      return forkOf(node, veto) > invalidNumber
    })
  }

  /**
   * Returns true if the head may follow this node from the served head. The node must not contradict the
   * served finalized block. It must also be at least as high as the served head, unless it has had that block
   * and left it in a reorg.
   */
  #mayLead(node: Node, { head, finalized }: DecidedHead): boolean {
    const [nodeHead] = node.blocks
    const hasFinalizedAnother =
      node.finalized.number === finalized.number && !sameBlock(node.finalized, finalized)
    if (finalized.number > 0 && (hasFinalizedAnother || hasBlock(node, finalized) === false)) return false

    if (nodeHead.number >= head.number) return true
    return this.#hasLeft(node, head) && nodeHead.number >= finalized.number
  }

  /**
   * Returns true if a node had a block, and has since replaced or reverted it. It is false for a node that
   * never had the block, which may only be stuck on an old branch.
   */
  #hasLeft(node: Node, block: BlockRef): boolean {
    const earlierChain = this.#servedChains.get(node.clientId)
    if (earlierChain === undefined || hasBlock(earlierChain, block) !== true) return false

    // A shorter chain without a fork counts only for a development node, and only while a node head is served.
    const hasReverted = this.#wasFollowing && node.mayRevert && node.blocks[0].number < block.number
    return hasReverted || forkOf(node, earlierChain) <= block.number
  }

  /** Returns true if `head` is `block`, or is at least as high and has not been replaced. */
  #hasPassed(head: BlockRef, block: BlockRef): boolean {
    return sameBlock(head, block) || (head.number >= block.number && !this.#isOrphaned(head))
  }

  /**
   * Returns true if a reorg has removed a block: no available node reports it, and one either reports another
   * block at its height or has left it.
   */
  #isOrphaned(block: BlockRef): boolean {
    if (this.#available.some((node) => hasBlock(node, block) === true)) return false

    return this.#available.some((node) => hasBlock(node, block) === false || this.#hasLeft(node, block))
  }

  /** N2: returns how long a node's block may remain unserved, given the chain's block time. */
  #stallMs(): number {
    const blockTimeMs = Math.max(0, ...this.#available.map((node) => node.blockTimeMs))
    return Math.min(Math.max(STALL.blockTimes * blockTimeMs, STALL.minMs), STALL.maxMs)
  }

  /** Returns the time since a node first reported a block. */
  #ageMs(block: BlockRef): number {
    return this.#view.nowMs - this.#seenAt(block)
  }

  #seenAt({ hash }: BlockRef): number {
    return this.#seenMs.get(hash) ?? this.#view.nowMs
  }
}

/**
 * Returns true if a report ends a veto, because a master has proven the vetoed node's chain at or above the
 * invalid height.
 */
function lifts({ clientId, blocks, provenNumber, isDisproved }: Node, vetoing: Node): boolean {
  const isProven = clientId === vetoing.clientId && blocks.some(({ number }) => number === provenNumber)
  return !isDisproved && provenNumber > vetoing.provenNumber && isProven
}

/** Returns true if the replicas have a lower safe block than a node head that was served. */
function lowersSafe(known: DecidedHead | undefined, replicasHead: DecidedHead): boolean {
  return known !== undefined && isNodeHead(known) && replicasHead.safe.number < known.safe.number
}

/**
 * Builds the node head that follows `served`. It keeps the served safe and finalized blocks if the nodes
 * report lower ones, as they do after a restart. The safe block moves back only if a reorg has removed it.
 */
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
  // The blocks are newest first. An entry is undefined if `other` does not cover that height.
  const isShared = one.blocks.map((block) => hasBlock(other, block))
  const lowestDiffering = one.blocks[isShared.lastIndexOf(false)]
  if (lowestDiffering === undefined) return Infinity

  return isShared.includes(true) ? lowestDiffering.number : -Infinity
}

/**
 * Extends a node's newest report with the older blocks of its known chain, if the two connect. The older
 * blocks are needed to find the fork after a deep reorg to a shorter branch, where two reports do not
 * overlap.
 */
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
