/** Serves the blocks of real nodes as blocks without rules, and compares a replica's responses with theirs. */
import assert from 'node:assert/strict'
import test from 'node:test'
import type { JsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { Devnet } from '#test/e2e/geth/devnet.ts'
import { WITHOUT_RULES } from '#test/e2e/geth/dishonest/world.ts'
import { createMixedChain } from '#test/e2e/geth/mixed-chain.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { startCluster } from '#test/support/cluster.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { startRpcServer } from '#test/support/rpc-server.ts'
import { FULL_SIZE_ONLY, sized } from '#test/support/size.ts'
import { KINDS, subscribe } from '#test/support/subscriber.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import {
  assertSameAnswers,
  assertServed,
  type ClientBlock,
  readClientBlock,
} from '#test/support/without-rules.ts'
import { LAST_FORK_BLOCK, OpDevnet } from './op-devnet.ts'

/** Gives Amsterdam's header fields names that no release knows, in the reverse of their order. */
function renamed<T extends JsonObject>({ blockAccessListHash, slotNumber, ...json }: T): T {
  assert.ok(blockAccessListHash !== undefined && slotNumber !== undefined)
  return { ...json, nextNumber: slotNumber, nextHash: blockAccessListHash } as JsonObject as T
}

async function assertServedFromEitherForm(client: ClientBlock): Promise<void> {
  await assertServed(client)
  await assertServed(client, { ...client, raw: undefined, rawReceipts: undefined, header: undefined })
}

test('a replica without rules responds as geth does on Amsterdam, whether or not it knows the new header fields', {
  ...needs('geth'),
  timeout: scaled(120_000),
}, async (t) => {
  Wallet.gasScale = 5n
  const chain = createMixedChain('opaque')
  const net = await Devnet.start({ alloc: chain.alloc, fork: 'amsterdam' })
  t.after(() => net.stop())
  const [node = assert.fail()] = net.nodes
  for (let number = 0; number <= sized(3, 25); number++) {
    if (number > 0) await chain.block(net)
    const client = await readClientBlock((method, ...params) => node.rpc(method, ...params), number)
    await assertServedFromEitherForm(client)
    await assertServedFromEitherForm({
      ...client,
      block: renamed(client.block),
      header: renamed(client.header ?? {}),
    })
  }
})

test('a replica without rules responds as op-geth does, from Bedrock to Jovian', {
  ...needs('op-geth'),
  ...FULL_SIZE_ONLY,
  timeout: scaled(120_000),
}, async (t) => {
  const net = await OpDevnet.start({}, 1)
  t.after(() => net.stop())
  await net.produce({})
  const [node] = net.nodes
  for (let number = 0; number <= LAST_FORK_BLOCK + 1; number++)
    await assertServedFromEitherForm(
      await readClientBlock((method, ...params) => node.rpc(method, ...params), number),
    )
})

/** Renames a header field, and adds timestamps in milliseconds to blocks, transactions and logs. */
function ofAnotherChain<T>(value: T): T {
  const json = JSON.stringify(value)
    .replaceAll('"slotNumber":', '"nextNumber":')
    .replaceAll(/"(timestamp|blockTimestamp)":"(\w+)"/g, '$&,"$1Ms":"$2000"')
  return JSON.parse(json)
}

test('responses, subscriptions and filters of a cluster without rules have the fields of its node', {
  ...needs('geth'),
  ...FULL_SIZE_ONLY,
  timeout: scaled(300_000),
}, async () => {
  await using stack = new AsyncDisposableStack()
  Wallet.gasScale = 5n
  const chain = createMixedChain('cluster', { isYoung: true })
  const net = stack.adopt(await Devnet.start({ alloc: chain.alloc, fork: 'amsterdam' }), (one) => one.stop())
  const [geth = assert.fail()] = net.nodes
  const proxy = await startRpcServer('http', async (call) => {
    const reply = await rpcCall(geth.http, call.method, call.params)
    return reply.error
      ? reply
      : { result: ofAnotherChain(JSON.parse(WITHOUT_RULES(JSON.stringify(reply.result), call))) }
  })
  stack.defer(() => proxy.stop())
  await chain.block(net)
  const cluster = await startCluster({
    client: proxy.url,
    genesisFile: net.genesisFile,
    replicas: 1,
  })
  stack.defer(cluster.stop)
  const { url } = cluster.gateway
  const addBlock = async (): Promise<void> => {
    await chain.block(net)
    const isServed = async () => Number(await result(url, 'eth_blockNumber', [])) === chain.chain.length
    await waitFor('the block', 120_000, async () => (await isServed()) || undefined)
  }
  await addBlock()
  const ours = stack.adopt(await subscribe(url), (one) => one.close())
  const theirs = stack.adopt(await subscribe(geth.webSocket), (one) => one.close())
  const filters = await Promise.all(
    [url, geth.http].map(async (at) => [at, await result(at, 'eth_newFilter', [{}])] as const),
  )
  for (let i = 0; i < 3; i++) await addBlock()

  const [changes, expected] = await Promise.all(
    filters.map(([at, id]) => result(at, 'eth_getFilterChanges', [id])),
  )
  assert.deepEqual(changes, ofAnotherChain(expected))
  const counts = { newHeads: 3, logs: (expected as unknown[]).length, transactionReceipts: 3 }
  assert.ok(counts.logs > 0)
  for (const kind of KINDS) {
    const hasAll = async () =>
      [ours, theirs].every(({ events }) => events[kind].length >= counts[kind]) || undefined
    await waitFor(kind, 60_000, hasAll)
    assert.deepEqual(ours.events[kind], ofAnotherChain(theirs.events[kind]))
  }
  const client = await readClientBlock(
    (method, ...params) => result(proxy.url, method, params),
    chain.chain.length,
  )
  // A replica cannot forward a call.
  await assertSameAnswers(
    (method, ...params) => result(cluster.replicas[0]?.url ?? '', method, params),
    client,
  )
})
