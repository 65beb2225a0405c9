/**
 * A devnet without a consensus client: geth nodes on one genesis, driven through the Engine API alone. The
 * test decides when each block is built and which transactions it contains. Heads move only with `setHead`,
 * so a test controls lag, sibling blocks and reorgs up to depth 32.
 */
import { createHash, randomBytes } from 'node:crypto'
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { GETH } from '#test/support/prerequisites.ts'
import { type Fork, isActive, TIME_FORKS } from '#ethereum/chain/fork/rules.ts'
import { forksUpTo } from '#ethereum/chain/fork/reported-rules.ts'
import { GethNode, type Json, type NodeSettings } from './node.ts'

export type Hex = `0x${string}`
export type Alloc = Record<
  string,
  { balance?: string; nonce?: string; code?: string; storage?: Record<string, string> }
>
export interface Withdrawal {
  readonly index: Hex
  readonly validatorIndex: Hex
  readonly address: Hex
  /** The amount in gwei. */
  readonly amount: Hex
}

/** A built block with everything engine_newPayload needs. */
export interface BuiltBlock {
  readonly hash: Hex
  readonly parentHash: Hex
  readonly number: number
  readonly timestamp: number
  readonly payload: Json
  readonly versionedHashes: readonly Hex[]
  readonly beaconRoot: Hex
  readonly requests: readonly Hex[]
}

export interface BuildOptions {
  /** Default: the node's head. An ancestor makes a sibling (the node's head is moved there first). */
  readonly parent?: Hex
  /** Raw transactions in order, or those of the node's pool. Default: none. */
  readonly txs?: readonly Hex[] | 'pool'
  readonly withdrawals?: readonly Withdrawal[]
  readonly feeRecipient?: Hex
  readonly timestamp?: number
}

export interface Finality {
  readonly safe?: Hex | undefined
  readonly finalized?: Hex | undefined
}

const ZERO32 = `0x${'00'.repeat(32)}` as Hex
export const FEE_RECIPIENT: Hex = '0x00000000000000000000000000000000000fee00'
const SLOT_SECONDS = 12
const GAS_LIMIT = 60_000_000
export const DEVNET_CHAIN_ID = 1_337

export type DevnetFork = Exclude<(typeof TIME_FORKS)[number], 'shanghai' | 'cancun' | 'prague'>
/** The forks that a devnet can run, which are the values of `--fork` in the tools. */
export const DEVNET_FORKS = TIME_FORKS.filter((fork): fork is DevnetFork => hasFork(fork, 'osaka'))

/** Returns whether a chain at `fork` has activated `other`. */
export function hasFork(fork: Fork, other: Fork): boolean {
  return isActive({ fork }, other)
}

export const toHex = (n: number | bigint): Hex => `0x${n.toString(16)}`
const sha256 = (text: string | Buffer): Hex => `0x${createHash('sha256').update(text).digest('hex')}`

/** A block producer: a devnet, or a network that announces the blocks to its nodes later. */
export interface BlockProducer {
  readonly nodes: readonly GethNode[]
  produce(options: BuildOptions & Finality): Promise<BuiltBlock>
}

/** The status of engine_newPayload. SYNCING: the node does not know the parent. */
export type PayloadStatus = 'VALID' | 'INVALID' | 'SYNCING' | 'ACCEPTED'

export interface GenesisOptions {
  readonly fork?: DevnetFork
  /** Replaces entries of the genesis config, for example to postpone `fork`. */
  readonly config?: Json
  /** Replaces other fields of the genesis. */
  readonly fields?: Json
}

export class Devnet implements BlockProducer {
  readonly dir: string
  readonly genesisFile: string
  readonly nodes: GethNode[] = []
  fork: DevnetFork = 'osaka'
  /** The lowest default timestamp of a new block. Raise it to activate a fork that is scheduled far ahead. */
  earliestTime = 0
  /** The timestamp before which blocks are Shanghai's. The genesis must schedule all later forks for it. */
  cancunTime = 0
  #amsterdamTime = 0
  readonly #jwt = randomBytes(32).toString('hex')
  readonly #timeOf = new Map<string, number>()

  private constructor(dir: string) {
    this.dir = dir
    this.genesisFile = join(dir, 'genesis.json')
  }

  static async start(
    options: GenesisOptions & {
      readonly alloc: Alloc
      readonly nodes?: number
      readonly chainId?: bigint
      /** Where its directory is created. */
      readonly parentDir?: string | undefined
    },
  ): Promise<Devnet> {
    const fork = options.fork ?? 'osaka'
    const net = new Devnet(mkdtempSync(join(options.parentDir ?? tmpdir(), 'drover-geth-')))
    net.fork = fork
    mkdirSync(net.dir, { recursive: true })
    writeFileSync(join(net.dir, 'jwt.hex'), net.#jwt)
    net.#amsterdamTime = Number(options.config?.['amsterdamTime'] ?? 0)
    const genesis = genesisJson(options.alloc, options.fork)
    const config = { ...(genesis['config'] as Json), ...options.config }
    const text = JSON.stringify({ ...genesis, ...options.fields, config })
    writeFileSync(
      net.genesisFile,
      text.replace(/(?<="chainId":)\d+/, String(options.chainId ?? DEVNET_CHAIN_ID)),
    )
    for (let i = 0; i < (options.nodes ?? 1); i++) await net.addNode()
    return net
  }

  /**
   * Opens a devnet without nodes in a directory that has a `genesis.json`, or the data directories `node0`,
   * `node1`, … of an earlier devnet.
   */
  static open(dir: string): Devnet {
    const net = new Devnet(dir)
    writeFileSync(join(dir, 'jwt.hex'), net.#jwt)
    return net
  }

  /** Adds a node. Unless its data directory exists, it is at genesis until blocks are imported. */
  async addNode(
    more: Partial<Pick<NodeSettings, 'geth' | 'scheme' | 'kind' | 'args' | 'host'>> = {},
  ): Promise<GethNode> {
    const node = new GethNode({
      geth: GETH,
      dir: join(this.dir, `node${this.nodes.length}`),
      genesisFile: this.genesisFile,
      jwtSecret: this.#jwt,
      jwtFile: join(this.dir, 'jwt.hex'),
      gasLimit: GAS_LIMIT,
      args: [],
      ...more,
    })
    if (!existsSync(node.settings.dir)) await node.init()
    await node.start()
    this.nodes.push(node)
    return node
  }

  /** Builds a block on `node`. Neither imports it nor moves any head, except to `options.parent`. */
  async build(node: GethNode, options: BuildOptions = {}): Promise<BuiltBlock> {
    const head = (await node.rpc('eth_getBlockByNumber', 'latest', false)) as { hash: Hex }
    const parent = options.parent ?? head.hash
    if (parent !== head.hash) await this.setHead(node, parent)
    const timestamp =
      options.timestamp ?? Math.max(this.earliestTime, (await this.#time(node, parent)) + SLOT_SECONDS)
    const beaconRoot = sha256(`beacon ${parent} ${timestamp}`)
    const attributes = {
      timestamp: toHex(timestamp),
      prevRandao: sha256(`randao ${timestamp}`),
      suggestedFeeRecipient: options.feeRecipient ?? FEE_RECIPIENT,
      withdrawals: options.withdrawals ?? [],
      ...(timestamp >= this.cancunTime && { parentBeaconBlockRoot: beaconRoot }),
      ...(this.#isAmsterdam(timestamp)
        ? { slotNumber: toHex(Math.floor(timestamp / 12)), targetGasLimit: toHex(GAS_LIMIT) }
        : {}),
    }
    const envelope = (await node.rpc(
      'testing_buildBlockV1',
      parent,
      attributes,
      options.txs === 'pool' ? null : (options.txs ?? []),
      null,
    )) as Envelope
    const payload = envelope.executionPayload
    this.#timeOf.set(payload.blockHash, timestamp)
    return {
      hash: payload.blockHash,
      parentHash: parent,
      number: Number(payload.blockNumber),
      timestamp,
      payload,
      beaconRoot,
      versionedHashes: (envelope.blobsBundle?.commitments ?? []).map(versionedHash),
      requests: envelope.executionRequests ?? [],
    }
  }

  /**
   * engine_newPayload: executes and stores the block. The head does not move, and no subscriber is notified.
   */
  async importBlock(node: GethNode, block: BuiltBlock): Promise<void> {
    const status = await this.offer(node, block)
    if (status !== 'VALID') throw new Error(`newPayload ${block.number}: ${status}`)
  }

  /** Like `importBlock`, for a node that may not know the parent. */
  async offer(node: GethNode, block: BuiltBlock): Promise<PayloadStatus> {
    const { payload, versionedHashes, beaconRoot, requests } = block
    const method = this.#isAmsterdam(block.timestamp) ? 'engine_newPayloadV5' : 'engine_newPayloadV4'
    const { blobGasUsed: _, excessBlobGas: __, ...ofShanghai } = payload
    const response = await (block.timestamp < this.cancunTime
      ? node.engine('engine_newPayloadV2', ofShanghai)
      : node.engine(method, payload, versionedHashes, beaconRoot, requests))
    return (response as { status: PayloadStatus }).status
  }

  /** engine_forkchoiceUpdated: the only call that moves latest, safe and finalized. */
  async setHead(node: GethNode, head: Hex, finality: Finality = {}): Promise<void> {
    const state = {
      headBlockHash: head,
      safeBlockHash: finality.safe ?? ZERO32,
      finalizedBlockHash: finality.finalized ?? ZERO32,
    }
    const response = await node.engine(
      hasFork(this.fork, 'amsterdam') ? 'engine_forkchoiceUpdatedV4' : 'engine_forkchoiceUpdatedV3',
      state,
      null,
    )
    if ((response as { payloadStatus: { status: string } }).payloadStatus.status !== 'VALID') {
      throw new Error(`forkchoiceUpdated: ${JSON.stringify(response)}`)
    }
  }

  /** Builds on the first node, then imports and sets the head on `to` (default: all). */
  async produce(
    options: BuildOptions & Finality & { readonly to?: readonly GethNode[] } = {},
  ): Promise<BuiltBlock> {
    const [first] = this.nodes
    if (first === undefined) throw new Error('the devnet has no node')
    const block = await this.build(first, options)
    for (const node of options.to ?? this.nodes) {
      await this.importBlock(node, block)
      await this.setHead(node, block.hash, options)
    }
    return block
  }

  async stop(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.stop()))
    rmSync(this.dir, { recursive: true, force: true })
  }

  #isAmsterdam(timestamp: number): boolean {
    return hasFork(this.fork, 'amsterdam') && timestamp >= this.#amsterdamTime
  }

  async #time(node: GethNode, hash: Hex): Promise<number> {
    const known = this.#timeOf.get(hash)
    if (known !== undefined) return known
    return Number(((await node.rpc('eth_getBlockByHash', hash, false)) as { timestamp: Hex }).timestamp)
  }
}

interface Envelope {
  readonly executionPayload: Json & { blockHash: Hex; blockNumber: Hex }
  readonly blobsBundle?: { readonly commitments: readonly Hex[] }
  readonly executionRequests?: readonly Hex[]
}

/** Computes the versioned hash of a blob commitment (EIP-4844). */
function versionedHash(commitment: Hex): Hex {
  return `0x01${sha256(Buffer.from(commitment.slice(2), 'hex')).slice(4)}`
}

/** Returns a genesis in geth's format, with `fork` active from the first block and all system contracts. */
export function genesisJson(alloc: Alloc, fork: DevnetFork = 'osaka'): Json {
  const blocks =
    'homestead,eip150,eip155,eip158,byzantium,constantinople,petersburg,istanbul,berlin,london'.split(',')
  const blobs = { target: 6, max: 9, baseFeeUpdateFraction: 5_007_716 }
  const file = readFileSync(new URL('./system-contracts.json', import.meta.url), 'utf8')
  const contracts = JSON.parse(file) as Record<string, { fork: Fork; code: string }>
  const system = Object.entries(contracts).filter(([, contract]) => hasFork(fork, contract.fork))
  return {
    config: {
      chainId: DEVNET_CHAIN_ID,
      ...Object.fromEntries(blocks.map((name) => [`${name}Block`, 0])),
      terminalTotalDifficulty: 0,
      ...Object.fromEntries(forksUpTo(fork).map((name) => [`${name}Time`, 0])),
      depositContractAddress: '0x00000000219ab540356cBB839Cbe05303d7705Fa',
      blobSchedule: {
        cancun: { target: 3, max: 6, baseFeeUpdateFraction: 3_338_477 },
        prague: blobs,
        osaka: blobs,
      },
    },
    timestamp: toHex(Math.floor(Date.now() / 1_000) - 1_000_000),
    gasLimit: toHex(GAS_LIMIT),
    difficulty: '0x0',
    baseFeePerGas: '0x3b9aca00',
    extraData: '0x',
    alloc: {
      ...Object.fromEntries(
        system.map(([address, { code }]) => [address, { balance: '0x0', nonce: '0x1', code }]),
      ),
      ...alloc,
    },
  }
}
