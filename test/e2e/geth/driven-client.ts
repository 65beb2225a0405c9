/**
 * A node driven by a simulated consensus client. It receives blocks in order, after a delay that
 * the test sets, or not at all while it is held.
 *
 * A test may pause, stop or kill it at any moment. Once it responds again, it receives the blocks that it
 * missed. A geth may lose known blocks after SIGKILL; it then continues from its newest remaining block, or
 * from genesis.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { BuiltBlock, Devnet, Finality, Hex } from './devnet.ts'
import type { GethNode } from './node.ts'

/** A new head announced by the network. */
export interface Tip {
  /** Increases with each announcement. */
  readonly index: number
  readonly block: BuiltBlock
  readonly finality: Finality
}

/** While a node catches up, its head is moved after this many blocks. */
const HEAD_EVERY_BLOCKS = 16
const RETRY_MS = 100

export class DrivenClient {
  readonly node: GethNode
  /** Delay from the network's announcement to this node. */
  delayMs = 0
  /** `performance.now()` at which each block became the node's head. */
  readonly headAtMs = new Map<Hex, number>()
  /** Number of times that it was wiped. */
  wipes = 0
  /** Blocks that it rejected as invalid. That is a bug in the test or in the node. */
  readonly rejected: string[] = []
  readonly #net: Devnet
  readonly #blocks: ReadonlyMap<Hex, BuiltBlock>
  /** Blocks that it has executed and is not known to have lost. */
  readonly #known = new Set<Hex>()
  readonly #timers = new Set<NodeJS.Timeout>()
  #due: Tip | undefined
  #deliveredIndex = -1
  #isHeld = false
  #isOver = false
  #restarting: Promise<void> | undefined
  #wakeUp = Promise.withResolvers<void>()
  readonly #following: Promise<void>

  constructor(node: GethNode, net: Devnet, blocks: ReadonlyMap<Hex, BuiltBlock>) {
    this.node = node
    this.#net = net
    this.#blocks = blocks
    this.#following = this.#follow()
  }

  announce(tip: Tip): void {
    const receive = (): void => {
      if (tip.index > (this.#due?.index ?? -1)) this.#due = tip
      this.#wakeUp.resolve()
    }
    if (this.delayMs === 0) return receive()
    const timer = setTimeout(() => {
      this.#timers.delete(timer)
      receive()
    }, this.delayMs)
    this.#timers.add(timer)
  }

  /** Stops its consensus client. The node still responds, but its head does not move. */
  hold(): void {
    this.#isHeld = true
  }

  release(): void {
    this.#isHeld = false
    this.#wakeUp.resolve()
  }

  /** Restarts the node cleanly, without losing blocks. */
  async restart(): Promise<void> {
    await this.#restartAfter(() => this.node.stop('SIGINT'))
  }

  /**
   * Kills and restarts the node, which may lose recent blocks.
   *
   * @param options.wipe restart with an empty data directory
   */
  async kill(options: { readonly wipe: boolean }): Promise<void> {
    await this.#restartAfter(async () => {
      await this.node.stop('SIGKILL')
      if (options.wipe) await this.#wipe()
    })
  }

  /** Describes its state for a timeout message. */
  describe(): string {
    const state = {
      isRunning: this.node.isRunning,
      delivered: this.#deliveredIndex,
      due: this.#due?.index,
      known: this.#known.size,
      wipes: this.wipes,
      rejected: this.rejected,
    }
    return `${JSON.stringify(state)}\n${this.node.logTail()}`
  }

  /** Whether it has received every announcement that is due. */
  get isUpToDate(): boolean {
    return this.#due === undefined || this.#deliveredIndex === this.#due.index
  }

  async stop(): Promise<void> {
    this.#isOver = true
    for (const timer of this.#timers) clearTimeout(timer)
    this.#wakeUp.resolve()
    this.node.resume()
    await this.#restarting
    await this.node.stop('SIGKILL')
    await this.#following
  }

  /** Runs restarts one at a time, because two at once would start two nodes on one data directory. */
  async #restartAfter(end: () => Promise<void>): Promise<void> {
    while (this.#restarting !== undefined) await this.#restarting.catch(() => {})
    this.#restarting = (async () => {
      await end()
      if (!this.node.isRunning) await this.node.start()
    })().finally(() => (this.#restarting = undefined))
    await this.#restarting
  }

  async #wipe(): Promise<void> {
    this.#known.clear()
    this.#deliveredIndex = -1
    this.wipes++
    await this.node.reset()
  }

  async #follow(): Promise<void> {
    while (!this.#isOver) {
      const tip = this.#due
      if (tip === undefined || this.#isHeld || this.#deliveredIndex === tip.index) {
        await this.#wakeUp.promise
        this.#wakeUp = Promise.withResolvers()
        continue
      }
      try {
        await this.#restarting
        await this.#deliver(tip)
      } catch {
        // The node is or was down, or has lost blocks. Query its blocks as soon as it responds.
        await sleep(RETRY_MS)
        await this.#reloadKnownBlocks().catch(() => {})
      }
    }
  }

  async #deliver(tip: Tip): Promise<void> {
    const missing = this.#unknownUpTo(tip.block)
    for (const [i, block] of missing.entries()) {
      const status = await this.#net.offer(this.node, block)
      if (status === 'INVALID') this.rejected.push(`block ${block.number} ${block.hash}`)
      if (status !== 'VALID') throw new Error(`block ${block.number} is ${status}`)
      this.#known.add(block.hash)
      if (i % HEAD_EVERY_BLOCKS === HEAD_EVERY_BLOCKS - 1 && i < missing.length - 1)
        await this.#net.setHead(this.node, block.hash)
    }
    const atMs = performance.now()
    await this.#net.setHead(this.node, tip.block.hash, tip.finality)
    this.headAtMs.set(tip.block.hash, this.headAtMs.get(tip.block.hash) ?? atMs)
    this.#deliveredIndex = tip.index
  }

  /**
   * Finds the blocks that the node still has: its head with all ancestors, and perhaps more. If it accepts
   * no block on top of them, it is wiped and restarts at genesis. That happens when geth has a block without
   * its state.
   */
  async #reloadKnownBlocks(): Promise<void> {
    if (!this.node.isRunning || this.#restarting !== undefined) return
    const { hash } = (await this.node.rpc('eth_getBlockByNumber', 'latest', false)) as { hash: Hex }
    this.#known.clear()
    for (let at = this.#blocks.get(hash); at !== undefined; at = this.#blocks.get(at.parentHash))
      this.#known.add(at.hash)
    const tip = this.#due
    if (tip === undefined) return
    for (const block of this.#unknownUpTo(tip.block)) {
      const status = await this.#net.offer(this.node, block)
      if (status === 'SYNCING' || status === 'ACCEPTED') return this.#restartAfter(() => this.#wipe())
      if (status !== 'VALID') return
      this.#known.add(block.hash)
    }
  }

  /** Returns the blocks up to `tip` that the node lacks, lowest first. */
  #unknownUpTo(tip: BuiltBlock): BuiltBlock[] {
    const unknown: BuiltBlock[] = []
    for (let at = this.#blocks.get(tip.hash); at !== undefined && !this.#known.has(at.hash);) {
      unknown.push(at)
      at = this.#blocks.get(at.parentHash)
    }
    return unknown.toReversed()
  }
}
