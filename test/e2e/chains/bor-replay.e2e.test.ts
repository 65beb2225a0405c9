/** Real clusters follow the chain that was recorded from bor, and must give bor's answers. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { toHex } from '#base/lib/bytes.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { framesOf } from '#test/e2e/master/feed.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import {
  type Exchange,
  readRecording,
  type RecordedBor,
  type Recording,
  startRecordedBor,
} from './recorded-bor.ts'

const WAIT_MS = 120_000
const HEAD = 61
const TAGS: readonly unknown[] = ['safe', 'finalized']
const ACCOUNT = `0x${'11'.repeat(20)}`
/** Methods that only bor can answer. */
const BOR_ONLY = /^bor_|^eth_(config|getRootHash|getBorBlockReceipt|getTransactionReceiptsByBlock)$|Witness/
/** This bor lacks `eth_config`, so it gets the calls to 0x0a, 0x100 and 0x7777 where those are no precompiles. */
const MAY_BE_PRECOMPILE = /5f61(000a|0100)61|0x0{36}7777/
/** The recorded methods that need rules. */
const NEED_RULES = [
  'debug_traceBlockByNumber',
  'eth_blobBaseFee',
  'eth_call',
  'eth_createAccessList',
  'eth_estimateGas',
  'eth_feeHistory',
  'eth_gasPrice',
  'eth_maxPriorityFeePerGas',
]

let cached: Recording | undefined
const recording = (): Recording => (cached ??= readRecording())

test(
  "with Polygon's rules, replicas copy bor's state, execute every call and give its answers",
  needs('bor-devnet'),
  async (t) => {
    const { bor, cluster, frames } = await follow(t, {
      // An older release lacks a fork and the contracts that later blocks replace. Mainnet's take up as much space.
      config: {
        dandeliBlock: null,
        blockAlloc: { 1e9: { [ACCOUNT]: { code: `0x${'5b'.repeat(200_000)}` } } },
      },
      afterCopy: (node) => node.upgrade({}),
    })
    assert.deepEqual(
      frames.filter(({ withoutRules }) => withoutRules),
      [],
    )
    assert.ok(bor.calls.filter(({ method }) => method === 'admin_nodeInfo').length < 20)
    // From Dandeli on, the rule set does not predict the next base fee.
    assert.deepEqual(await compareAnswers(bor, cluster), ['eth_feeHistory'])
    // Later releases of bor decode `extraData` on request.
    await result(cluster.gateway.url, 'eth_getBlockByNumber', ['0x4', false, true])
    assert.ok(bor.calls.some(({ method, params }) => method === 'eth_getBlockByNumber' && params[2] === true))
  },
)

test(
  'past an unknown fork that execution gets wrong, the walk yields the same deltas and answers',
  needs('bor-devnet'),
  async (t) => {
    const { bor, cluster, frames } = await follow(t, {
      config: { unknownBlock: 2, burntContract: { 0: ACCOUNT } },
    })
    // Blocks without fees still match under the nearest rules.
    const paying = frames.filter(({ block }) => block.header.gasUsed > 0n)
    assert.deepEqual(new Set(paying.map(({ source }) => source)), new Set(['walk']))
    assert.ok(frames.slice(1).every(({ withoutRules }) => withoutRules))
    assert.deepEqual(await compareAnswers(bor, cluster), NEED_RULES)
  },
)

test(
  'without a rule set or a P2P port, hints yield the same deltas and answers',
  needs('bor-devnet'),
  async (t) => {
    const { bor, cluster, frames } = await follow(t, {
      config: { sprint: 'unreadable' },
      afterCopy: (node) => void (node.servesSnap = false),
    })
    assert.deepEqual(new Set(frames.slice(1).map(({ source }) => source)), new Set(['hints']))
    assert.ok(frames.every(({ withoutRules }) => withoutRules))
    assert.deepEqual(await compareAnswers(bor, cluster), NEED_RULES)
  },
)

/**
 * Starts a cluster at block 1, waits until its replica has copied the state, and then lets it follow the whole chain.
 * Every frame must have the delta that execution yields.
 */
async function follow(
  t: TestContext,
  { config, afterCopy }: { readonly config?: object; readonly afterCopy?: (bor: RecordedBor) => void },
) {
  const { genesisText, blocks } = recording()
  const bor = await startRecordedBor(recording(), config)
  const dir = mkdtempSync(join(tmpdir(), 'drover-bor-'))
  t.after(bor.stop)
  t.after(() => rmSync(dir, { recursive: true }))
  const genesisFile = join(dir, 'genesis.json')
  writeFileSync(genesisFile, genesisText)
  const cluster = await startCluster({
    client: bor.url,
    genesisFile,
    replicas: 1,
    replicaOptions: [
      '--verify',
      'strict',
      '--block-history',
      'all',
      '--state=sync',
      '--trie',
      '--rpc-threads',
      '1',
    ],
    // A generous timeout, for a busy machine.
    gatewayOptions: [
      '--request-timeout',
      '2m',
      '--forward-methods',
      'bor_*,eth_getRootHash,debug_executionWitness',
    ],
  })
  t.after(cluster.stop)
  const replica = cluster.replicas[0] ?? assert.fail()
  const until = (what: string, isDone: () => Promise<boolean> | boolean) =>
    waitFor(
      what,
      WAIT_MS,
      async () => (await isDone()) || assert.fail(cluster.master.log + replica.process.log),
    )
  const serves = (tag: string, number: number) =>
    until(`${tag} block ${number}`, async () => {
      const response = await rpcCall(cluster.gateway.url, 'eth_getBlockByNumber', [tag, false])
      return Number((response.result as { number?: string } | undefined)?.number) === number
    })
  await until('the copy of the state', () => /state trie complete/.test(replica.process.log))
  await until(
    'the backfill',
    async () => (await result(replica.url, 'eth_getBlockReceipts', ['0x0']).catch(() => null)) !== null,
  )
  afterCopy?.(bor)
  // Single blocks first, as at the head of a live chain, and then many at once, as after an outage.
  for (const number of [...Array.from({ length: 11 }, (_, i) => i + 2), HEAD]) {
    bor.moveHead(number)
    await serves('latest', number)
  }
  await serves('finalized', HEAD - 2)
  const log = await cluster.openFeed()
  const frames = await framesOf(log, createZstd())
  await log.close()
  assert.deepEqual(
    frames.map(({ deltaHash }) => toHex(deltaHash)),
    blocks.slice(1).map(({ executed }) => executed?.deltaHash),
  )
  return { bor, cluster, frames }
}

/**
 * Compares the gateway's answers with all recorded ones.
 *
 * @returns the methods that were forwarded to bor, except for its own
 */
async function compareAnswers(bor: RecordedBor, { gateway }: Cluster): Promise<string[]> {
  const ofBlocks = recording().blocks.flatMap(({ number, block, receipts, raw, rawReceipts }): Exchange[] => [
    { method: 'eth_getBlockByHash', params: [block.hash, true], result: block },
    { method: 'eth_getBlockReceipts', params: [quantityText(number)], result: receipts },
    { method: 'debug_getRawBlock', params: [quantityText(number)], result: raw },
    { method: 'debug_getRawReceipts', params: [quantityText(number)], result: rawReceipts },
  ])
  const forwarded = new Set<string>()
  for (const { method, params, result: expected, error } of [...recording().answers, ...ofBlocks]) {
    const before = bor.calls.length
    const got = await rpcCall(gateway.url, method, params)
    // The master makes calls of its own: it polls the tags, and tests for CLZ.
    const isAsked = (call: Exchange) =>
      call.method === method && isDeepStrictEqual(call.params[0], params[0]) && !TAGS.includes(params[0])
    const isForwarded = bor.calls.slice(before).some(isAsked)
    const isExpected = BOR_ONLY.test(method) || MAY_BE_PRECOMPILE.test(JSON.stringify(params))
    if (isForwarded && !isExpected) forwarded.add(method)
    const theirs = isForwarded ? (error ?? expected) : asOnReplica(error ?? expected)
    const call = `${method} ${JSON.stringify(params)}`
    assert.deepEqual({ call, answer: got.error ?? withoutNewerFields(got.result) }, { call, answer: theirs })
  }
  return [...forwarded].sort()
}

/** Removes what geth added after this version of bor: a transaction's `blockTimestamp`, and the `index` of a traced log. */
function withoutNewerFields(json: unknown): unknown {
  return JSON.parse(JSON.stringify(json), function (this: object, key, value) {
    return (key === 'blockTimestamp' && 'input' in this) || (key === 'index' && 'position' in this)
      ? undefined
      : value
  })
}

/** Replaces the two errors that replicas do not give: this bor has no name for CLZ, and limits the results of calls. */
function asOnReplica(answer: unknown): unknown {
  const { message = '' } = Object(answer) as { message?: string }
  if (message === 'invalid opcode: opcode 0x1e not defined')
    return { code: -32_000, message: 'invalid opcode: CLZ' }
  const length = /^call returned result of length (\d+) exceeding limit/.exec(message)?.[1]
  return length === undefined ? answer : `0x${'00'.repeat(Number(length))}`
}
