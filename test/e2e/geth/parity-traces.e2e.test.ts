/**
 * reth's format of `trace_*`, against anvil and reth, and beside geth, which has another. Wherever a cluster lacks the
 * state, its responses must equal those of a replica that has executed the whole chain.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import test from 'node:test'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { GETH_DIALECT, inDialect } from '#ethereum/chain/dialect.ts'
import { fromHex } from '#base/lib/bytes.ts'
import { createExecutedChain, senderTo } from '#test/conformance/executed-chain.ts'
import { compareWithAnvil } from '#test/differential/parity/anvil.ts'
import { compareWithCallTracer } from '#test/differential/parity/call-tracer.ts'
import {
  ALL_TYPES,
  type Call,
  callsOfBlock,
  compareCalls,
  overHttp,
  quantity,
} from '#test/differential/parity/compare.ts'
import { parityDialectOf } from '#test/differential/parity/dialect.ts'
import { createPrograms, type Programs } from '#test/differential/parity/programs.ts'
import { singleInstructions } from '#test/differential/parity/single-instructions.ts'
import { withMovedSubtraces } from '#test/differential/parity/subtraces.ts'
import { startCluster } from '#test/support/cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY, sized } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { Devnet, type Hex } from './devnet.ts'
import { createMixedChain } from './mixed-chain.ts'
import { Wallet } from './wallet.ts'

const TIMEOUT = { timeout: scaled(400_000) }
const HEAD_WAIT_MS = 120_000
/** The chain generator finalizes the block that is 9 below the head, and an attached cluster starts there. */
const BLOCKS = sized(13, 40)
const UNKNOWN = `0x${'ee'.repeat(32)}`

test('traces of random transactions equal those of anvil', { ...needs('anvil'), ...TIMEOUT }, async () => {
  const { differences, errors } = await compareWithAnvil('test', sized(10, 60))
  assert.deepEqual(differences, [])
  assert.ok(errors.size >= 12, `only these errors occurred: ${[...errors].join(', ')}`)
})

test(
  'an attached cluster traces blocks and calls before and after the start of its feed',
  { ...needs('geth'), ...TIMEOUT },
  () => assertEqualsFullReplica({}),
)

test(
  'a cluster traces blocks and calls beyond its state history',
  { ...needs('geth'), ...FULL_SIZE_ONLY, ...TIMEOUT },
  () => assertEqualsFullReplica({ isFromGenesis: true, linksReplicas: true }, { emptyBlocks: 200 }),
)

test("traces on Amsterdam agree with geth's receipts and callTracer", {
  ...needs('geth'),
  ...TIMEOUT,
}, async () => {
  await using stack = new AsyncDisposableStack()
  const { net, full } = await buildChain(stack, { fork: 'amsterdam' })
  const sides = { geth: overHttp(net.nodes[0]?.http ?? assert.fail()), ours: full }
  const blocks = await Promise.all(
    Array.from({ length: BLOCKS }, (_, i) => compareWithCallTracer(i + 1, sides)),
  )
  assert.deepEqual(
    blocks.flatMap(({ differences }) => differences),
    [],
  )
  const frames = blocks.reduce((sum, block) => sum + block.frames, 0)
  assert.ok(frames > 20 * BLOCKS, `only ${frames} frames were compared`)
})

test(
  'an attached cluster traces Amsterdam blocks and calls before and after the start of its feed',
  { ...needs('geth'), ...FULL_SIZE_ONLY, ...TIMEOUT },
  () => assertEqualsFullReplica({}, { fork: 'amsterdam' }),
)

test('traces of adversarial blocks and calls equal those of reth', {
  ...needs('geth', 'reth-binary'),
  ...TIMEOUT,
}, async () => {
  await using stack = new AsyncDisposableStack()
  const { net, programs, full, dialect } = await buildChain(stack, { hasReth: true })
  const calls = callsAt(programs, [quantity(2), 'latest'])
  for (let number = 0; number <= BLOCKS; number++) calls.push(...(await callsOfBlock(full, number)))
  for (let i = 0; i < 10 * BLOCKS; i++) calls.push(['trace_call', programs.call(), ALL_TYPES, 'latest'])
  calls.push(...singleInstructions())
  const theirs = overHttp(net.nodes[1]?.http ?? assert.fail())
  const adjust = inDialect(dialect, 'vmTraceEffects') ? undefined : withMovedSubtraces
  assert.deepEqual((await compareCalls(calls, { theirs, ours: full }, adjust)).differences, [])
})

test(
  'a cluster attached to reth traces as a replica with the whole chain does',
  { ...needs('geth', 'reth-binary'), ...TIMEOUT },
  () => assertEqualsFullReplica({}, { hasReth: true }),
)

interface ChainOptions {
  readonly fork?: 'osaka' | 'amsterdam'
  /** Adds reth as the last node. */
  readonly hasReth?: boolean
  /** Finalized blocks at the end, which push the others out of the state history. */
  readonly emptyBlocks?: number
}

async function assertEqualsFullReplica(
  options: Partial<Parameters<typeof startCluster>[0]>,
  chain: ChainOptions = {},
): Promise<void> {
  await using stack = new AsyncDisposableStack()
  const { net, programs, full } = await buildChain(stack, chain)
  const node = net.nodes.at(-1) ?? assert.fail()
  const client = chain.hasReth ? `ipc:${node.ipc}` : node.webSocket
  const replicaOptions = ['--trace-format', 'reth', '--rpc-gas-cap', '50000000']
  const cluster = await startCluster({
    client,
    replicaOptions,
    genesisFile: net.genesisFile,
    replicas: 1,
    ...options,
  })
  stack.defer(() => cluster.stop())
  const { url } = cluster.gateway
  await waitFor(
    'the head',
    HEAD_WAIT_MS,
    async () =>
      Number(await result(url, 'eth_blockNumber')) === BLOCKS + (chain.emptyBlocks ?? 0) || undefined,
  )
  await untilLinked(url)
  const replica = overHttp(cluster.replicas[0]?.url ?? assert.fail())
  if (chain.emptyBlocks !== undefined)
    await waitFor(
      'the state to be pruned',
      HEAD_WAIT_MS,
      async () => (await replica('eth_call', [{}, '0x2'])).error,
    )

  const calls = callsAt(programs, [quantity(2), 'latest'])
  for (let number = 0; number <= BLOCKS; number++)
    if (number <= sized(5, BLOCKS) || number === BLOCKS) calls.push(...(await callsOfBlock(full, number)))
  const ours = overHttp(url)
  assert.deepEqual((await compareCalls(calls, { theirs: full, ours })).differences, [])
  for (const [method, ...params] of [
    ['trace_block', UNKNOWN],
    ['trace_replayTransaction', UNKNOWN, []],
    ['trace_replayBlockTransactions', UNKNOWN, ALL_TYPES],
  ] as const)
    assert.deepEqual(await ours(method, params), await full(method, params))
}

/** Builds a chain of adversarial vectors and random programs on geth. `full` is a replica that has executed it, in reth's dialect. */
async function buildChain(
  stack: AsyncDisposableStack,
  { fork = 'osaka', hasReth, emptyBlocks = 0 }: ChainOptions,
) {
  Wallet.gasScale = fork === 'amsterdam' ? 5n : 1n
  stack.defer(() => void (Wallet.gasScale = 1n))
  const programs = createPrograms('test', sized(8, 16))
  const mixed = createMixedChain('test')
  const net = await Devnet.start({ alloc: { ...mixed.alloc, ...programs.alloc }, fork })
  stack.defer(() => net.stop())
  const reth = hasReth ? await net.addNode({ kind: 'reth', args: ['--http.api', 'eth,trace'] }) : undefined
  const chain = createExecutedChain(readFileSync(net.genesisFile, 'utf8'))
  for (let number = 1; number <= BLOCKS; number++) {
    const more = await programs.transactions()
    await mixed.block({
      nodes: net.nodes,
      produce: (block) => net.produce({ ...block, txs: [...((block.txs ?? []) as Hex[]), ...more] }),
    })
  }
  let parent = mixed.chain.at(-1)?.hash
  for (let i = 0; i < emptyBlocks; i++) parent = (await net.produce({ safe: parent, finalized: parent })).hash
  for (let number = 1; number <= BLOCKS + emptyBlocks; number++) {
    const raw = await net.nodes[0]?.rpc('debug_getRawBlock', quantity(number))
    chain.add(decodeRlp(fromHex(raw as Hex)), false)
  }
  const dialect = reth ? await parityDialectOf(overHttp(reth.http)) : GETH_DIALECT
  return { net, programs, dialect, full: senderTo(chain.rpcHandler(undefined, dialect)) }
}

/** Lists traces of calls at these blocks, a filter that spans the start of the feed, and traces of nothing. */
function callsAt(programs: Programs, blocks: readonly string[]): Call[] {
  const addresses = Object.keys(programs.alloc)
  const from = addresses[0]
  const to = addresses[3] as string
  // PUSH20, BALANCE: more accounts than a trace may fetch one by one.
  const input = `0x${addresses.map((address) => `73${address.slice(2)}31`).join('')}`
  return [
    ...blocks.flatMap((at): Call[] => [
      ['trace_call', { input }, ALL_TYPES, at],
      ['trace_call', { from, to, gasPrice: '0x2540be400' }, ALL_TYPES, at, {}, { gasLimit: '0x100000' }],
      ['trace_call', { to, gas: '0x10000', gasPrice: '0x1', value: '0x1' }, ALL_TYPES, at],
      ['trace_call', { to }, ALL_TYPES, at, { [to]: { code: '0x435f55' } }, { number: '0x999' }],
      ['trace_callMany', Array.from({ length: 6 }, () => [programs.call(), ALL_TYPES]), at],
    ]),
    ['trace_filter', { fromBlock: '0x2', toBlock: '0x7', fromAddress: addresses.slice(1, 30), after: 3 }],
    [
      'trace_filter',
      { fromBlock: '0x0', toBlock: '0x6', fromAddress: [from], toAddress: addresses, mode: 'intersection' },
    ],
    ['trace_filter', { fromAddress: [from], count: 3 }],
    ['trace_transaction', UNKNOWN],
  ]
}
