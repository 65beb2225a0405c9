/**
 * Test fixture: a chain that grows independently of its nodes. A dedicated node builds blocks at
 * a steady rate and announces them to the nodes (driven-client.ts). A reorg replaces the newest blocks with a
 * branch that is one block longer, in a single head change.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { GETH } from '#test/support/prerequisites.ts'
import { type Alloc, type BlockProducer, type BuildOptions, type BuiltBlock, Devnet } from './devnet.ts'
import type { Finality, GenesisOptions, Hex } from './devnet.ts'
import { DrivenClient, type Tip } from './driven-client.ts'
import type { GethNode, NodeSettings } from './node.ts'
import { createScenario, type Scenario } from './scenario.ts'

export class Network implements BlockProducer {
  readonly net: Devnet
  readonly clients: readonly DrivenClient[]
  /** `performance.now()` at which each block was built. */
  readonly builtAtMs = new Map<Hex, number>()
  /** A change takes effect after the next block. */
  blockTimeMs: number
  readonly #scenario: Scenario
  readonly #blocks = new Map<Hex, BuiltBlock>()
  #tip: Tip | undefined
  #running = false
  /** Blocks are built one at a time. */
  #making: Promise<void> = Promise.resolve()
  #pace: Promise<void> = Promise.resolve()

  /** @param net a running devnet, whose first node is the builder */
  constructor(net: Devnet, nodes: readonly GethNode[], scenario: Scenario, blockTimeMs: number) {
    this.net = net
    this.#scenario = scenario
    this.blockTimeMs = blockTimeMs
    this.clients = nodes.map((node) => new DrivenClient(node, net, this.#blocks))
  }

  static async start(options: {
    readonly clients: number
    readonly blockTimeMs: number
    readonly alloc?: Alloc
    readonly genesis?: GenesisOptions | undefined
    /** Generates the block contents. Default: all edge cases of state changes. */
    readonly scenario?: Scenario
    /** Extra options for every node. */
    readonly args?: readonly string[]
    /** Kind of the nodes. The builder is always an archive. */
    readonly kind?: NodeSettings['kind']
    /** The nodes' binary, if it is not the builder's. */
    readonly clientGeth?: string | undefined
    /** Extra options for the nodes, instead of `args`. */
    readonly clientArgs?: readonly string[]
    /** The simulated hosts of the builder and of each node. All data is in the first one's directory. */
    readonly hosts?: readonly (NodeSettings['host'] & { readonly dir: string })[]
  }): Promise<Network> {
    const { scenario = createScenario(), args = [], kind = 'archive', clientArgs = args } = options
    const net = await Devnet.start({
      ...options.genesis,
      alloc: { ...options.alloc, ...scenario.alloc },
      nodes: 0,
      parentDir: options.hosts?.[0]?.dir,
    })
    try {
      await net.addNode({ args, host: options.hosts?.[0] })
      const nodes: GethNode[] = []
      const geth = options.clientGeth ?? GETH
      for (let i = 0; i < options.clients; i++)
        nodes.push(await net.addNode({ geth, args: clientArgs, kind, host: options.hosts?.[i + 1] }))
      return new Network(net, nodes, scenario, options.blockTimeMs)
    } catch (error) {
      await net.stop()
      throw error
    }
  }

  /** The builder's node, which no test disturbs. */
  get nodes(): readonly GethNode[] {
    return this.net.nodes.slice(0, 1)
  }
  get builder(): GethNode {
    return this.net.nodes[0] as GethNode
  }
  /** Accounts that sign the chain's transactions. */
  get accounts(): readonly string[] {
    return Object.keys(this.#scenario.alloc)
  }
  /** Every block that was built and not forgotten, by hash. */
  get blocks(): ReadonlyMap<Hex, BuiltBlock> {
    return this.#blocks
  }
  /** All blocks of the chain, without genesis. */
  get chain(): readonly BuiltBlock[] {
    return this.#scenario.chain
  }

  /** Builds a block without announcing it. `Scenario` calls this. */
  async produce(options: BuildOptions & Finality): Promise<BuiltBlock> {
    const block = await this.net.produce({ ...options, to: this.nodes })
    this.#setTip(block, options)
    return block
  }

  /** Announces a block that the builder already has. */
  announce(block: BuiltBlock, finality: Finality): Promise<void> {
    return this.#make(async () => this.#setTip(block, finality))
  }

  /** Builds a block now. */
  block(): Promise<void> {
    return this.#make(async () => void (await this.#scenario.block(this)))
  }

  /** Replaces the newest `depth` blocks with `depth + 1` others. */
  reorg(depth: number): Promise<void> {
    return this.#make(() => this.#scenario.reorg(this, depth))
  }

  /** Drops the records of the blocks below `number`, which every node must already have. */
  forgetBelow(number: number): void {
    for (const block of this.#blocks.values()) {
      if (block.number >= number) return
      this.#blocks.delete(block.hash)
      this.builtAtMs.delete(block.hash)
    }
  }

  /** Builds blocks at a steady rate until `quiet()`. */
  begin(): void {
    if (this.#running) return
    this.#running = true
    this.#pace = this.#grow()
  }

  async quiet(): Promise<void> {
    this.#running = false
    await this.#pace
    await this.#making
  }

  async stop(): Promise<void> {
    await this.quiet().catch(() => {})
    await Promise.all(this.clients.map((client) => client.stop()))
    await this.net.stop()
  }

  #setTip(block: BuiltBlock, { safe, finalized }: Finality): void {
    this.#blocks.set(block.hash, block)
    this.builtAtMs.set(block.hash, performance.now())
    this.#tip = { index: (this.#tip?.index ?? -1) + 1, block, finality: { safe, finalized } }
  }

  async #grow(): Promise<void> {
    for (let due = performance.now(); this.#running;) {
      await this.block()
      due = Math.max(due + this.blockTimeMs, performance.now())
      await sleep(Math.max(0, due - performance.now()))
    }
  }

  #make(work: () => Promise<void>): Promise<void> {
    const made = this.#making.then(async () => {
      await work()
      const tip = this.#tip
      if (tip !== undefined) for (const client of this.clients) client.announce(tip)
    })
    this.#making = made.catch(() => {}) // the caller gets the error
    return made
  }
}
