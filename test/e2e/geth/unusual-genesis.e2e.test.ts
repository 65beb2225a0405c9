/**
 * Follows a geth whose genesis has empty accounts and the largest chain ID. The chain uses an empty account in every
 * way that a block can, so that some are deleted and some stay (EIP-161).
 */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { readFileSync, rmSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import test from 'node:test'
import { id, Wallet } from 'ethers'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { createProver } from './adversarial/prover.ts'
import { type Alloc, type BuildOptions, Devnet, type Hex, toHex } from './devnet.ts'
import type { GethNode } from './node.ts'

const CHAIN_ID = 2n ** 64n - 1n
const BEACON_ROOTS = '0x000f3df6d732807ef1319fb7b8bb8522d0beac02'
const OPTIONS = { ...needs('geth'), timeout: scaled(300_000) }

const addressOf = (number: number): Hex => `0x${number.toString(16).padStart(40, '0')}`
const push = (address: string): string => `73${address.slice(2)}`
const call = (opcode: string, to: string, gas = '5a'): string => `5f5f5f5f5f${push(to)}${gas}${opcode}`

/** Contracts that each use an empty account of their own. */
const PROGRAMS: readonly ((empty: Hex) => string)[] = [
  ...['f1', 'f2', 'f4', 'fa'].map((opcode) => (empty: Hex) => call(opcode, empty)), // the four calls, without value
  (empty) => `${call('f1', empty)}5f5ffd`, // CALL, then REVERT
  (empty) => `${call('f1', empty)}5f5f5f5f6001${push(empty)}5af1`, // CALL without, then with value
  (empty) => `${push(empty)}3f5f55${push(empty)}31${push(empty)}3b46600155`, // EXTCODEHASH, BALANCE, EXTCODESIZE, CHAINID
  (empty) => `${push(empty)}ff`, // SELFDESTRUCT without a balance
  () => `${call('f1', addressOf(3), '5f')}${call('f1', addressOf(2), '5f')}`, // precompiles run out of gas; RIPEMD-160 stays touched
  () => call('f1', addressOf(4)),
]
const programAt = (i: number): Hex => addressOf(0xc000 + i)
const emptyAt = (i: number): Hex => addressOf(0xe000 + i)
const [PAID, TOUCHED, REFILLED, COINBASE, WITHDRAWN, TWICE, LISTED, IDLE] = [
  32, 33, 34, 35, 36, 37, 38, 39,
].map(emptyAt) as [Hex, Hex, Hex, Hex, Hex, Hex, Hex, Hex]
const [sender, authority, withStorage] = ['sender', 'authority', 'storage'].map(
  (name) => new Wallet(id(name)),
) as [Wallet, Wallet, Wallet]
const COUNTER = addressOf(0xc0ff)
const EMPTY = [
  ...PROGRAMS.map((_, i) => emptyAt(i)),
  ...[2, 3, 4].map(addressOf),
  ...[PAID, TOUCHED, REFILLED, COINBASE, WITHDRAWN, TWICE, LISTED, IDLE, BEACON_ROOTS, authority.address],
]
const ALLOC: Alloc = {
  ...Object.fromEntries(EMPTY.map((address) => [address, { balance: '0x0' }])),
  ...Object.fromEntries(
    PROGRAMS.map((program, i) => [
      programAt(i),
      { balance: i === 5 ? '0x9' : '0x0', code: `0x${program(emptyAt(i))}` },
    ]),
  ),
  [COUNTER]: { balance: '0x0', code: '0x5f546001015f55' },
  [withStorage.address]: { balance: '0x0', storage: { '0x00': '0x29' } },
  [sender.address]: { balance: toHex(10n ** 24n) },
}

async function blockContents(): Promise<BuildOptions[]> {
  let nonce = 0
  const sign = (to: string, more: Record<string, unknown> = {}): Promise<Hex> => {
    const fees =
      more['type'] === 0 ? { gasPrice: 10n ** 10n } : { maxFeePerGas: 10n ** 10n, maxPriorityFeePerGas: 0 }
    const common = { chainId: CHAIN_ID, nonce: nonce++, gasLimit: 1_000_000, to }
    return sender.signTransaction({ ...common, ...fees, ...more }) as Promise<Hex>
  }
  const authorizationList = [authority, withStorage].map((wallet) =>
    wallet.authorizeSync({ address: COUNTER, chainId: CHAIN_ID, nonce: 0 }),
  )
  const amounts = [[WITHDRAWN, 0], [emptyAt(99), 0], [TWICE, 0], [TWICE, 1], [TWICE, 0]] as const // biome-ignore format: pairs
  const withdrawals = amounts.map(([address, amount], i) => ({
    index: toHex(i),
    validatorIndex: toHex(i),
    address,
    amount: toHex(amount),
  }))
  const transactions = [
    PROGRAMS.map((_, i) => sign(programAt(i))),
    [sign(PAID, { value: 1, type: 0 }), sign(TOUCHED), sign(REFILLED), sign(REFILLED, { value: 1 })],
    [sign(COUNTER, { accessList: [{ address: LISTED, storageKeys: [] }] })],
    [sign(COUNTER, { type: 4, authorizationList }), sign(withStorage.address)],
  ]
  const blocks = await Promise.all(transactions.map(async (txs) => ({ txs: await Promise.all(txs) })))
  return [
    { feeRecipient: IDLE, withdrawals },
    ...blocks.map((block, i) => ({ ...block, ...(i === 0 && { feeRecipient: COINBASE }) })),
  ]
}

for (const fork of ['osaka', 'amsterdam'] as const)
  test(`${fork}: blocks that use empty accounts reach geth’s state roots`, OPTIONS, async () => {
    const net = await Devnet.start({ alloc: ALLOC, chainId: CHAIN_ID, fork, nodes: 0 })
    try {
      // With a tracer, geth imports blocks sequentially, in the same way as it builds them.
      await net.addNode({ args: ['--vmtrace', 'noop'] })
      const prover = createProver(readFileSync(net.genesisFile, 'utf8'))
      for (const contents of await blockContents()) {
        const { hash } = await net.produce(contents)
        prover.prove((await net.nodes[0]?.rpc('debug_getRawBlock', hash)) as Hex)
      }
    } finally {
      await net.stop()
    }
  })

test(
  'a cluster from the genesis answers like geth, and reads the file once at a restart',
  OPTIONS,
  async () => {
    const options = { isFromGenesis: true, replicaOptions: ['--trie'] }
    await following(options, async (cluster, net) => {
      // A pipe can be read only once, so a second reader would never start.
      const text = readFileSync(net.genesisFile)
      rmSync(net.genesisFile)
      execFileSync('mkfifo', [net.genesisFile])
      for (const process of [cluster.master, ...cluster.replicas.map((replica) => replica.process)]) {
        await process.stop()
        await Promise.all([writeFile(net.genesisFile, text), process.start()])
      }
      await reaches(cluster, (await net.produce()).hash)
    })
  },
)

test('an attached cluster answers like geth', { ...OPTIONS, ...FULL_SIZE_ONLY }, async () => {
  await following({})
})

/** Starts a cluster at block 0, builds the chain, compares the answers, and then runs `more`. */
async function following(
  options: Partial<Parameters<typeof startCluster>[0]>,
  more?: (cluster: Cluster, net: Devnet) => Promise<void>,
): Promise<void> {
  const net = await Devnet.start({ alloc: ALLOC, chainId: CHAIN_ID })
  const node = net.nodes[0] as GethNode
  let cluster: Cluster | undefined
  try {
    cluster = await startCluster({
      client: node.webSocket,
      genesisFile: net.genesisFile,
      replicas: 1,
      ...options,
    })
    const blocks = await blockContents()
    for (const contents of blocks) await reaches(cluster, (await net.produce(contents)).hash)
    for (const [method, ...params] of requests(blocks.length))
      assert.deepEqual(
        await result(cluster.gateway.url, method, params),
        await node.rpc(method, ...params),
        `${method} ${JSON.stringify(params)}`,
      )
    await more?.(cluster, net)
  } catch (cause) {
    throw new Error(`the master's log:\n${cluster?.master.log.slice(-2_000)}`, { cause })
  } finally {
    await cluster?.stop()
    await net.stop()
  }
}

async function reaches({ gateway }: Cluster, hash: Hex): Promise<void> {
  await waitFor(`the gateway to serve ${hash}`, 60_000, async () => {
    const head = await result(gateway.url, 'eth_getBlockByNumber', ['latest', false]).catch(() => undefined)
    return (head as { hash: Hex } | undefined)?.hash === hash || undefined
  })
}

function* requests(head: number): Generator<[method: string, ...params: unknown[]]> {
  yield ['eth_chainId']
  yield ['net_version']
  for (const at of ['0x1', toHex(head)])
    for (const address of [...EMPTY, withStorage.address]) yield ['eth_getProof', address, ['0x0'], at]
  for (let number = 1; number <= head; number++) {
    yield ['eth_getBlockByNumber', toHex(number), true]
    for (const tracerConfig of [{ diffMode: true }, { includeEmpty: true }])
      yield ['debug_traceBlockByNumber', toHex(number), { tracer: 'prestateTracer', tracerConfig }]
  }
  const calls = [...PROGRAMS.map((_, i) => programAt(i)), TOUCHED].map((to) => ({ from: sender.address, to }))
  const succeeding = calls.filter(({ to }) => to !== programAt(4))
  for (const one of [...succeeding, { from: sender.address, to: PAID, value: '0x1' }])
    yield ['eth_estimateGas', one, '0x1']
  const withdrawals = [{ index: '0x0', validatorIndex: '0x0', address: LISTED, amount: '0x0' }]
  const blockStateCalls = [
    { calls, blockOverrides: { feeRecipient: COINBASE, withdrawals } },
    { calls: [{ from: sender.address, to: withStorage.address }] },
    { calls: [{ from: sender.address, to: withStorage.address, value: '0x1' }] },
  ]
  yield ['eth_simulateV1', { blockStateCalls }, '0x1']
}
