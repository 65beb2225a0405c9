/**
 * A devnet of one unmodified Base node (BASE_RETH), with this file acting as its rollup node. All forks up to
 * Denim are active from the genesis, and Everest may follow after a few blocks. The node runs on its default flags, without
 * peers or a sequencer.
 */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { concat, keccak256, pad } from 'viem'
import { opConfig } from '#ethereum/chain/testing/other-configs.ts'
import { createPrng } from '#base/lib/prng.ts'
import { deposits, encodeDeposit, opUser, standInAlloc } from '#test/e2e/chains/op-traffic.ts'
import { type Alloc, DEVNET_CHAIN_ID, type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import { GethNode, type Json } from '#test/e2e/geth/node.ts'
import { freePort } from '#test/support/free-port.ts'
import { BASE_RETH } from '#test/support/prerequisites.ts'

const GENESIS_TIME = 1_795_000_000
export const BLOCK_MS = 200
const GAS_LIMIT = 200_000_000
const SEQUENCER_VAULT = '0x4200000000000000000000000000000000000011'

/** The contract in which each block's second deposit stores the milliseconds of its time. */
const BASE_TIME = '0x4200000000000000000000000000000000000030'
const SET_MILLISECONDS = '0x86bdf394'
/** The domain of that deposit's source hash. */
const BASE_TIME_DOMAIN = 3
/** EIP-1967. Unless this slot is set, the node installs its own contract. */
const IMPLEMENTATION_SLOT = '0x360894a13ba1a3210667c828492db98dca3e2076cc3735a920a3ca505d382bbc'

const word = (value: number): Hex => pad(toHex(value))

export interface BaseBlock {
  readonly number: number
  readonly hash: Hex
  /** Undefined for the genesis. */
  readonly parent?: BaseBlock
}

export class BaseDevnet {
  readonly #dir = mkdtempSync(join(tmpdir(), 'drover-base-'))
  readonly #prng = createPrng('base')
  readonly genesis: Json
  readonly node: GethNode
  /** How far the safe and finalized block are below the head. Until then it is the genesis. */
  finalityDepth = Number.POSITIVE_INFINITY
  #head: BaseBlock | undefined
  #metricsAddress = ''

  /** @param everestBlock the first block of Everest, a multiple of 5. Without it, that fork is not scheduled. */
  static async start(stack: AsyncDisposableStack, alloc: Alloc, everestBlock?: number): Promise<BaseDevnet> {
    const net = new BaseDevnet(alloc, everestBlock)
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

  private constructor(alloc: Alloc, everestBlock: number | undefined) {
    this.genesis = genesisOf(alloc, everestBlock)
    const genesisFile = join(this.#dir, 'genesis.json')
    writeFileSync(genesisFile, JSON.stringify(this.genesis))

    const jwtSecret = randomBytes(32).toString('hex')
    const jwtFile = join(this.#dir, 'jwt.hex')
    writeFileSync(jwtFile, jwtSecret)

    const reth = BASE_RETH ?? assert.fail('BASE_RETH is not set')
    const files = { dir: join(this.#dir, 'node'), genesisFile, jwtSecret, jwtFile }
    this.node = new GethNode({ kind: 'reth', geth: reth, reth, ...files, gasLimit: GAS_LIMIT, args: [] })
  }

  get head(): BaseBlock {
    return this.#head ?? assert.fail('the node has not started')
  }

  /** Reads from the node's metrics how often it has been called with a method. */
  async callsOf(method: string): Promise<number> {
    const text = await (await fetch(`http://${this.#metricsAddress}/metrics`)).text()
    const series = new RegExp(`^reth_rpc_server_calls_started_total\\{method="${method}"\\} (\\d+)$`, 'm')
    return Number(series.exec(text)?.[1] ?? 0)
  }

  /** Builds a block, and makes it the head. */
  async produce(txs: readonly Hex[] = [], parent = this.head): Promise<BaseBlock> {
    return this.setHead(await this.build(txs, parent))
  }

  /** Builds a block with generated deposits and these transactions. The node imports it, but keeps its head. */
  async build(txs: readonly Hex[], parent: BaseBlock): Promise<BaseBlock> {
    const number = parent.number + 1
    const [l1Attributes, ...others] = deposits({ fork: 'jovian', parentFork: 'jovian' }, this.#prng)
    const transactions = [l1Attributes, timeDeposit(number), ...others, ...txs]
    const { payloadId } = await this.#choose(parent, {
      timestamp: toHex(timeOf(number)),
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

  async setHead(block: BaseBlock): Promise<BaseBlock> {
    await this.#choose(block, null)
    this.#head = block
    return block
  }

  async #choose(head: BaseBlock, attributes: Json | null): Promise<Json> {
    // Move finality only in steps, as L1 does.
    const finalNumber = 10 * Math.floor((head.number - this.finalityDepth) / 10)
    let final = head
    while (final.parent !== undefined && final.number > finalNumber) final = final.parent

    const state = { headBlockHash: head.hash, safeBlockHash: final.hash, finalizedBlockHash: final.hash }
    return (await this.node.engine('engine_forkchoiceUpdatedV3', state, attributes)) as Json
  }
}

function genesisOf(alloc: Alloc, everestBlock: number | undefined): Json {
  const everest = everestBlock === undefined ? {} : { everest: timeOf(everestBlock) }
  const base = { azul: 0, beryl: 0, cobalt: 0, denim: 0, ...everest }
  // Stores its argument in slot 0.
  const baseTime = { balance: '0x0', code: '0x600435600055', storage: { [IMPLEMENTATION_SLOT]: word(1) } }
  return {
    config: {
      ...opConfig(DEVNET_CHAIN_ID),
      osakaTime: 0,
      base,
      blockTime: 2,
      activationAdminAddress: opUser.address,
    },
    timestamp: toHex(GENESIS_TIME),
    extraData: '0x01000000fa000000060000000000000007',
    gasLimit: toHex(GAS_LIMIT),
    baseFeePerGas: toHex(5_000_000),
    difficulty: '0x0',
    alloc: { ...standInAlloc(), [BASE_TIME]: baseTime, ...alloc },
  }
}

function timeOf(number: number): number {
  return GENESIS_TIME + Math.floor((number * BLOCK_MS) / 1_000)
}

function timeDeposit(number: number): Hex {
  const sourceHash = keccak256(concat([word(BASE_TIME_DOMAIN), keccak256(word(number))]))
  const data = concat([SET_MILLISECONDS, word((number * BLOCK_MS) % 1_000)])
  return encodeDeposit(sourceHash, { to: BASE_TIME, gas: 1_000_000, data })
}
