/**
 * The chain that the programs run on: one geth with more than 10,000 blocks, and a cluster that is attached to
 * it. There are transactions on both sides of the feed's first block.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { concat, fromRlp, getContractAddress, keccak256, sha256, toRlp, zeroHash } from 'viem'
import { type SocketProxy, startSocketProxy } from '#test/e2e/geth/attached/node-share.ts'
import { Devnet, type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { type AttachedCluster, startAttached } from '#test/support/attached-cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import { PROGRAMS } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'

const EMPTY_BLOCKS = 10_100
/** Blocks with transactions on each side of the feed's start. geth keeps the state of 128. */
const BUSY_BLOCKS = 8
const BLOCK_TIME_MS = 500
const WAIT_MS = 180_000
/** EIP-4788 and EIP-2935. Without their code, an empty block leaves the state root as it is. */
const HISTORY_CONTRACTS = [
  '0x000f3df6d732807ef1319fb7b8bb8522d0beac02',
  '0x0000f90827f1c53a10cb7a02335b175320002935',
]
/** An ERC-4337 account that reads TIMESTAMP during validation, which only a tracer can detect. */
const RULE_BREAKER = {
  address: '0x0000000000000000000000000000000000004337',
  code: '0x425060205ff3',
} as const

/** What the programs know about the chain. */
export interface Facts {
  /** The blocks with transactions. The feed starts in their middle. */
  readonly from: number
  readonly to: number
  /** The last block before the feed. It is finalized. */
  readonly lastOld: number
  readonly token: Hex
  readonly holder: Hex
  readonly entryPoint: Hex
  readonly accountFactory: Hex
  readonly ruleBreaker: Hex
}

export interface Endpoint {
  readonly url: string
  /** The private key of a funded account that only this endpoint's programs use. */
  readonly key: Hex
}

export interface Chain {
  readonly facts: Facts
  readonly geth: Endpoint
  readonly gateway: Endpoint
  /** The proxy through which the master reaches the node. */
  readonly socket: SocketProxy
  /** Replaces the cluster with a new one, and waits until it has backfilled the blocks with transactions. */
  restartWithBackfill(): Promise<Endpoint>
  /** Mines the pool's transactions while `work` runs. */
  whileMining<T>(work: () => Promise<T>): Promise<T>
}

/** Starts geth and the cluster, which stop when `stack` is disposed of. */
export async function startChain(stack: AsyncDisposableStack): Promise<Chain> {
  const owner = new Wallet('owner')
  const atGeth = new Wallet('geth')
  const atGateway = new Wallet('gateway')
  const alloc = {
    ...fund(owner, atGeth, atGateway),
    ...Object.fromEntries(HISTORY_CONTRACTS.map((address) => [address, { balance: '0x1' }])),
    [RULE_BREAKER.address]: { balance: '0x0', code: RULE_BREAKER.code },
  }
  const net = await Devnet.start({ alloc, nodes: 0 })
  stack.defer(() => net.stop())
  const node = await net.addNode({
    kind: 'ordinary',
    // After ten empty blocks, forge offers a tip of 1 wei, which geth accepts but does not mine by default.
    args: ['--http.api', 'eth,net,web3,debug,admin,testing', '--miner.gasprice', '1'],
  })
  await importEmptyBlocks(net, node)

  const token = await owner.deploy('Token')
  const vectors = await owner.deploy('Vectors')
  const entryPoint = await deployArtifact(owner, 'EntryPoint')
  const factory = await deployArtifact(
    owner,
    'SimpleAccountFactory',
    entryPoint.address.slice(2).padStart(64, '0'),
  )
  const { number: from } = await net.produce({
    txs: [token, vectors, entryPoint, factory].map(({ raw }) => raw),
  })
  const holder = new Wallet('holder').address
  const addBusyBlocks = async (): Promise<void> => {
    for (let i = 1n; i <= BUSY_BLOCKS; i++)
      await net.produce({
        txs: await Promise.all([
          owner.call('Token', token.address, 'mint', [owner.address, 100n * i]),
          owner.call('Token', token.address, 'transfer', [holder, i], { type: 'legacy' }),
          owner.call('Token', token.address, 'transfer', [holder, 10n ** 30n]), // reverts
          owner.call('Vectors', vectors.address, 'createDestroy', [holder], { value: i }),
          owner.sign({ to: holder, value: i }),
        ]),
      })
  }
  await addBusyBlocks()
  const { hash } = (await node.rpc('eth_getBlockByNumber', 'latest', false)) as { hash: Hex }
  await net.setHead(node, hash, { safe: hash, finalized: hash })

  const socket = stack.adopt(await startSocketProxy(node.ipc), (proxy) => proxy.close())
  const serves = async (url: string): Promise<boolean> =>
    (await result(url, 'eth_blockNumber')) === (await node.rpc('eth_blockNumber'))
  const attach = async (...flags: string[]) => {
    const more = [...flags, '--log-level', 'info']
    const options = { client: `ipc:${socket.path}`, more, isRight: serves, firstResponseMsMax: WAIT_MS }
    return stack.adopt(await startAttached(options), (started) => started.stop())
  }
  const cluster = await attach('--forward-methods', 'jsTracers')
  for (const id of ['r1', 'r2']) await untilLogged(cluster, id, 'state sync complete')
  await addBusyBlocks()
  await waitFor(
    'the gateway to serve the head',
    WAIT_MS,
    async () => (await serves(cluster.url)) || undefined,
  )
  return {
    facts: {
      from,
      to: from + 2 * BUSY_BLOCKS,
      lastOld: from + BUSY_BLOCKS - 1,
      token: token.address,
      holder,
      entryPoint: entryPoint.address,
      accountFactory: factory.address,
      ruleBreaker: RULE_BREAKER.address,
    },
    geth: { url: node.http, key: atGeth.key },
    gateway: { url: cluster.url, key: atGateway.key },
    socket,
    async restartWithBackfill() {
      await cluster.stop()
      const blocks = Math.max(128, Number(await node.rpc('eth_blockNumber')) - from + 1)
      const started = await attach('--block-history', String(blocks), '--replicas', '1')
      await untilLogged(started, 'r1', 'backfill complete')
      await untilLogged(started, 'r1', 'state sync complete')
      return { url: started.url, key: atGateway.key }
    },
    async whileMining(work) {
      const running = work()
      const ended = Promise.allSettled([running])
      while ((await Promise.race([ended, sleep(BLOCK_TIME_MS)])) === undefined)
        await net.produce({ txs: 'pool' })
      return running
    },
  }
}

async function untilLogged({ process }: AttachedCluster, id: string, message: string): Promise<void> {
  const matches = (line: string): boolean => line.includes(`"${id}"`) && line.includes(message)
  await waitFor(`"${message}" from ${id}`, WAIT_MS, () => process.log.split('\n').find(matches))
}

/** Deploys a compiled contract of ERC-4337's reference implementation, which the bundler depends on. */
async function deployArtifact(
  wallet: Wallet,
  name: string,
  parameters = '',
): Promise<{ raw: Hex; address: Hex }> {
  const file = join(
    PROGRAMS,
    'node_modules',
    '@account-abstraction',
    'contracts',
    'artifacts',
    `${name}.json`,
  )
  const { bytecode } = JSON.parse(readFileSync(file, 'utf8')) as { bytecode: Hex }
  const address = getContractAddress({ from: wallet.address, nonce: BigInt(wallet.nonce) })
  return { address, raw: await wallet.sign({ data: `${bytecode}${parameters}`, gas: 8_000_000n }) }
}

/** Encodes empty blocks and imports them from a file, which is much faster than building each. */
async function importEmptyBlocks(net: Devnet, node: GethNode): Promise<void> {
  const FIELD = { parentHash: 0, number: 8, timestamp: 11, baseFee: 15, beaconRoot: 19, requestsHash: 20 }
  const quantity = (value: bigint): Hex => `0x${value.toString(16).replace(/^(?=.(..)*$)/, '0')}`
  const header = fromRlp((await node.rpc('debug_getRawHeader', toHex(0))) as Hex) as Hex[]
  const blocks: Hex[] = []
  for (let number = 1n; number <= EMPTY_BLOCKS; number++) {
    const baseFee = BigInt(header[FIELD.baseFee] as Hex)
    header[FIELD.parentHash] = keccak256(toRlp(header))
    header[FIELD.number] = quantity(number)
    header[FIELD.timestamp] = quantity(BigInt(header[FIELD.timestamp] as Hex) + 12n)
    header[FIELD.baseFee] = quantity(baseFee - baseFee / 8n)
    header[FIELD.beaconRoot] = zeroHash
    header[FIELD.requestsHash] = sha256('0x')
    blocks.push(toRlp([header, [], [], []]))
  }
  const file = join(net.dir, 'empty.rlp')
  writeFileSync(file, concat(blocks).slice(2), 'hex')
  await node.rpc('admin_importChain', file)
}
