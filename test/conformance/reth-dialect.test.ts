/**
 * Learns the dialect of reth 2.12.1 from its recorded responses, executes its chain, and compares a replica's `trace_*`
 * and `eth_callMany` with reth's. With DROVER_RETH, `UPDATE=1` records them again.
 */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { brotliCompressSync, brotliDecompressSync } from 'node:zlib'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { DIALECT_TRAITS, inDialect } from '#ethereum/chain/dialect.ts'
import { toGethError } from '#ethereum/rpc/dialect/client-errors.ts'
import { fromHex, type Hex } from '#base/lib/bytes.ts'
import { ALL_TYPES, type Call, callsOfBlock, overHttp, type Send } from '#test/differential/parity/compare.ts'
import { parityDialectOf } from '#test/differential/parity/dialect.ts'
import { createPrograms, type Programs } from '#test/differential/parity/programs.ts'
import { singleInstructions } from '#test/differential/parity/single-instructions.ts'
import { Devnet } from '#test/e2e/geth/devnet.ts'
import type { JsonRpcResponse } from '#test/support/json-rpc.ts'
import { RETH } from '#test/support/prerequisites.ts'
import { createExecutedChain, senderTo } from './executed-chain.ts'

interface Recording {
  readonly genesis: string
  /** The RLP of each block after the genesis. */
  readonly blocks: readonly Hex[]
  /** The compared calls, by their subject. */
  readonly calls: Readonly<Record<string, readonly Call[]>>
  /** reth's response to these calls and to the probes, by the JSON of the call. */
  readonly responses: Record<string, JsonRpcResponse>
}

const RECORDED = join(import.meta.dirname, 'testdata', 'reth-dialect.json.br')
const BLOCKS = 2
const UNKNOWN = `0x${'ee'.repeat(32)}`
const CONTRACT = `0x${'c2'.repeat(20)}`
const BURNER = `0x${'c3'.repeat(20)}`

if (RETH !== undefined && process.env['UPDATE'] === '1') await record()
const { genesis, blocks, calls, responses }: Recording = JSON.parse(
  brotliDecompressSync(readFileSync(RECORDED)).toString(),
)
const recorded: Send = async (method, params) =>
  responses[JSON.stringify([method, ...params])] ?? assert.fail(`${method} is not recorded`)

const dialect = await parityDialectOf(recorded)
const chain = createExecutedChain(genesis)
for (const block of blocks) chain.add(decodeRlp(fromHex(block)), false)

test('the probes find each trait in which reth 2.12.1 differs from 2.5.1', () => {
  assert.deepEqual(
    DIALECT_TRAITS.filter((trait) => inDialect(dialect, trait)),
    DIALECT_TRAITS.slice(
      DIALECT_TRAITS.indexOf('traceGetByAddress'),
      DIALECT_TRAITS.indexOf('filterFromHead') + 1,
    ),
  )
})

for (const [subject, ofSubject] of Object.entries(calls))
  test(`a replica responds as reth 2.12.1 does to ${subject}`, async () => {
    const send = senderTo(chain.rpcHandler(undefined, dialect))
    for (const [method, ...params] of ofSubject) {
      const { result, error } = await recorded(method, params)
      const ours = await send(method, params)

      const request = JSON.stringify([method, params]).slice(0, 500)
      assert.deepEqual(ours.error, error && toGethError(method, error, params), request)
      assert.deepEqual(ours.result, result, request)
    }
  })

async function record(): Promise<void> {
  await using stack = new AsyncDisposableStack()
  const programs = createPrograms('reth dialect', 8)
  const net = stack.adopt(await Devnet.start({ alloc: programs.alloc }), (one) => one.stop())
  const reth = overHttp((await net.addNode({ kind: 'reth', args: ['--http.api', 'eth,trace,debug'] })).http)

  const blocks: Hex[] = []
  const hashes: Hex[] = []
  const ofBlocks: Call[] = []
  for (let number = 1; number <= BLOCKS; number++) {
    const { hash } = await net.produce({ txs: await programs.transactions() })
    hashes.push(hash)
    blocks.push((await reth('debug_getRawBlock', [hash])).result as Hex)
    ofBlocks.push(...(await callsOfBlock(reth, number)))
  }

  const responses: Recording['responses'] = {}
  const send: Send = async (method, params) => {
    const response = await reth(method, params)
    responses[JSON.stringify([method, ...params])] = response
    return response
  }
  const calls = { 'traces of blocks': ofBlocks, ...callsOf(programs, hashes[0] ?? assert.fail()) }
  await parityDialectOf(send)
  for (const [method, ...params] of Object.values(calls).flat()) await send(method, params)

  const genesis = readFileSync(net.genesisFile, 'utf8')
  writeFileSync(RECORDED, brotliCompressSync(JSON.stringify({ genesis, blocks, calls, responses })))
}

function callsOf(programs: Programs, blockHash: Hex): Recording['calls'] {
  const [sender, ...others] = Object.keys(programs.alloc)
  const filter = { fromBlock: '0x1', toBlock: '0x1', fromAddress: [sender], toAddress: others }
  const run = (code: string, more: object = {}): Call => {
    const overrides = { [CONTRACT]: { code, balance: '0x5' } }
    return ['trace_call', { to: CONTRACT, gas: '0x30000', ...more }, ALL_TYPES, 'latest', overrides]
  }

  // The burner uses all its gas, and the contract returns what it has got, or loops if it has input.
  const overrides = { [BURNER]: { code: '0xfe' }, [CONTRACT]: { code: '0x5b365f575a5f5260205ff3' } }
  const burn = (gas: number) => ({ to: BURNER, gas: `0x${gas.toString(16)}` })
  const sequences = [
    [{ to: CONTRACT }, { to: CONTRACT }],
    [burn(50_000_000), { to: CONTRACT }],
    [burn(49_900_000), { to: CONTRACT, input: '0x01' }],
    [burn(49_900_000), { to: CONTRACT, input: '0x01', gas: '0x6000' }, { to: BURNER }],
  ]
  const failures = ['0x634e487b715f5260116020526024601cfd', '0x8f', '0x64ffffffffff51']

  return {
    'drawn calls': Array.from({ length: 60 }, () => ['trace_call', programs.call(), ALL_TYPES, 'latest']),
    'single instructions': singleInstructions(),
    'instructions without their gas': singleInstructions({ gas: 1, depths: [0] }),
    'self-destructs': [run('0x30ff'), run('0x61beefff'), run('0x6130ff5f526002601e6001f0')],
    'filters and unknown hashes': [
      ['trace_filter', filter],
      ['trace_filter', { count: 3 }],
      ['trace_filter', { blockHash, count: 3 }],
      ['trace_filter', { blockHash, toBlock: '0x1' }],
      ['trace_filter', { blockHash: UNKNOWN }],
      ['trace_filter', { ...filter, mode: 'union' }],
      ['trace_replayTransaction', UNKNOWN, ALL_TYPES],
      ['trace_replayBlockTransactions', UNKNOWN, ALL_TYPES],
    ],
    'calls that share the gas cap': sequences.flatMap((transactions): Call[] => [
      ['eth_callMany', [{ transactions }], {}, overrides],
      ['trace_callMany', transactions.map((call) => [call, ['trace', 'stateDiff']]), 'latest', overrides],
    ]),
    'failures in eth_callMany': failures.map((input) => ['eth_callMany', [{ transactions: [{ input }] }]]),
  }
}
