/**
 * An OP Stack devnet: an unmodified op-geth, with this file acting as its rollup node. The chain passes
 * through all forks from Bedrock to Jovian, a few blocks each. Every block gets generated deposits and
 * transactions in addition to those that the caller supplies.
 */
import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { isAtLeast, OP_FORKS, type OpFork } from '#ethereum/chain/op-stack/forks.ts'
import { opConfig } from '#ethereum/chain/testing/other-configs.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import {
  type Alloc,
  type BlockProducer,
  type BuildOptions,
  type BuiltBlock,
  DEVNET_CHAIN_ID,
  type Finality,
  type Hex,
  toHex,
} from '#test/e2e/geth/devnet.ts'
import { GethNode, type Json } from '#test/e2e/geth/node.ts'
import { OP_STACK } from '#test/support/prerequisites.ts'
import { deposits, opAlloc, opUser, userTransactions } from './op-traffic.ts'

const GENESIS_TIME = 1_750_000_000
const BLOCK_SECONDS = 2
export const BLOCKS_PER_FORK = 5
const GAS_LIMIT = 200_000_000
const ZERO32: Hex = `0x${'00'.repeat(32)}`
const SEQUENCER_VAULT = '0x4200000000000000000000000000000000000011'

/** op-geth has no later fork than Jovian. */
const FORKS = OP_FORKS.filter((fork) => !isAtLeast(fork, 'karst'))

/** The first block of Jovian. */
export const LAST_FORK_BLOCK = BLOCKS_PER_FORK * (FORKS.length - 1)

export class OpDevnet implements BlockProducer {
  readonly #dir = mkdtempSync(join(tmpdir(), 'drover-op-'))
  readonly genesisFile = join(this.#dir, 'genesis.json')
  readonly nodes: readonly [GethNode]
  readonly #prng: Prng

  private constructor(alloc: Alloc, seed: number | string) {
    this.#prng = createPrng(`op ${seed}`)
    const jwtSecret = randomBytes(32).toString('hex')
    const jwtFile = join(this.#dir, 'jwt.hex')
    writeFileSync(jwtFile, jwtSecret)
    const geth = join(OP_STACK, 'op-geth')
    const config = opConfig(
      DEVNET_CHAIN_ID,
      FORKS.slice(1).map((_, i) => timeOf(BLOCKS_PER_FORK * (i + 1))),
    )
    const header = { timestamp: toHex(GENESIS_TIME), gasLimit: toHex(GAS_LIMIT), difficulty: '0x0' }
    writeFileSync(
      this.genesisFile,
      JSON.stringify({ config, ...header, alloc: { ...opAlloc(geth), ...alloc } }),
    )
    const files = { dir: join(this.#dir, 'node'), genesisFile: this.genesisFile, jwtSecret, jwtFile }
    this.nodes = [new GethNode({ geth, ...files, gasLimit: GAS_LIMIT, args: [] })]
  }

  /** Starts the node, and builds the blocks up to the first of Jovian. */
  static async start(alloc: Alloc, seed: number | string): Promise<OpDevnet> {
    const net = new OpDevnet(alloc, seed)
    try {
      await net.nodes[0].init()
      await net.nodes[0].start()
      for (let i = 0; i < LAST_FORK_BLOCK; i++) await net.produce({})
    } catch (error) {
      await net.stop()
      throw error
    }
    return net
  }

  /** Builds and imports a block. Withdrawals are ignored, because the chain has none. */
  async produce(options: BuildOptions & Finality): Promise<BuiltBlock> {
    const [node] = this.nodes
    const requested = options.parent
      ? node.rpc('eth_getHeaderByHash', options.parent)
      : node.rpc('eth_getHeaderByNumber', 'latest')
    const { hash: parentHash, number: below } = (await requested) as { hash: Hex; number: Hex }
    const number = Number(below) + 1
    const version = engineVersionOf(forkAt(number))
    const choose = (
      headBlockHash: Hex,
      { safe = ZERO32, finalized = ZERO32 }: Finality,
      attributes: Json | null,
    ) =>
      node.engine(
        `engine_forkchoiceUpdatedV${Math.min(version, 3)}`,
        { headBlockHash, safeBlockHash: safe, finalizedBlockHash: finalized },
        attributes,
      )
    const { payloadId } = (await choose(
      parentHash,
      {},
      await this.#attributes(number, parentHash, options),
    )) as Json
    const payload = ((await node.engine(`engine_getPayloadV${version}`, payloadId)) as Json)[
      'executionPayload'
    ] as Json
    const more = [[], [[], parentHash], [[], parentHash, []]][version - 2] ?? []
    const taken = (await node.engine(`engine_newPayloadV${version}`, payload, ...more)) as Json
    if (taken['status'] !== 'VALID') throw new Error(`newPayload ${number}: ${JSON.stringify(taken)}`)
    const hash = payload['blockHash'] as Hex
    await choose(hash, options, null)
    return {
      hash,
      parentHash,
      number,
      timestamp: timeOf(number),
      payload,
      versionedHashes: [],
      beaconRoot: parentHash,
      requests: [],
    }
  }

  async #attributes(number: number, parent: Hex, { txs = [], feeRecipient }: BuildOptions): Promise<Json> {
    const fork = forkAt(number)
    const prng = this.#prng
    opUser.nonce = Number(await this.nodes[0].rpc('eth_getTransactionCount', opUser.address, parent))
    // Jovian's first block may have deposits only.
    const signed =
      number === LAST_FORK_BLOCK || txs === 'pool' ? [] : [...txs, ...(await userTransactions(prng))]
    return {
      timestamp: toHex(timeOf(number)),
      prevRandao: parent,
      suggestedFeeRecipient: feeRecipient ?? SEQUENCER_VAULT,
      transactions: [...deposits({ fork, parentFork: forkAt(number - 1) }, prng), ...signed],
      noTxPool: true,
      gasLimit: toHex(GAS_LIMIT + prng.between(0, 9) * 1_000_000),
      ...(isAtLeast(fork, 'canyon') && { withdrawals: [] }),
      ...(isAtLeast(fork, 'ecotone') && { parentBeaconBlockRoot: parent }),
      ...(isAtLeast(fork, 'holocene') && {
        eip1559Params: prng.pick(['0x000000fa00000006', '0x0000003200000028']),
      }),
      ...(isAtLeast(fork, 'jovian') && { minBaseFee: prng.chance(0.05) ? 800_000_000 : 7 }),
    }
  }

  /** Returns the options of a cluster that attaches to the node, and whose master is told that there are no rules. */
  withoutRules() {
    const file = join(this.#dir, 'no-rules.json')
    writeFileSync(file, JSON.stringify({ chainId: DEVNET_CHAIN_ID, noRules: 'the test withholds them' }))
    return {
      masterOptions: () => ['--chain', file],
      replicaOptions: ['--block-history', 'all'],
    }
  }

  async stop(): Promise<void> {
    await this.nodes[0].stop()
    rmSync(this.#dir, { recursive: true, force: true })
  }
}

function timeOf(number: number): number {
  return GENESIS_TIME + BLOCK_SECONDS * number
}

function forkAt(number: number): OpFork {
  return FORKS[Math.floor(number / BLOCKS_PER_FORK)] ?? 'jovian'
}

/** Returns the version of the Engine API's payload methods that a fork requires. */
function engineVersionOf(fork: OpFork): number {
  if (isAtLeast(fork, 'isthmus')) return 4
  return isAtLeast(fork, 'ecotone') ? 3 : 2
}
