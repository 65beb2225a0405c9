/**
 * A subscriber of the gateway gets the logs of each block that joins or leaves the served chain, without a gap or
 * a repeat (P5), and never before the block is served (P3). It follows one life of the gateway after the other.
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import { fromUtf8 } from '#kernel/bytes.ts'
import type { Gateway } from '#roles/gateway/gateway.ts'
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
  const attach = (): void => {
    const gateway = cluster.runningGateway()
    const head = headOf(gateway)
    if (gateway === undefined || head === undefined || followed?.gateway === gateway) return
    const subscriber = new Subscriber(gateway, head)
    followed = subscriber
    gateway.sockets.events.open(
      'logs',
      { kind: 'logs', addresses: [], topics: [] },
      {
        tell(result) {
          const log = JSON.parse(fromUtf8(result)) as Log
          const block = consensus.block(log.blockHash) as BuiltBlock
          if (!log.removed && isAbove(block, headOf(gateway)))
            world.violate('P3', `a subscriber heard of ${describe(block)} before it was served`)
          const wrong = subscriber.take(block, log)
          if (wrong !== undefined) world.violate('P5', wrong)
        },
        lost() {
          if (followed === subscriber) followed = undefined
        },
      },
    )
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

/** What a subscriber knows of the chain. */
class Subscriber {
  readonly gateway: Gateway
  readonly #from: BuiltBlock
  /** Blocks that it was told of, and whether they are on the chain. */
  readonly #told = new Map<BuiltBlock, boolean>()
  #nextIndex = 0

  constructor(gateway: Gateway, from: BuiltBlock) {
    this.gateway = gateway
    this.#from = from
  }

  /** @returns what is wrong with this event */
  take(block: BuiltBlock, { logIndex, removed }: Log): string | undefined {
    const event = `log ${Number(logIndex)} of ${describe(block)}, ${removed ? 'removed' : 'new'}`
    if (this.#has(block) !== removed) return `a subscriber heard twice, or too late, of ${event}`
    if (Number(logIndex) !== this.#nextIndex++) return `a subscriber missed a log before ${event}`
    if (this.#nextIndex < logCount(block)) return undefined
    this.#told.set(block, !removed)
    this.#nextIndex = 0
    return undefined
  }

  /** The first block whose events are missing at this head. */
  missing(head: BuiltBlock): string | undefined {
    for (let block: BuiltBlock | undefined = head; block !== undefined; block = block.parent) {
      if (logCount(block) > 0 && !this.#has(block)) return `a subscriber never heard of ${describe(block)}`
      if (isOn(this.#from, block)) break
    }
    const known = [...this.#told.keys()]
    for (let block: BuiltBlock | undefined = this.#from; block && !isOn(head, block); block = block.parent)
      if (logCount(block) > 0) known.push(block)
    const gone = known.find((block) => this.#has(block) && !isOn(head, block))
    return gone && `a subscriber never heard that ${describe(gone)} is gone`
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
