/**
 * Executes a chain that bor 2.13.2 has produced, from Chicago to Salvador, and compares a replica's responses with
 * bor's. With BOR, `UPDATE=1` records them again.
 */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { brotliCompressSync, brotliDecompressSync } from 'node:zlib'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import { fromHex, type Hex } from '#base/lib/bytes.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import { addressOf } from '#test/bench/workload/world.ts'
import { borTraffic, SPRINT_BLOCKS, startBor } from '#test/e2e/chains/bor-devnet.ts'
import { toHex } from '#test/e2e/geth/devnet.ts'
import { fund } from '#test/e2e/geth/wallet.ts'
import { programCalls } from '#test/e2e/portable/bed.ts'
import { servedBy } from '#test/e2e/portable/guard-run.ts'
import { programAlloc, USER } from '#test/e2e/portable/programs.ts'
import { rpcCall } from '#test/support/json-rpc.ts'
import { BOR } from '#test/support/prerequisites.ts'
import { createExecutedChain, senderTo } from './executed-chain.ts'

type Exchange = readonly [method: string, params: readonly unknown[], response: RpcOutcome]

interface Recording {
  readonly genesis: string
  /** The RLP of each block after the genesis. */
  readonly blocks: readonly Hex[]
  readonly exchanges: readonly Exchange[]
}

const RECORDED = join(import.meta.dirname, 'testdata', 'bor-chain.json.br')
const FORKS = { valenciaBlock: 10, austinBlock: 18, uburuBlock: 24, salvadorBlock: 29 }
const BLOCKS = 32
const STATE_SYNC_TYPE = 0x7f

if (BOR !== undefined && process.env['UPDATE'] === '1') await record()
const { genesis, blocks, exchanges }: Recording = JSON.parse(
  brotliDecompressSync(readFileSync(RECORDED)).toString(),
)
const chain = createExecutedChain(genesis)
const frames = blocks.map((block) => chain.add(decodeRlp(fromHex(block)), false))

test('each fork up to Salvador is trusted, and has reproduced the roots of transactions and of a state sync', () => {
  const { unknownForks, untestedForks } = parseGenesis(genesis).config
  assert.deepEqual([unknownForks, untestedForks], [[], undefined])

  const starts = [1, ...Object.values(FORKS)]
  for (const [i, start] of starts.entries()) {
    const ofFork = frames.slice(start - 1, (starts[i + 1] ?? BLOCKS + 1) - 1)
    const types = new Set(ofFork.flatMap(({ block }) => block.transactions.map(({ type }) => type)))
    assert.deepEqual(types, new Set([0, 2, 4, STATE_SYNC_TYPE]), `from block ${start} on`)
  }
})

for (const [method, ofMethod] of Map.groupBy(exchanges, ([name]) => name))
  test(`a replica responds as bor does to ${method}`, async () => {
    const send = senderTo(chain.rpcHandler())

    for (const [, params, response] of ofMethod) {
      const ours = (await send(method, params)) as RpcOutcome
      assert.deepEqual({ params, response: comparable(ours) }, { params, response: comparable(response) })
    }
  })

/** Leaves out the wording of errors, in which replicas follow geth. */
function comparable(response: RpcOutcome): unknown {
  if ('error' in response) return servedBy(response)
  return JSON.parse(JSON.stringify(response.result).replaceAll('out of gas: out of gas', 'out of gas'))
}

async function record(): Promise<void> {
  // On Polygon, the last two forks replace the code of contracts.
  const replacing = (code: Hex) => ({ [addressOf('program 0')]: { balance: '0x0', code } })
  const blockAlloc = { [FORKS.uburuBlock]: replacing('0x00'), [FORKS.salvadorBlock]: replacing('0x5f5ff3') }
  await using bor = await startBor({ ...fund(USER), ...programAlloc() }, { ...FORKS, blockAlloc })
  for (let round = 0; Number(await bor.rpc('eth_blockNumber')) < BLOCKS; round++)
    await bor.mine(await borTraffic(round))

  const head = toHex(BLOCKS)
  const numbers = Array.from({ length: BLOCKS }, (_, i) => toHex(i + 1))
  const calls = Object.values(programCalls()).flat()
  const requests = [
    ...calls.map((call) => ['eth_call', [call, head]] as const),
    ...calls.map((call) => ['eth_estimateGas', [call, head]] as const),
    ...numbers.slice(-SPRINT_BLOCKS).map((number) => ['eth_getBlockReceipts', [number]] as const),
    // The node traces the blocks that have a state sync.
    ...numbers
      .filter((number) => Number(number) % SPRINT_BLOCKS !== 0)
      .map((number) => ['debug_traceBlockByNumber', [number, { tracer: 'callTracer' }]] as const),
  ]

  const recorded = {
    genesis: readFileSync(bor.genesisFile, 'utf8'),
    blocks: [] as unknown[],
    exchanges: [] as unknown[],
  }
  for (const number of numbers) recorded.blocks.push(await bor.rpc('debug_getRawBlock', number))
  for (const [method, params] of requests) {
    const { result, error } = await rpcCall(bor.http, method, params)
    recorded.exchanges.push([method, params, { result, error }])
  }
  writeFileSync(RECORDED, brotliCompressSync(JSON.stringify(recorded)))
}
