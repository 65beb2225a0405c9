/** Counts what a heavy block costs the thread that sends heartbeats, with a real socket and real threads. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempDisposableSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { test } from 'node:test'
import { flattenBlock } from '#ethereum/chain/block/flat-block.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import {
  receiptsRootAndBloom,
  transactionsRoot,
  ommersHash,
  withdrawalsRoot,
} from '#ethereum/chain/block/roots.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import { recoverSender } from '#ethereum/chain/transaction/sender.ts'
import { installNativeCode, nativeCode } from '#ethereum/revm/module.ts'
import { silent } from '#base/io/logger.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createHttpClient } from '#base/io/node/http/client.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { openScope } from '#base/lib/scope.ts'
import { createProcessMeter } from '#base/telemetry/node/process-meter.ts'
import { createExecutionClient } from '#master/client/client.ts'
import { fetchBlockWithoutRules } from '#master/client/fetch-without-rules.ts'
import { createSocketClient } from '#service/runtime/client-address.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { readClientBlock, replicaOn, storeWith } from '#test/support/without-rules.ts'
import { createBlockThreads } from './block-threads.ts'

/** Builds a block of 300 transactions and 3,000 logs, whose header has the right roots. */
function heavyBlock(): Frame {
  const logOf = (i: number) => ({
    address: new Uint8Array(20),
    topics: [new Uint8Array(32).fill(i)],
    data: new Uint8Array(32),
  })
  const logs = Array.from({ length: 300 }, (_, i) => Array.from({ length: i % 21 }, (_log, k) => logOf(k)))
  const frame = createChainBuilder().next({ logs })

  const { transactions } = frame.block
  const header = headerFromFields({
    ...frame.block.header,
    transactionsRoot: transactionsRoot(transactions),
    receiptsRoot: receiptsRootAndBloom(frame.receipts).root,
    ommersHash: ommersHash([]),
    withdrawalsRoot: withdrawalsRoot([]),
  })
  const senders = transactions.map(
    (one, i) => recoverSender(one, 'frontier') ?? (frame.block.senders[i] as Uint8Array),
  )
  return { ...frame, block: { ...frame.block, header, senders } }
}

/** Returns the node's results as JSON text. It adds a fee to each receipt, and a field to the very last log. */
async function resultsOf(frame: Frame): Promise<Record<string, string>> {
  const { block, receipts, header, raw, rawReceipts } = await readClientBlock(
    replicaOn(storeWith(frame), createChainBuilder().genesis.config),
    1,
  )
  const withFees = JSON.stringify(receipts.map((receipt, l1Fee) => ({ ...receipt, l1Fee })))
  return {
    eth_getBlockByHash: JSON.stringify(block),
    eth_getBlockReceipts: withFees.replace(/(.*)"removed"/, '$1"isLast":true,"removed"'),
    eth_getHeaderByHash: JSON.stringify(header),
    debug_getRawBlock: JSON.stringify(raw),
    debug_getRawReceipts: JSON.stringify(rawReceipts),
  }
}

test('the main thread neither parses, hashes nor recovers the contents of a heavy block', async (t) => {
  const frame = heavyBlock()
  const results = await resultsOf(frame)
  await using scope = openScope('test')

  // Serve the results, with the ID first as geth does, or last as Nethermind does.
  using folder = mkdtempDisposableSync(join(tmpdir(), 'drover-'))
  const path = join(folder.path, 'node.ipc')
  const server = createServer((socket) =>
    createInterface(socket)
      .on('error', () => {})
      .on('line', (line) => {
        const { id, method } = JSON.parse(line)
        const members = [`"id":${id}`, `"result":${results[method] ?? '"0x1"'}`]
        socket.write(`{"jsonrpc":"2.0",${(id % 2 === 0 ? members : members.toReversed()).join()}}\n`)
      }),
  )
  await once(server.listen(path), 'listening')
  scope.defer(() => void server.close())

  const clock = createClock()
  const client = createExecutionClient(
    { url: `ipc:${path}`, timeoutMs: 60_000, sizeLimits: { responseBytesMax: 2 ** 30 } },
    { clock, random: createRandom(), http: createHttpClient(), webSocket: createSocketClient(), log: silent },
  )
  await new Promise((connected) => scope.spawn('connect', (signal) => client.run(connected, signal)))

  // Count the characters that this thread parses, and its calls of native hashing and signature recovery.
  const native = nativeCode() ?? assert.fail('no native code')
  const counted = {
    ...native,
    keccak: native.keccak && t.mock.fn(native.keccak),
    precompile: t.mock.fn(native.precompile),
  }
  installNativeCode(counted as typeof native)
  const parse = t.mock.method(JSON, 'parse')

  const profile = { rawBlocks: 'hash', rawReceipts: 'hash' } as const
  const fetchWith = async (workers?: ReturnType<typeof createBlockThreads>) => {
    for (const spy of [parse, counted.keccak, counted.precompile]) spy?.mock.resetCalls()
    const found = await fetchBlockWithoutRules(client, frame.block.header.hash, { profile, clock, workers })
    const parsed = parse.mock.calls.reduce((sum, call) => sum + call.arguments[0].length, 0)
    return {
      found,
      parsed,
      nativeCalls: counted.precompile.mock.callCount() + (counted.keccak?.mock.callCount() ?? 0),
    }
  }

  const meter = createProcessMeter({ clock, log: silent, scope })
  const onThreads = await fetchWith(createBlockThreads({ clock, log: silent, meter, scope }))
  assert.equal(onThreads.nativeCalls, 0)
  assert.ok(onThreads.parsed < 100_000, `${onThreads.parsed} characters`)

  // Without threads, the result is the same, and the counters see the work.
  const inline = await fetchWith()
  assert.ok(inline.parsed > 2_000_000 && inline.nativeCalls >= 300)
  assert.deepEqual(onThreads.found, inline.found)

  const { block, ignored } = onThreads.found ?? assert.fail('no block')
  const { clientJson, ...proven } = block
  assert.deepEqual(ignored, [])
  assert.deepEqual(proven, {
    ...flattenBlock(frame),
    areSendersClaimed: block.areSendersClaimed,
    withoutRules: true,
  })

  const { receipts, eachLog } = JSON.parse(fromUtf8(clientJson as Uint8Array))
  assert.deepEqual(
    receipts,
    frame.receipts.map((_, l1Fee) => ({ set: { l1Fee } })),
  )
  assert.deepEqual(eachLog, [...Array(block.logCount - 1).fill({}), { set: { isLast: true } }])
})
