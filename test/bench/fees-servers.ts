/**
 * Starts the servers of the fees and precompiles benchmarks: geth with a chain of full blocks, and a replica that has applied
 * the same blocks from a feed.
 */
import assert from 'node:assert/strict'
import { privateKeyToAddress } from 'viem/accounts'
import { encodeTransaction, signingHash } from '#ethereum/chain/transaction/transaction-rlp.ts'
import { fromHex, toHex as hexOf } from '#base/lib/bytes.ts'
import { DEVNET_CHAIN_ID, Devnet, type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { callData, fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { startCluster } from '#test/support/cluster.ts'
import '#test/support/wasm.ts'
import { result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'

/** Transactions per block, as on mainnet. */
export const TRANSACTIONS = 250
const RECIPIENTS = 16
const CATCH_UP_MS = 600_000
const PROGRESS_BLOCKS = 128

export interface FeesServer {
  readonly name: 'replica' | 'geth'
  readonly url: string
  pid(): number | undefined
  restart(): Promise<void>
}

/**
 * Builds the chain, and starts geth and a replica that has caught up with it.
 *
 * @param blocks the number of full blocks at the end of the chain
 */
export async function startServers(
  blocks: number,
  log: (line: string) => void,
): Promise<{ readonly servers: readonly FeesServer[]; stop(): Promise<void> }> {
  const owner = new Wallet('fees')
  const net = await Devnet.start({ alloc: { ...fund(owner), [SENDER]: { balance: toHex(10n ** 24n) } } })
  const stops = [() => net.stop()]
  const stop = async (): Promise<void> => {
    for (const end of stops.toReversed()) await end()
  }
  try {
    await buildChain(net, { owner, blocks, log })
    const geth = net.nodes[0] as GethNode
    const { genesisFile } = net
    const cluster = await startCluster({
      client: geth.webSocket,
      genesisFile,
      isFromGenesis: true,
      replicas: 1,
    })
    stops.push(() => cluster.stop())
    const [replica] = cluster.replicas
    assert(replica !== undefined, 'a cluster has a replica')
    const last = await result(geth.http, 'eth_blockNumber')
    await waitFor('the replica to reach the last block', CATCH_UP_MS, async () =>
      (await result(replica.url, 'eth_blockNumber')) === last ? true : undefined,
    )
    log('the replica has all blocks')
    // Stop the background traffic: a master polls geth for blocks, and a gateway queries the replica's head.
    await cluster.gateway.process.stop()
    await cluster.master.stop()
    return {
      servers: [serverOf('replica', replica.url, replica.process), serverOf('geth', geth.http, geth)],
      stop,
    }
  } catch (error) {
    await stop()
    throw error
  }
}

function serverOf(
  name: FeesServer['name'],
  url: string,
  process: { readonly pid: number | undefined; stop(): Promise<void>; start(): Promise<unknown> },
): FeesServer {
  return {
    name,
    url,
    pid: () => process.pid,
    async restart() {
      await process.stop()
      await process.start()
    },
  }
}

async function buildChain(
  net: Devnet,
  {
    owner,
    blocks,
    log,
  }: { readonly owner: Wallet; readonly blocks: number; readonly log: (line: string) => void },
): Promise<void> {
  const { raw, address: token } = await owner.deploy('Token')
  await net.produce({ txs: [raw, await owner.call('Token', token, 'mint', [SENDER, 10n ** 24n])] })
  for (let block = 1; block <= blocks; block++) {
    const { payload } = await net.produce({ txs: transactionsOf(block, token) })
    assert.equal((payload['transactions'] as unknown[]).length, TRANSACTIONS, 'the block is full')
    if (block % PROGRESS_BLOCKS === 0) log(`${block} of ${blocks} blocks built`)
  }
}

/** The order of secp256k1, and the x coordinate of its generator G, whose y is even. */
const ORDER = 0xfffffffffffffffffffffffffffffffebaaedce6af48a03bbfd25e8cd0364141n
const GENERATOR_X = 0x79be667ef9dcbbac55a06295ce870b07029bfcdb2dce28d959f2815b16f81798n
const SENDER = privateKeyToAddress(toHex(1n).replace('0x', `0x${'0'.repeat(63)}`) as Hex).toLowerCase() as Hex

/** Builds a block's transactions: ether and token transfers alternately, each with a different tip. */
function transactionsOf(block: number, token: Hex): Hex[] {
  return Array.from({ length: TRANSACTIONS }, (_, i) => {
    const nonce = (block - 1) * TRANSACTIONS + i
    const to = `0x${(0xfee_0000 + (nonce % RECIPIENTS)).toString(16).padStart(40, '0')}` as Hex
    const tip = BigInt(1 + ((nonce * 7_919) % 100_003)) * 10_000n
    return i % 2 === 0
      ? sign({ nonce, tip, to, value: 1n, gasLimit: 21_000n })
      : sign({ nonce, tip, to: token, data: callData('Token', 'transfer', [to, 1n]), gasLimit: 100_000n })
  })
}

/**
 * Signs with the private key 1 and the ECDSA nonce 1. A signature then takes one addition instead of a point
 * multiplication, so a quarter of a million transactions are signed in seconds.
 */
function sign(request: {
  readonly nonce: number
  readonly tip: bigint
  readonly to: Hex
  readonly gasLimit: bigint
  readonly value?: bigint
  readonly data?: Hex
}): Hex {
  const fields = {
    type: 2,
    chainId: BigInt(DEVNET_CHAIN_ID),
    nonce: BigInt(request.nonce),
    maxPriorityFeePerGas: request.tip,
    maxFeePerGas: 100_000_000_000n,
    gasLimit: request.gasLimit,
    to: fromHex(request.to),
    value: request.value ?? 0n,
    data: fromHex(request.data ?? '0x'),
    accessList: [],
    v: 0n,
    r: GENERATOR_X,
    s: 0n,
  } as const
  const s = (BigInt(hexOf(signingHash(fields))) + GENERATOR_X) % ORDER
  const isHigh = s > ORDER / 2n // EIP-2 requires the low s
  const signed = isHigh ? { ...fields, v: 1n, s: ORDER - s } : { ...fields, s }
  return hexOf(encodeTransaction(signed)) as Hex
}
