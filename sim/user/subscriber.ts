/**
 * Checker for gateway subscriptions. A subscriber must be notified of every served head, and of the logs of
 * every block that joins or leaves the served chain, without gaps or duplicates (P5) and never before the
 * block is served (P3). A block may join the chain without a notification as a head only if a subscriber of some
 * node would have got none either. The checker resubscribes after each gateway restart.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { fromHex, fromUtf8 } from '#base/lib/bytes.ts'
import type { Gateway } from '#gateway/gateway.ts'
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { describe } from '#sim/client/consensus.ts'
import { isOnChain } from '#sim/expected/decisions.ts'
import type { Checker, CheckerDeps } from '#sim/checker/checker.ts'
import type { Replica } from '#sim/cluster/cluster.ts'
import { noCompression } from '#sim/storage/no-compression.ts'
import { removedFrame } from '#store/progress/removed-blocks.ts'
import { openStore } from '#store/open-store.ts'
import { withView } from '#store/store.ts'

interface Log {
  readonly blockHash: BlockHash
  readonly logIndex: string
  readonly removed: boolean
}

/** Subscribes to the gateway at `index`. */
export function createSubscriptionChecker(
  { world, consensus, cluster }: CheckerDeps,
  index: number,
): Checker {
  let current: Subscriber | undefined
  let subscribers = 0
  const attach = (): void => {
    const gateway = cluster.runningGateway(index)
    const head = headOf(gateway)
    if (gateway === undefined || head === undefined) return
    if (current?.gateway === gateway) return current.served(head)
    const subscriber = new Subscriber(gateway, head, (block) =>
      cluster.clients.some(({ client }) => client.hasPassedOver(block)),
    )
    current = subscriber
    const { events } = gateway.sockets
    const id = `subscriber ${++subscribers}`
    const lost = (reason: string, needed: readonly BuiltBlock[]): void => {
      const isUnavoidable = (reason === 'jumped' || reason === 'unreadable') && needed.some(isGone)
      if (!isUnavoidable) world.violate('live', `a subscription was closed as ${reason}`)
      if (current === subscriber) current = undefined
      events.close(`${id}, logs`)
      events.close(`${id}, heads`)
    }
    const check = (block: BuiltBlock | undefined, violation: string | undefined): void => {
      if (block !== undefined && isAbove(block, headOf(gateway)))
        world.violate('P3', `a subscriber was notified of ${describe(block)} before it was served`)
      if (violation !== undefined) world.violate('P5', violation)
    }
    const onLog = (result: Uint8Array): undefined => {
      const log = JSON.parse(fromUtf8(result)) as Log
      const block = consensus.block(log.blockHash) as BuiltBlock
      check(log.removed ? undefined : block, subscriber.receiveLog(block, log))
    }
    const onHead = (result: Uint8Array): undefined => {
      const block = consensus.block((JSON.parse(fromUtf8(result)) as { hash: BlockHash }).hash) as BuiltBlock
      check(block, subscriber.receiveHead(block))
    }
    // The heads may already have moved on while the logs still need the receipts of a removed block.
    const onHeadsLost = (reason: string): void => lost(reason, [subscriber.lastHead()])
    const onLogsLost = (reason: string): void =>
      lost(reason, [subscriber.lastHead(), ...subscriber.awaitingRemoval(subscriber.lastHead())])
    events.open(
      `${id}, logs`,
      { kind: 'logs', addresses: [], topics: [] },
      { notify: onLog, onLost: onLogsLost },
    )
    events.open(`${id}, heads`, { kind: 'headers' }, { notify: onHead, onLost: onHeadsLost })
  }
  const missing = (): string | undefined => {
    const head = headOf(current?.gateway)
    return head && current?.missing(head)
  }
  /** Returns true for a reorged block whose every copy was lost in a power cut, so that no path from it can be found. */
  function isGone(block: BuiltBlock): boolean {
    return (
      cluster.losesPower &&
      !isOnChain(consensus.canonical().head, block) &&
      !cluster.clients.some(({ client }) => client.has(block)) &&
      !cluster.replicas.some((replica) => storesBlock(replica, block))
    )
  }
  function headOf(gateway: Gateway | undefined): BuiltBlock | undefined {
    const hash = gateway?.status().head?.hash
    return hash === undefined ? undefined : consensus.block(hash)
  }
  return {
    onSample: attach,
    pendingWork: missing,
    onEnd() {
      const violation = missing()
      if (violation !== undefined) world.violate('P5', violation)
    },
  }
}

/** Returns true if a replica's disk has the block, on its chain or as one that a reorg has removed. */
export function storesBlock({ disk }: Replica, block: BuiltBlock): boolean {
  const store = openStore(disk.kv, { compress: noCompression })
  return (
    store.identity() !== undefined &&
    withView(
      store,
      (at) => at.numberOf(block.hash) ?? at.side(fromHex(block.hash)) ?? removedFrame(at, block.hash),
    ) !== undefined
  )
}

/** A subscriber's view of the chain, reconstructed from its notifications. */
class Subscriber {
  readonly gateway: Gateway
  readonly #from: BuiltBlock
  /** Blocks whose logs were delivered, and whether each is currently on the chain. */
  readonly #notified = new Map<BuiltBlock, boolean>()
  #nextIndex = 0
  #lastHead: BuiltBlock
  readonly #notifiedHeads = new Set<BuiltBlock>()
  /** Heads that the gateway was seen to serve, but that have not been delivered yet. */
  readonly #dueHeads = new Set<BuiltBlock>()
  readonly #maySkip: (block: BuiltBlock) => boolean

  constructor(gateway: Gateway, from: BuiltBlock, maySkip: (block: BuiltBlock) => boolean) {
    this.#maySkip = maySkip
    this.gateway = gateway
    this.#from = this.#lastHead = from
    this.#notifiedHeads.add(from)
  }

  lastHead(): BuiltBlock {
    return this.#lastHead
  }

  served(head: BuiltBlock): void {
    if (!this.#notifiedHeads.has(head)) this.#dueHeads.add(head)
  }

  /** Records a head notification, and returns a description of the violation, if any. */
  receiveHead(head: BuiltBlock): string | undefined {
    const last = this.#lastHead
    this.#lastHead = head
    this.#notifiedHeads.add(head)
    this.#dueHeads.delete(head)
    for (let below = head.parent; below !== undefined && !isOnChain(last, below); below = below.parent)
      if (!this.#maySkip(below))
        return `a subscriber was not notified of ${describe(below)}, which was the head of every node that had it`
    // An ancestor may follow: the served head steps down if the chain returns to it from another branch.
    return head === last ? `a subscriber was notified twice of head ${describe(head)}` : undefined
  }

  /** Records a log notification, and returns a description of the violation, if any. */
  receiveLog(block: BuiltBlock, { logIndex, removed }: Log): string | undefined {
    const event = `log ${Number(logIndex)} of ${describe(block)}, ${removed ? 'removed' : 'new'}`
    if (this.#has(block) !== removed)
      return `a subscriber received a duplicate or late notification of ${event}`
    if (Number(logIndex) !== this.#nextIndex++) return `a subscriber missed a log before ${event}`
    if (this.#nextIndex < logCount(block)) return undefined
    this.#notified.set(block, !removed)
    this.#nextIndex = 0
    return undefined
  }

  /** Describes the first notification that is missing at this head, if any. */
  missing(head: BuiltBlock): string | undefined {
    const [due = head === this.#lastHead ? undefined : head] = this.#dueHeads
    if (due !== undefined) return `a subscriber was never notified of head ${describe(due)}`
    for (let block: BuiltBlock | undefined = head; block !== undefined; block = block.parent) {
      if (logCount(block) > 0 && !this.#has(block))
        return `a subscriber never received the logs of ${describe(block)}`
      if (isOnChain(this.#from, block)) break
    }
    const [reorged] = this.awaitingRemoval(head)
    return reorged && `a subscriber was never notified that the logs of ${describe(reorged)} were removed`
  }

  /** Returns the blocks that are not on the chain of `head`, but whose logs have not been reported as removed. */
  awaitingRemoval(head: BuiltBlock): BuiltBlock[] {
    const known = [...this.#notified.keys()]
    for (
      let block: BuiltBlock | undefined = this.#from;
      block && !isOnChain(head, block);
      block = block.parent
    )
      if (logCount(block) > 0) known.push(block)
    return known.filter((block) => this.#has(block) && !isOnChain(head, block))
  }

  #has(block: BuiltBlock): boolean {
    return this.#notified.get(block) ?? isOnChain(this.#from, block)
  }
}

function isAbove(block: BuiltBlock, served: BuiltBlock | undefined): boolean {
  return served !== undefined && block !== served && isOnChain(block, served)
}

function logCount({ receipts }: BuiltBlock): number {
  return receipts.reduce((sum, { logs }) => sum + logs.length, 0)
}
