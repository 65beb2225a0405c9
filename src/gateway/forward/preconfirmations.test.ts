/** Reads of `pending` with and without `--preconfirmations`, through a whole gateway in virtual time. */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { CLIENT_HEAD, type ClientStatus, writeMasterResponse } from '#cluster/link/codec/master-status.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { openHarness, rpc } from '#gateway/testing/harness.ts'
import { rawTransaction } from '#gateway/testing/pool-client.ts'
import { block, headAt } from '#gateway/testing/stub-replica.ts'

const ADDRESS = `0x${'11'.repeat(20)}`
const HASH = `0x${'22'.repeat(32)}`
const SERVED = headAt(5).head.number
const CALLERS = Array.from({ length: 24 }, (_, i) => `192.0.2.${i + 1}`)
const RECOVERY_MS = gatewayLimits.pendingRecoveryMs.value
const BALANCE = rpc('eth_getBalance', [ADDRESS, 'pending'])
/** The time that a read takes if it waits for nothing. */
const PROMPT_MS = 20

const PENDING_READS = [
  BALANCE,
  rpc('eth_getBalance', [ADDRESS, { blockNumber: 'pending' }]),
  rpc('eth_call', [{ to: ADDRESS }, 'pending']),
  rpc('eth_estimateGas', [{ to: ADDRESS }, 'pending']),
  rpc('eth_getBlockByNumber', ['pending', false]),
  rpc('eth_getBlockTransactionCountByNumber', ['pending']),
  rpc('eth_getLogs', [{ fromBlock: 'pending', toBlock: 'pending' }]),
  rpc('txpool_status'),
  rpc('base_transactionStatus', [HASH]),
]

/** Starts a gateway with two nodes. Each responds with its own index, and has the served head unless that is changed. */
async function rig({ preconfirmations = true } = {}) {
  const stage = await openHarness({
    replicas: [{ respond: () => undefined }],
    masters: [() => undefined, () => undefined],
    preconfirmations,
  })
  const nodes = stage.masters.map((master, index) => {
    const node = {
      delayMs: 0,
      /** If set, its master defers the calls that ask for its head, as when that moves during a call. */
      isImporting: false,
      /** The methods to which it has responded. */
      served: [] as string[],
      set(status: Partial<ClientStatus>): void {
        master.client = { ...master.client, ...status }
        master.changed()
      },
    }
    master.forward = async (body) => {
      const { method, reportHeadFrom } = JSON.parse(fromUtf8(body))
      if (node.delayMs > 0) await stage.clock.sleep(node.delayMs)
      if (node.isImporting && reportHeadFrom !== undefined)
        return { batch: false, items: [{ kind: 'retry', cause: 'deferred', json: '' }] }
      node.served.push(method)

      const result = method === 'eth_getTransactionReceipt' ? { blockNumber: '0xffff', index } : `0x${index}`
      const json = writeMasterResponse({ kind: 'result', json: JSON.stringify(result) })
      const hasHead = reportHeadFrom !== undefined || method === CLIENT_HEAD
      const head = hasHead && { block: block(master.client.number) }
      return { batch: false, items: [{ kind: 'responded', json }], ...head }
    }
    node.set({ number: SERVED })
    return node
  })
  await stage.clock.advance(50)

  const [first = assert.fail(), second = assert.fail()] = nodes
  /** Returns the index of the node that serves each caller. */
  const nodesOfCallers = async (post = stage.post): Promise<number[]> => {
    const found = []
    for (const remote of CALLERS) found.push(Number((await post(BALANCE, { remote })).json.result))
    return found
  }
  const usual = await nodesOfCallers()
  /** A caller of the first node. */
  const caller = { remote: CALLERS[usual.indexOf(0)] ?? assert.fail() }
  return { ...stage, nodes, first, second, nodesOfCallers, usual, caller }
}

for (const preconfirmations of [true, false])
  test(`reads of pending ${preconfirmations ? 'do not wait with' : 'wait for a slow proof without'} preconfirmations`, async () => {
    await using stage = await rig({ preconfirmations })
    for (const node of stage.nodes) node.set({ number: SERVED + 1 })

    const responses = [...PENDING_READS, PENDING_READS].map((body) => stage.begin(body))
    await stage.grow(1_000)
    for (const { json, ms } of await Promise.all(responses)) {
      for (const one of [json].flat()) assert.ok('result' in one, JSON.stringify(one))
      assert.ok(preconfirmations ? ms <= PROMPT_MS : ms >= 1_000, `${ms} ms`)
    }
  })

test('with preconfirmations, the pending nonce is still the highest of all nodes, and waits for its block', async () => {
  await using stage = await rig()
  for (const node of stage.nodes) node.set({ number: SERVED + 1 })

  const response = stage.begin(rpc('eth_getTransactionCount', [ADDRESS, 'pending']), stage.caller)
  await stage.grow(1_000)
  const { json, ms } = await response
  assert.equal(json.result, '0x1')
  assert.ok(ms >= 1_000, `${ms} ms`)
})

test('with preconfirmations, a read of the head of the node still waits for that block', async () => {
  await using stage = await rig()
  for (const node of stage.nodes) node.set({ number: SERVED + 1 })

  const response = stage.begin(rpc('debug_proofsSyncStatus'))
  await stage.grow(1_000)
  assert.ok((await response).ms >= 1_000)
})

test('without preconfirmations, all callers read pending from one node', async () => {
  await using stage = await rig({ preconfirmations: false })
  assert.equal(new Set(stage.usual).size, 1)
})

test('with preconfirmations, callers are spread over the nodes, and have the same one at every gateway', async () => {
  await using stage = await rig()
  for (const index of [0, 1])
    assert.ok(stage.usual.filter((one) => one === index).length >= CALLERS.length / 4)
  assert.deepEqual(await stage.nodesOfCallers(), stage.usual)

  const other = await stage.addGateway()
  assert.deepEqual(await stage.nodesOfCallers(other.post), stage.usual)
})

test("a caller's receipts and all its reads of pending come from its own node", async () => {
  await using stage = await rig()
  for (const [i, remote] of CALLERS.entries()) {
    const { json } = await stage.post(PENDING_READS, { remote })
    assert.deepEqual(
      new Set(json.map(({ result }: { result: string }) => Number(result))),
      new Set([stage.usual[i]]),
    )

    const receipt = await stage.post(rpc('eth_getTransactionReceipt', [HASH]), { remote })
    assert.equal(receipt.json.result.index, stage.usual[i])
  }
})

test("a transaction is acknowledged only once the caller's own node has it", async () => {
  await using stage = await rig()
  for (const [i, remote] of CALLERS.entries()) {
    const own = stage.nodes[stage.usual[i] ?? 0] ?? assert.fail()
    for (const node of stage.nodes) Object.assign(node, { served: [], delayMs: node === own ? 100 : 0 })

    await stage.post(rpc('eth_sendRawTransaction', [rawTransaction(i)]), { remote })
    assert.ok(own.served.includes('eth_sendRawTransaction'), remote)
  }
})

test('a caller stays with a node that is slow to respond', async () => {
  await using stage = await rig()
  stage.first.delayMs = 2_000
  assert.equal((await stage.post(BALANCE, stage.caller)).json.result, '0x0')
})

test('a caller stays with a node that imports a block during its read', async () => {
  await using stage = await rig()
  stage.first.isImporting = true
  assert.equal((await stage.post(BALANCE, stage.caller)).json.result, '0x0')
})

test('a caller waits for a node that imports each block a little later', async () => {
  await using stage = await rig()
  for (let number = SERVED + 1; number < SERVED + 4; number++) {
    stage.second.set({ number })
    await stage.grow(1_500)
    const response = stage.begin(BALANCE, stage.caller)
    await stage.clock.advance(350)
    stage.first.set({ number })
    await stage.clock.advance(PROMPT_MS)
    assert.equal((await response).json.result, '0x0')
  }
})

const FAILURES: readonly { name: string; status: Partial<ClientStatus>; waitMs: number }[] = [
  { name: 'is down', status: { state: 'unreachable' }, waitMs: 0 },
  { name: 'is silent', status: { state: 'silent' }, waitMs: 500 },
  { name: 'lags', status: { number: SERVED - 1 }, waitMs: 500 },
]
const HEALTHY = { state: 'connected', number: SERVED } as const

for (const { name, status, waitMs } of FAILURES)
  test(`callers leave a node that ${name}, and return only once it has kept up for a while`, async () => {
    await using stage = await rig()
    const allAtSecond = CALLERS.map(() => 1)

    for (let i = 0; i < 3; i++) {
      stage.first.set(status)
      await stage.clock.advance(10)
      const { json, ms } = await stage.post(BALANCE, stage.caller)
      assert.equal(json.result, '0x1')
      // Only the first failure makes a read wait, because the caller has moved by the second.
      assert.ok(Math.abs(ms - (i === 0 ? waitMs : 0)) <= 2 * PROMPT_MS, `${ms} ms`)

      await stage.clock.advance(1_000)
      stage.first.set(HEALTHY)
      await stage.clock.advance(RECOVERY_MS - 2_000)
      assert.deepEqual(await stage.nodesOfCallers(), allAtSecond)
    }

    await stage.clock.advance(2_000)
    assert.deepEqual(await stage.nodesOfCallers(), stage.usual)
  })

test('the recovery of the second node to fail moves no caller', async () => {
  await using stage = await rig()
  for (const node of stage.nodes) {
    node.set({ state: 'unreachable' })
    await stage.clock.advance(1_000)
    node.set(HEALTHY)
    await stage.clock.advance(100)
  }
  assert.deepEqual(new Set(await stage.nodesOfCallers()), new Set([0]))
})
