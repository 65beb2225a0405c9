/** The responses of a replica's trace cache equal those of a replica without one, and it runs each block once. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { ALL_TYPES, type Call, quantity } from '#test/differential/parity/compare.ts'
import { startCluster, UNCACHED } from '#test/support/cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import { postText } from '#test/support/post-text.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { Devnet } from './devnet.ts'
import { createMixedChain } from './mixed-chain.ts'

/** The options in one row have the same output. */
const TRACERS = [
  [
    { tracer: 'callTracer' },
    { tracer: 'callTracer', tracerConfig: { onlyTopCall: false }, timeout: '1m' },
    { tracer: 'callTracer', tracerConfig: { withLog: true, WITHLOG: false } },
  ],
  [{ tracer: 'callTracer', tracerConfig: { withLog: true } }],
  [{ tracer: 'callTracer', tracerConfig: { onlyTopCall: true } }],
  [{ tracer: 'prestateTracer' }],
  [{ tracer: 'prestateTracer', tracerConfig: { diffMode: true } }],
  [{ tracer: 'flatCallTracer' }],
  [{ tracer: 'muxTracer', tracerConfig: { '4byteTracer': {}, callTracer: { withLog: true } } }],
]
const TYPES = [['trace'], ALL_TYPES]
const UNCACHEABLE = [
  {},
  { tracer: 'callTracer', timeout: 'soon' },
  { tracer: 'callTracer', tracerConfig: { withLog: 1 } },
  { tracer: 'prestateTracer', tracerConfig: { diffMode: true, includeEmpty: true } },
]

interface Block {
  readonly number: string
  readonly hash: string
  readonly transactions: readonly string[]
}

for (const format of ['geth', 'reth'])
  test(`cached traces in ${format}'s format equal replayed ones, through a reorg`, {
    ...needs('geth'),
    timeout: scaled(200_000),
  }, async () => {
    await using stack = new AsyncDisposableStack()
    const mixed = createMixedChain('test', { isYoung: true, hasBlobs: false })
    const net = await Devnet.start({ alloc: mixed.alloc })
    stack.defer(() => net.stop())
    const node = net.nodes[0] ?? assert.fail()
    const cluster = await startCluster({
      ...UNCACHED,
      client: node.webSocket,
      genesisFile: net.genesisFile,
      isFromGenesis: true,
      replicaOptions: ['--trace-format', format],
      lastReplica: ['--cache-size', '0'],
    })
    stack.defer(() => cluster.stop())
    const [cached, uncached] = cluster.replicas.map(({ url }) => url) as [string, string]
    const newest = async (): Promise<Block> => {
      const latest = () => node.rpc('eth_getBlockByNumber', 'latest', false) as Promise<Block>
      while ((await latest()).transactions.length < 4) await mixed.block(net)
      const block = await latest()
      for (const url of [cached, uncached, cluster.gateway.url])
        await waitFor('the head', 60_000, async () => {
          const served = await result(url, 'eth_getBlockByNumber', ['latest', false]).catch(() => undefined)
          return (served as Block | undefined)?.hash === block.hash || undefined
        })
      return block
    }
    const assertSame = async (url: string, body: unknown): Promise<string> => {
      const text = JSON.stringify(body)
      const [ours, theirs] = await Promise.all([postText(url, text), postText(uncached, text)])
      assert.ok(ours === theirs, `${text.slice(0, 300)}: ${ours.slice(0, 300)}`)
      return ours
    }
    for (let i = 0; i < 4; i++) await mixed.block(net)
    await untilLinked(cluster.gateway.url)

    let before: Block | undefined
    for (const order of ['blocks first', 'transactions first']) {
      const block = await newest()
      const calls = [...ofBlock(block), ...ofTransactions(block)]
      if (order === 'transactions first') calls.reverse()
      const missesBefore = await lookups(cached, 'miss')
      // The gateway sends all of these to the same replica.
      for (const call of calls)
        assert.match(await assertSame(cluster.gateway.url, requestOf(call)), /^.{0,30}"result"/)
      const outputs = TRACERS.length + 1 + TYPES.length * (format === 'reth' ? 2 : 1)
      const misses = (await lookups(cached, 'miss')) - missesBefore
      // The first three transactions may be traced alone, before their block is.
      const missesMax = order === 'blocks first' ? 2 * outputs : 4 * outputs
      assert.ok(misses >= outputs && misses <= missesMax, `${misses} replays for ${outputs} outputs`)
      await assertSame(cached, calls.map(requestOf))
      assert.equal((await lookups(cached, 'miss')) - missesBefore, misses)

      const range = { fromBlock: '0x1', toBlock: block.number, after: 2 }
      const others = UNCACHEABLE.map(
        (config): Call => ['debug_traceTransaction', block.transactions[0], config],
      )
      for (const call of [
        ...others,
        ['trace_filter', range] as const,
        ...(before ? ofBlock(before).slice(0, 3) : []),
      ])
        await Promise.all([1, 2, 3, 4].map(() => assertSame(cached, requestOf(call))))
      before = block
      await mixed.reorg(net, 1)
    }
  })

function ofBlock({ number, hash }: Block): Call[] {
  return [
    ...TRACERS.flat().flatMap((config): Call[] => [
      ['debug_traceBlockByNumber', number, config],
      ['debug_traceBlockByHash', hash, config],
      ['debug_traceBlockByNumber', 'latest', config],
    ]),
    ['trace_block', 'latest'],
    ['trace_filter', { fromBlock: number, toBlock: number, after: 1, count: 5 }],
    ...TYPES.map((types): Call => ['trace_replayBlockTransactions', number, types.toReversed()]),
  ]
}

function ofTransactions({ transactions }: Block): Call[] {
  return transactions.flatMap((hash, i): Call[] => [
    ...TRACERS.map(([config]): Call => ['debug_traceTransaction', hash, config]),
    ['trace_transaction', hash],
    ['trace_get', hash, [quantity(i % 2)]],
    ...TYPES.map((types): Call => ['trace_replayTransaction', hash, types]),
  ])
}

function requestOf([method, ...params]: Call, id = 1) {
  return { jsonrpc: '2.0', id, method, params }
}

async function lookups(url: string, outcome: string): Promise<number> {
  const metrics = await (await fetch(new URL('/metrics', url))).text()
  return Number(
    new RegExp(`trace_cache_lookups_total\\{outcome="${outcome}"\\} (\\d+)`).exec(metrics)?.[1] ?? 0,
  )
}
