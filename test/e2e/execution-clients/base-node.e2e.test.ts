/**
 * `drover doctor`, `drover dev` and `drover compare` beside a real Base node, all on default settings. With UPDATE=1
 * the recordings of that node in test/conformance/testdata are made again.
 */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import test from 'node:test'
import { pad } from 'viem'
import { isComplete } from '#cluster/status/gateway-report.ts'
import type { Finding } from '#master/profile/findings.ts'
import { fetchStatus } from '#service/dashboard/gateway-status.ts'
import { type Alloc, toHex } from '#test/e2e/geth/devnet.ts'
import type { Json } from '#test/e2e/geth/node.ts'
import { type AttachedCluster, startAttached } from '#test/support/attached-cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { startBase } from './base-devnet.ts'
import { BaseRecorder, compress } from './base-recorder.ts'
import { MISSED_BLOCKS, RECORDED_DATABASE, RECORDED_EXCHANGES } from './base-replay.ts'
import { BLOCKS_BEFORE_EVEREST, playTraffic, TRAFFIC_ALLOC } from './base-traffic.ts'
import { runDoctor } from './refusal.ts'
import type { RollupDevnet } from './rollup-devnet.ts'

const WAIT_MS = 60_000
/** The node writes its database once it has more than so many blocks in memory. */
const PERSISTENCE_BLOCKS = 70
/** The cluster attaches at the first of these blocks, and the traffic follows the second. */
const ATTACH_BLOCK = PERSISTENCE_BLOCKS + 7
const TRAFFIC_BLOCK = ATTACH_BLOCK + 3
/** More than a recorded database uses of its file, which is gigabytes long. */
const DATABASE_BYTES_MAX = 2 ** 24
const PAGE_BYTES = 4_096
/** The calls of the sources that follow `notification`. `keys` is tried only after them. */
const FALLBACKS = ['eth_getBlockAccessList', 'reth_getBlockExecutionOutcome']

test("a cluster on default settings follows Base's node", {
  ...needs('base-binary'),
  timeout: scaled(600_000),
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const net = await startBase(stack, allocWith(2_000), TRAFFIC_BLOCK + BLOCKS_BEFORE_EVEREST + 1)
  net.finalityDepth = 10
  const client = `ipc:${net.node.ipc}`
  t.diagnostic(String(await net.node.rpc('web3_clientVersion')))
  while (net.head.number < ATTACH_BLOCK) await net.produce()

  await t.test('doctor finds the notifications and the database', async () => {
    const { code, output } = await runDoctor(client)
    const { findings }: { findings: Finding[] } = JSON.parse(output)
    const findingOn = (topic: string) => JSON.stringify(findings.find((one) => one.topic === topic))
    assert.equal(code, 0, output)
    assert.match(findingOn('state changes'), /"ok".*by chain notifications/)
    assert.match(findingOn('state sync'), /"ok".*from reth's database/)
  })

  const cluster = await attach(stack, net, { client, more: ['--log-level', 'info'] })
  const step = async (): Promise<void> => {
    await net.produce()
    await untilServed(cluster, net)
  }
  while (net.head.number < TRAFFIC_BLOCK) await step()

  // The master executes a block under the nearest rules while those reproduce it. The metric calls every
  // list of changes from reth an outcome, so only the node's count of calls shows that it was a notification.
  const assertNotified = async (part: test.TestContext, run: () => Promise<number>): Promise<void> => {
    const fallbacks = () => Promise.all(FALLBACKS.map((method) => net.callsOf(method)))
    const before = { proven: await provenBySource(cluster), fallbacks: await fallbacks() }
    const blocks = await run()

    const proven = await provenBySource(cluster)
    const added = (source: string): number => (proven[source] ?? 0) - (before.proven[source] ?? 0)
    const executed = added('witness') + added('execute')
    part.diagnostic(`${added('outcome')} blocks from their notification, and ${executed} executed`)
    assert.ok(added('outcome') > 0 && added('outcome') + executed >= blocks, JSON.stringify([before, proven]))
    assert.ok((await net.callsOf('eth_getBlockReceipts')) > 0, "the master's calls are counted")
    assert.deepEqual(await fallbacks(), before.fallbacks)
    assert.doesNotMatch(cluster.process.log, /cannot decode a chain notification/)
  }

  await t.test(
    'every block that is not executed is proven from its notification, also across a reorg',
    (part) =>
      assertNotified(part, async () => {
        let blocks = 0
        for await (const _ of playTraffic(net)) {
          await untilServed(cluster, net)
          blocks++
        }
        return blocks
      }),
  )

  await t.test('transactions of type 0x79, their nonces and their estimates are as at the node', async () => {
    const assertSame = async (method: string, ...params: unknown[]): Promise<unknown> => {
      const expected = await net.node.rpc(method, ...params)
      assert.deepEqual(await result(cluster.url, method, params), expected, method)
      return expected
    }

    const number = toHex(TRAFFIC_BLOCK + BLOCKS_BEFORE_EVEREST + 2)
    const block = (await assertSame('eth_getBlockByNumber', number, true)) as { transactions: Json[] }
    const ofType = block.transactions.filter(({ type }) => type === '0x79')
    assert.equal(ofType.length, 3)
    for (const method of [
      'eth_getTransactionByHash',
      'eth_getRawTransactionByHash',
      'eth_getTransactionReceipt',
    ])
      for (const { hash } of ofType) await assertSame(method, hash)
    await assertSame('eth_getLogs', { fromBlock: number, toBlock: number })

    const from = ofType[0]?.['from']
    for (const tag of ['latest', 'pending'])
      assert.equal(await assertSame('eth_getTransactionCount', from, tag, '0x5'), '0x1')
    const call = { from, to: pad('0x0dd0', { size: 20 }) }
    assert.notEqual(
      await assertSame('eth_estimateGas', { ...call, type: '0x79' }, 'latest'),
      await assertSame('eth_estimateGas', call, 'latest'),
    )
  })

  const compare = async (part: test.TestContext): Promise<void> => {
    const args = ['--client', client, '--gateway', cluster.url, '--requests', '600']
    const { code, output } = await DroverProcess.run('compare', ...args)
    part.diagnostic(output)
    assert.equal(code, 0, output)
  }
  await t.test('compare finds no difference in those blocks', compare)

  await t.test('a block that shares its notification with another is proven from it', async (part) => {
    const ancestor = net.head
    await step()
    const unseen = await net.build([], net.head)
    await net.produce([], ancestor)
    await untilServed(cluster, net)

    await assertNotified(part, async () => {
      await net.setHead(unseen)
      await untilServed(cluster, net)
      return 1
    })
  })

  await t.test("the replicas get the full state from the node's database", async () => {
    // Go on building, because the database may have to reach the block at which the cluster started.
    const hasFullState = async () => (await fetchStatus(cluster.url)).replicas.every(isComplete) || undefined
    while (net.head.number < ATTACH_BLOCK + PERSISTENCE_BLOCKS && !(await hasFullState())) await step()

    await waitFor('the full state', WAIT_MS, hasFullState)
    assert.match(cluster.process.log, /state sync complete.*reth's database/)
  })
  await t.test('compare finds no difference with the full state', compare)
})

test("records Base's node", {
  ...(process.env['UPDATE'] ? needs('base-binary') : { skip: 'only with UPDATE=1' }),
  timeout: scaled(300_000),
}, async () => {
  await using stack = new AsyncDisposableStack()
  const net = await startBase(stack, allocWith(20), BLOCKS_BEFORE_EVEREST + 1)
  const recorder = await BaseRecorder.start(stack, net)
  const proxy = stack.adopt(await recorder.listen(), (one) => one.stop())

  let cluster: AttachedCluster | undefined
  for await (const { number } of playTraffic(net)) {
    await recorder.advance()
    if (cluster !== undefined) await untilServed(cluster, net)
    if (number !== MISSED_BLOCKS) continue

    await runDoctor(proxy.url)
    const more = ['--replicas', '1', '--state', 'on-demand']
    cluster = await attach(stack, net, { client: proxy.url, more })
  }
  await cluster?.stop()
  recorder.save(RECORDED_EXCHANGES)

  // The node writes all its blocks when it stops.
  await net.node.stop()
  await using file = await open(join(net.node.settings.dir, 'db', 'mdbx.dat'))
  const { buffer } = await file.read(new Uint8Array(DATABASE_BYTES_MAX))
  const pages = Math.ceil((buffer.findLastIndex((byte) => byte !== 0) + 1) / PAGE_BYTES)
  writeFileSync(RECORDED_DATABASE, compress(buffer.subarray(0, pages * PAGE_BYTES)))
})

/** Returns the accounts of the traffic, and so many other accounts and slots. */
function allocWith(count: number): Alloc {
  const numbers = Array.from({ length: count }, (_, i) => toHex(0x10_000 + i))
  const storage = Object.fromEntries(numbers.map((number) => [pad(number), pad(number)]))
  return {
    ...TRAFFIC_ALLOC,
    ...Object.fromEntries(numbers.map((number) => [pad(number, { size: 20 }), { balance: number }])),
    [`0x${'5a'.repeat(20)}`]: { balance: '0x0', code: '0x00', storage },
  }
}

async function attach(
  stack: AsyncDisposableStack,
  net: RollupDevnet,
  options: { readonly client: string; readonly more?: readonly string[] },
): Promise<AttachedCluster> {
  const isRight = (url: string) => isAtHead(url, net)
  const cluster = await startAttached({ ...options, isRight, firstResponseMsMax: WAIT_MS })
  stack.defer(cluster.stop)
  return cluster
}

async function untilServed({ url, process }: AttachedCluster, net: RollupDevnet): Promise<void> {
  const probe = async () => (await isAtHead(url, net)) || undefined
  await waitFor(`block ${net.head.number}`, WAIT_MS, probe).catch((cause: unknown) => {
    throw new Error(process.log.slice(-4_000), { cause })
  })
}

/** Returns whether the gateway serves the node's head, and every replica has it. */
async function isAtHead(url: string, { head }: RollupDevnet): Promise<boolean> {
  const latest = (await result(url, 'eth_getBlockByNumber', ['latest', false])) as { hash: string }
  const { replicas } = await fetchStatus(url)
  return latest.hash === head.hash && replicas.length > 0 && replicas.every((one) => one.head === head.number)
}

async function provenBySource(cluster: AttachedCluster): Promise<Record<string, number>> {
  const text = await (await fetch(`http://127.0.0.1:${cluster.masterPort()}/metrics`)).text()
  const series = text.matchAll(/^drover_master_blocks_proven_total\{.*source="(\w+)".*\} (\d+)$/gm)
  return Object.fromEntries(series.map(([, source, count]) => [source, Number(count)]))
}
