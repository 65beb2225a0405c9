/**
 * Checker for gateway subscriptions. A subscriber must be notified of every served head, and of the logs of
 * every block that joins or leaves the served chain, without gaps or duplicates (P5) and never before the
 * block is served (P3). The checker resubscribes after each gateway restart.
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import { fromUtf8 } from '#lib/bytes.ts'
import type { Gateway } from '#gateway/gateway.ts'
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { describe } from '#sim/client/consensus.ts'
import { isOn } from '#sim/expected/decisions.ts'
import type { Checker, CheckerParts } from '#sim/checker/checker.ts'

interface Log {
  readonly blockHash: BlockHash
  readonly logIndex: string
  readonly removed: boolean
}

export function createSubscribedChecker({ world, consensus, cluster }: CheckerParts): Checker {
  let followed: Subscriber | undefined
  let subscribers = 0
  const attach = (): void => {
    const gateway = cluster.runningGateway()
    const head = headOf(gateway)
    if (gateway === undefined || head === undefined) return
    if (followed?.gateway === gateway) return followed.served(head)
    const subscriber = new Subscriber(gateway, head)
    followed = subscriber
    const { events } = gateway.sockets
    const id = `subscriber ${++subscribers}`
    const lost = (): void => {
      if (followed === subscriber) followed = undefined
      events.close(`${id}, logs`)
      events.close(`${id}, heads`)
    }
    const judge = (block: BuiltBlock | undefined, wrong: string | undefined): void => {
      if (block !== undefined && isAbove(block, headOf(gateway)))
        world.violate('P3', `a subscriber was notified of ${describe(block)} before it was served`)
      if (wrong !== undefined) world.violate('P5', wrong)
    }
    const tellLog = (result: Uint8Array): void => {
      const log = JSON.parse(fromUtf8(result)) as Log
      const block = consensus.block(log.blockHash) as BuiltBlock
      judge(log.removed ? undefined : block, subscriber.take(block, log))
    }
    const tellHead = (result: Uint8Array): void => {
      const block = consensus.block((JSON.parse(fromUtf8(result)) as { hash: BlockHash }).hash) as BuiltBlock
      judge(block, subscriber.takeHead(block))
    }
    events.open(`${id}, logs`, { kind: 'logs', addresses: [], topics: [] }, { tell: tellLog, lost })
    events.open(`${id}, heads`, { kind: 'headers' }, { tell: tellHead, lost })
  }
  const missing = (): string | undefined => {
    const head = headOf(followed?.gateway)
    return head && followed?.missing(head)
  }
  function headOf(gateway: Gateway | undefined): BuiltBlock | undefined {
    const hash = gateway?.status().head?.hash
    return hash === undefined ? undefined : consensus.block(hash)
  }
  return {
    sampled: attach,
    left: missing,
    ended() {
      const wrong = missing()
      if (wrong !== undefined) world.violate('P5', wrong)
    },
  }
}

/** A subscriber's view of the chain, reconstructed from its notifications. */
class Subscriber {
  readonly gateway: Gateway
  readonly #from: BuiltBlock
  /** Blocks whose logs were delivered, and whether each is currently on the chain. */
  readonly #told = new Map<BuiltBlock, boolean>()
  #nextIndex = 0
  #lastHead: BuiltBlock
  readonly #toldHeads = new Set<BuiltBlock>()
  /** Heads that the gateway was seen to serve, but that have not been delivered yet. */
  readonly #dueHeads = new Set<BuiltBlock>()

  constructor(gateway: Gateway, from: BuiltBlock) {
    this.gateway = gateway
    this.#from = this.#lastHead = from
    this.#toldHeads.add(from)
  }

  served(head: BuiltBlock): void {
    if (!this.#toldHeads.has(head)) this.#dueHeads.add(head)
  }

  /** Records a head notification, and returns a description of the violation, if any. */
  takeHead(head: BuiltBlock): string | undefined {
    const last = this.#lastHead
    this.#lastHead = head
    this.#toldHeads.add(head)
    this.#dueHeads.delete(head)
    // An ancestor may follow: the served head steps down if the chain returns to it from another branch.
    return head === last ? `a subscriber was notified twice of head ${describe(head)}` : undefined
  }

  /** Records a log notification, and returns a description of the violation, if any. */
  take(block: BuiltBlock, { logIndex, removed }: Log): string | undefined {
    const event = `log ${Number(logIndex)} of ${describe(block)}, ${removed ? 'removed' : 'new'}`
    if (this.#has(block) !== removed)
      return `a subscriber received a duplicate or late notification of ${event}`
    if (Number(logIndex) !== this.#nextIndex++) return `a subscriber missed a log before ${event}`
    if (this.#nextIndex < logCount(block)) return undefined
    this.#told.set(block, !removed)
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
      if (isOn(this.#from, block)) break
    }
    const known = [...this.#told.keys()]
    for (let block: BuiltBlock | undefined = this.#from; block && !isOn(head, block); block = block.parent)
      if (logCount(block) > 0) known.push(block)
    const gone = known.find((block) => this.#has(block) && !isOn(head, block))
    return gone && `a subscriber was never notified that the logs of ${describe(gone)} were removed`
  }

  #has(block: BuiltBlock): boolean {
    return this.#told.get(block) ?? isOn(this.#from, block)
  }
}

function isAbove(block: BuiltBlock, served: BuiltBlock | undefined): boolean {
  return served !== undefined && block !== served && isOn(block, served)
}

function logCount({ receipts }: BuiltBlock): number {
  return receipts.reduce((sum, { logs }) => sum + logs.length, 0)
}
