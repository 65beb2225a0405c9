/**
 * A devnet of one unmodified rollup node that is built on reth, with this file acting as its consensus client. The node
 * runs on its default flags, without peers or a sequencer.
 */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { opConfig } from '#ethereum/chain/testing/other-configs.ts'
import { createPrng } from '#base/lib/prng.ts'
import { deposits, standInAlloc } from '#test/e2e/chains/op-traffic.ts'
import { type Alloc, DEVNET_CHAIN_ID, type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import { GethNode, type Json } from '#test/e2e/geth/node.ts'
import { freePort } from '#test/support/free-port.ts'

export const GENESIS_TIME = 1_795_000_000
const GAS_LIMIT = 200_000_000
const SEQUENCER_VAULT = '0x4200000000000000000000000000000000000011'

/** What is particular to a chain and its node. */
export interface Rollup {
  readonly binary: string
  readonly genesis: Json
  /** Returns the timestamp of a block. */
  timeOf(number: number): number
  /** Returns the transactions of a block, with those that the protocol adds. */
  transactionsOf(number: number, parts: BlockParts): Hex[]
}

interface BlockParts {
  readonly l1Attributes: Hex
  readonly deposits: readonly Hex[]
  readonly txs: readonly Hex[]
}

export interface RollupBlock {
  readonly number: number
  readonly hash: Hex
  /** Undefined for the genesis. */
  readonly parent?: RollupBlock
}

export class RollupDevnet {
  readonly #dir = mkdtempSync(join(tmpdir(), 'drover-rollup-'))
  readonly #prng = createPrng('base')
  readonly #rollup: Rollup
  readonly genesis: Json
  readonly node: GethNode
  /** How far the safe and finalized block are below the head. Until then it is the genesis. */
  finalityDepth = Number.POSITIVE_INFINITY
  #head: RollupBlock | undefined
  #metricsAddress = ''

  static async start(stack: AsyncDisposableStack, rollup: Rollup): Promise<RollupDevnet> {
    const net = new RollupDevnet(rollup)
    stack.defer(async () => {
      await net.node.stop()
      rmSync(net.#dir, { recursive: true, force: true })
    })
    net.#metricsAddress = `127.0.0.1:${await freePort()}`
    net.node.settings = { ...net.node.settings, args: ['--metrics', net.#metricsAddress] }
    await net.node.init()
    await net.node.start()

    const { hash } = (await net.node.rpc('eth_getBlockByNumber', '0x0', false)) as { hash: Hex }
    await net.setHead({ number: 0, hash })
    return net
  }

  private constructor(rollup: Rollup) {
    this.#rollup = rollup
    this.genesis = rollup.genesis
    const genesisFile = join(this.#dir, 'genesis.json')
    writeFileSync(genesisFile, JSON.stringify(this.genesis))

    const jwtSecret = randomBytes(32).toString('hex')
    const jwtFile = join(this.#dir, 'jwt.hex')
    writeFileSync(jwtFile, jwtSecret)

    const reth = rollup.binary
    const files = { dir: join(this.#dir, 'node'), genesisFile, jwtSecret, jwtFile }
    this.node = new GethNode({ kind: 'reth', geth: reth, reth, ...files, gasLimit: GAS_LIMIT, args: [] })
  }

  get head(): RollupBlock {
    return this.#head ?? assert.fail('the node has not started')
  }

  /** Reads from the node's metrics how often it has been called with a method. */
  async callsOf(method: string): Promise<number> {
    const text = await (await fetch(`http://${this.#metricsAddress}/metrics`)).text()
    const series = new RegExp(`^reth_rpc_server_calls_started_total\\{method="${method}"\\} (\\d+)$`, 'm')
    return Number(series.exec(text)?.[1] ?? 0)
  }

  /** Builds a block, and makes it the head. */
  async produce(txs: readonly Hex[] = [], parent = this.head): Promise<RollupBlock> {
    return this.setHead(await this.build(txs, parent))
  }

  /** Builds a block with generated deposits and these transactions. The node imports it, but keeps its head. */
  async build(txs: readonly Hex[], parent: RollupBlock): Promise<RollupBlock> {
    const number = parent.number + 1
    const [l1Attributes = assert.fail(), ...others] = deposits(
      { fork: 'jovian', parentFork: 'jovian' },
      this.#prng,
    )
    const transactions = this.#rollup.transactionsOf(number, { l1Attributes, deposits: others, txs })
    const { payloadId } = await this.#choose(parent, {
      timestamp: toHex(this.#rollup.timeOf(number)),
      prevRandao: parent.hash,
      suggestedFeeRecipient: SEQUENCER_VAULT,
      withdrawals: [],
      parentBeaconBlockRoot: parent.hash,
      transactions,
      noTxPool: true,
      gasLimit: toHex(GAS_LIMIT),
      eip1559Params: '0x000000fa00000006',
      minBaseFee: 7,
    })

    const envelope = (await this.node.engine('engine_getPayloadV5', payloadId)) as { executionPayload: Json }
    const payload = envelope.executionPayload
    assert.deepEqual(payload['transactions'], transactions)

    const taken = (await this.node.engine('engine_newPayloadV4', payload, [], parent.hash, [])) as Json
    assert.equal(taken['status'], 'VALID', JSON.stringify(taken))
    return { number, hash: payload['blockHash'] as Hex, parent }
  }

  async setHead(block: RollupBlock): Promise<RollupBlock> {
    await this.#choose(block, null)
    this.#head = block
    return block
  }

  async #choose(head: RollupBlock, attributes: Json | null): Promise<Json> {
    // Move finality only in steps, as L1 does.
    const finalNumber = 10 * Math.floor((head.number - this.finalityDepth) / 10)
    let final = head
    while (final.parent !== undefined && final.number > finalNumber) final = final.parent

    const state = { headBlockHash: head.hash, safeBlockHash: final.hash, finalizedBlockHash: final.hash }
    return (await this.node.engine('engine_forkchoiceUpdatedV3', state, attributes)) as Json
  }
}

/** Returns a genesis with Jovian and Osaka, and these further entries in its config. */
export function rollupGenesis(config: Json, alloc: Alloc): Json {
  return {
    config: { ...opConfig(DEVNET_CHAIN_ID), osakaTime: 0, ...config },
    timestamp: toHex(GENESIS_TIME),
    extraData: '0x01000000fa000000060000000000000007',
    gasLimit: toHex(GAS_LIMIT),
    baseFeePerGas: toHex(5_000_000),
    difficulty: '0x0',
    alloc: { ...standInAlloc(), ...alloc },
  }
}
