/** The figures of docs/reference/amsterdam.md, at geth and through a gateway. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import test from 'node:test'
import { getContractAddress, keccak256, pad, toEventSelector, zeroAddress } from 'viem'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { openStore } from '#store/open-store.ts'
import { withView } from '#store/store.ts'
import { startCluster } from '#test/support/cluster.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { Devnet, type Hex, toHex } from './devnet.ts'
import { fund, type TransactionRequest, Wallet } from './wallet.ts'

const TRANSFER_LOGS = '0xfffffffffffffffffffffffffffffffffffffffe'
const addressOf = (byte: string): Hex => `0x${byte.repeat(20)}`
const [WRITER, READER, STRICT, LENIENT, PROXY] = ['a1', 'a2', 'b1', 'b2', 'b3'].map(addressOf) as [
  Hex,
  Hex,
  Hex,
  Hex,
  Hex,
]
/** Calls a contract with 100,000 gas. */
const calling = (to: Hex): Hex => `0x5f5f5f5f5f73${to.slice(2)}620186a0f1`
const CODE = {
  [WRITER]: '0x60013355', // fills its caller's slot
  [READER]: '0x5f54600154', // reads two slots
  [STRICT]: `${calling(WRITER)}6025575f5ffd5b`, // reverts if the call fails
  [LENIENT]: calling(WRITER),
  [PROXY]: calling(READER),
}

/** Increments slot 0, and emits a log. */
const COUNTER = '0x5f546001015f555f5fa000'
const BLOCK_HASHES = '0x0000f90827f1c53a10cb7a02335b175320002935'
const TRACERS = [
  {},
  { tracer: 'callTracer', tracerConfig: { withLog: true } },
  { tracer: 'prestateTracer', tracerConfig: { includeEmpty: true } },
  { tracer: 'prestateTracer', tracerConfig: { diffMode: true } },
]

type Log = Readonly<Record<'address' | 'data', Hex>> & { readonly topics: readonly Hex[] }
type Outcome = Readonly<Record<'status' | 'gasUsed', Hex>> & { readonly logs: readonly Log[] }

test('Amsterdam changes what callers see in the same way at geth and at a gateway', {
  ...needs('geth'),
  timeout: scaled(180_000),
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const sender = new Wallet('sender')
  const friend = new Wallet('friend')
  const from = sender.address
  const amsterdamTime = Math.floor(Date.now() / 1_000) - 1_000
  const contracts = Object.fromEntries(
    Object.entries(CODE).map(([at, code]) => [at, { balance: '0x0', code }]),
  )
  const alloc = { ...fund(sender, friend), ...contracts }
  const net = await Devnet.start({ alloc, fork: 'amsterdam', config: { amsterdamTime } })
  stack.defer(() => net.stop())
  const node = net.nodes[0] ?? assert.fail()
  const osaka = toHex((await net.produce()).number)
  net.earliestTime = amsterdamTime
  const cluster = await startCluster({
    client: node.webSocket,
    genesisFile: net.genesisFile,
    isFromGenesis: true,
    replicas: 1,
    // Without the trace cache, each transaction's trace starts from the access list.
    replicaOptions: ['--cache-size', '0'],
  })
  stack.defer(() => cluster.stop())
  const urls = [node.http, cluster.gateway.url]

  /** Returns the response on which geth and the gateway agree. */
  const ask = async <T>(method: string, ...params: unknown[]) => {
    const [atGeth, atGateway] = await Promise.all(urls.map((url) => rpcCall(url, method, params)))
    assert.deepEqual([atGateway?.result, atGateway?.error], [atGeth?.result, atGeth?.error], method)
    return atGeth as { result: T; error?: { code: number } }
  }
  const produce = async (...txs: Hex[]): Promise<Hex> => {
    const number = toHex((await net.produce({ txs })).number)
    await waitFor(
      'the block',
      60_000,
      async () => (await result(cluster.gateway.url, 'eth_blockNumber')) === number || undefined,
    )
    return number
  }
  /** Mines a transaction in a block of its own. */
  const mine = async (request: TransactionRequest) => {
    const block = await produce(await sender.sign(request))
    const [receipt = assert.fail()] = (await ask<Outcome[]>('eth_getBlockReceipts', block)).result
    return { ...receipt, block, gas: Number(receipt.gasUsed) }
  }
  const estimate = async (call: object) => (await ask<Hex>('eth_estimateGas', { from, ...call })).result
  const simulate = async (call: object, options: object): Promise<Outcome> => {
    const request = { blockStateCalls: [{ calls: [{ from, ...call }] }], ...options }
    return (await ask<{ calls: Outcome[] }[]>('eth_simulateV1', request)).result[0]?.calls[0] ?? assert.fail()
  }
  await produce()

  await t.test('a call reverts where its transaction needs the reservoir and succeeds', async () => {
    const gas = await estimate({ to: STRICT })
    assert.ok(Number(gas) > 2 ** 24 && Number(gas) < 17_500_000, gas)
    const call = { from, to: STRICT, gas, maxFeePerGas: toHex(10n ** 11n) }
    assert.equal((await ask('eth_call', call)).error?.code, 3)
    assert.equal((await ask<{ failed: boolean }>('debug_traceCall', call, 'latest')).result.failed, true)
    assert.equal((await simulate(call, {})).status, '0x0')
    assert.equal((await simulate(call, { validation: true })).status, '0x1')
    assert.equal((await ask<{ error?: string }>('eth_createAccessList', call)).result.error, undefined)
    const mined = await mine({ to: STRICT, gas: BigInt(gas) })
    assert.deepEqual([mined.status, Math.round(mined.gas / 1_000)], ['0x1', 128])

    const small = BigInt(await estimate({ to: LENIENT }))
    assert.ok(small < 200_000n)
    assert.equal((await mine({ to: LENIENT, gas: small })).status, '0x1')
    const slots = [STRICT, LENIENT].map((at) => ask<Hex>('eth_getStorageAt', WRITER, pad(at), 'latest'))
    assert.deepEqual(
      (await Promise.all(slots)).map((slot) => Number(slot.result)),
      [1, 0],
    )
  })

  await t.test('the gas of a transfer depends on its recipient and its value', async () => {
    for (const [to, value, gas] of [
      [friend.address, 1n, 21_000],
      [addressOf('c1'), 1n, 204_600],
      [friend.address, 0n, 15_000],
      [from, 1n, 12_000],
    ] as const) {
      const mined = await mine({ to, value, gas: BigInt(await estimate({ to, value: toHex(value) })) })
      assert.deepEqual([mined.status, mined.gas], ['0x1', gas])
    }
    const failed = await mine({ to: addressOf('c2'), value: 1n, gas: 21_000n })
    assert.deepEqual([failed.status, failed.gas], ['0x0', 21_000])
  })

  await t.test('a transfer of ether is a log', async () => {
    const topic = toEventSelector('Transfer(address,address,uint256)')
    const expected = [
      { address: TRANSFER_LOGS, topics: [topic, pad(from), pad(friend.address)], data: pad('0x07') },
    ]
    const { block, logs } = await mine({ to: friend.address, value: 7n })
    for (const found of [
      logs,
      (await ask<Log[]>('eth_getLogs', { fromBlock: block, topics: [topic] })).result,
      (await simulate({ to: friend.address, value: '0x7' }, { traceTransfers: true })).logs,
    ])
      assert.deepEqual(
        found.map(({ address, topics, data }) => ({ address, topics, data })),
        expected,
      )
  })

  await t.test("a block's access list has geth's field names", async () => {
    const authorizationList = [await friend.authorize(READER)]
    const { block } = await mine({ type: 'eip7702', to: WRITER, gas: 1_000_000n, authorizationList })
    const text = JSON.stringify((await ask('eth_getBlockAccessList', block)).result)
    for (const name of [
      'blockAccessIndex',
      'postBalance',
      'postNonce',
      'postValue',
      'slot',
      'slotChanges',
      'newCode',
    ])
      assert.ok(text.includes(`"${name}":`), name)
    assert.doesNotMatch(text, /"(index|value|key|changes|code)":/)
  })

  await t.test('an access list adds gas', async () => {
    const addedAt = async (block: string): Promise<number> => {
      const call = { from, to: PROXY, gas: '0x80000' }
      const withList = await ask<{ gasUsed: Hex }>('eth_createAccessList', call, block)
      return (
        Number(withList.result.gasUsed) -
        (await ask<{ gas: number }>('debug_traceCall', call, block)).result.gas
      )
    }
    assert.deepEqual([await addedAt(osaka), await addedAt('latest')], [-300, 5_376])
  })

  await t.test("a header's gasUsed is not the sum of its receipts", async () => {
    const { block, gas } = await mine({ to: addressOf('c3'), value: 1n, gas: 300_000n })
    const header = await ask<{ gasUsed: Hex }>('eth_getHeaderByNumber', block)
    assert.deepEqual([Number(header.result.gasUsed), gas], [183_600, 204_600])
  })

  await t.test("a trace that starts from its block's access list equals geth's", async () => {
    const created = (ahead: number) => getContractAddress({ from, nonce: BigInt(sender.nonce + ahead) })
    const counter = created(0)
    const destroyed = created(4)
    const delegations = [await friend.authorize(counter, 1), await friend.authorize(zeroAddress, 2)]
    const requests: TransactionRequest[] = [
      { data: `0x6a${COUNTER.slice(2)}5f52600b6015f3` },
      { to: counter },
      { to: counter, value: 1n },
      { to: destroyed, value: 5n },
      { data: '0x60015f5533ff' }, // fills a slot, and destroys itself
      { to: destroyed },
      { type: 'eip7702', to: friend.address, authorizationList: delegations.slice(0, 1) },
      { to: friend.address },
      { type: 'eip7702', to: counter, authorizationList: delegations.slice(1) },
      { to: friend.address },
      // The system call of EIP-2935 has stored the parent's hash here.
      { to: BLOCK_HASHES, data: pad((await result(node.http, 'eth_blockNumber')) as Hex) },
    ]
    const txs: Hex[] = []
    for (const request of requests) txs.push(await sender.sign({ gas: 1_000_000n, ...request }))
    const block = await produce(...txs)

    const receipts = (await ask<Outcome[]>('eth_getBlockReceipts', block)).result
    assert.deepEqual(
      receipts.map(({ status, logs }) => (status === '0x1' ? logs.length : status)),
      [0, 1, 2, 1, 1, 0, 1, 1, 1, 0, 0],
    )
    const header = await ask<{ blockAccessListHash: Hex }>('eth_getHeaderByNumber', block)
    assert.equal(
      await storedListHash(join(cluster.dir, 'r1'), Number(block)),
      header.result.blockAccessListHash,
    )

    for (const [index, raw] of txs.entries())
      for (const config of TRACERS) {
        assert.ok((await ask('debug_traceTransaction', keccak256(raw), config)).result)
        const inside = { ...config, txIndex: toHex(index) }
        assert.ok((await ask('debug_traceCall', { from, to: friend.address }, block, inside)).result)
      }
  })
})

/** Returns the hash of the access list that a replica has stored for a block. */
async function storedListHash(dataDir: string, number: number): Promise<Hex | undefined> {
  const kv = openLmdb({ path: join(dataDir, 'store'), mode: 'reader', durable: false })
  try {
    const list = withView(openStore(kv, { compress: createZstd() }), (view) => view.accessList(number))
    return list && keccak256(list)
  } finally {
    await kv.close()
  }
}
