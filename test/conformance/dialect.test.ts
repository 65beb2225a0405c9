/**
 * Learns the dialects of Base's node and of reth 2.5.1 from their recorded responses, executes their chains, and
 * compares a replica's responses with theirs. testdata/dialect-probes.json has their responses to `probeCalls`.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { gunzipSync } from 'node:zlib'
import { getContractAddress } from 'viem'
import { assemble } from '#ethereum/evm/portable/assemble.ts'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { type Dialect, DIALECT_TRAITS, GETH_DIALECT, inDialect, withTraits } from '#ethereum/chain/dialect.ts'
import { presetConfig } from '#ethereum/chain/fork/presets.ts'
import { fromHex, type Hex } from '#base/lib/bytes.ts'
import type { Reply } from '#ethereum/rpc/compare/calls.ts'
import { judge } from '#ethereum/rpc/compare/judge.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import { probeCalls, probeTransactions } from '#master/profile/probe-dialect.ts'
import { probeCallMany, probeParityCalls } from '#master/profile/probe-parity.ts'
import { needs, testData } from '#test/support/prerequisites.ts'
import { createExecutedChain, type ExecutedChain, senderTo } from './executed-chain.ts'

type Node = 'base-reth' | 'reth'

interface Exchange {
  readonly request: { readonly method: string; readonly params: readonly unknown[] }
  readonly response: RpcOutcome
}

interface Line extends Partial<Exchange> {
  readonly step: number
  readonly via?: string
  readonly dropped?: readonly string[]
}

const COMPARED = /^(eth_get(BlockByHash|BlockReceipts)|debug_trace(BlockByHash|Transaction)|trace_block)$/
const PROBES: Readonly<Record<Node, readonly Exchange[]>> = JSON.parse(
  readFileSync(join(import.meta.dirname, 'testdata', 'dialect-probes.json'), 'utf8'),
)

const OF_RETH = [
  'noCodeHash',
  'loadedPrestate',
  'logIndexInTransaction',
  'parityFlatCalls',
  'noNullFees',
  'headerSize',
]
const EXPECTED = {
  'base-reth': {
    via: 'stock',
    traits: [...OF_RETH, 'noTransactionTimestamp', 'depositParity', 'ordinaryDeposits', 'noFeeHeadroom'],
    verdicts: {
      'eth_getBlockByHash same': 17,
      'eth_getBlockReceipts same': 11,
      'eth_getBlockReceipts deposit-address': 6,
      'debug_traceBlockByHash same': 34,
      'trace_block same': 17,
    },
  },
  reth: {
    via: 'ipc',
    traits: [...OF_RETH, 'noCallFeeRecipient'],
    verdicts: {
      'eth_getBlockByHash same': 76,
      'eth_getBlockReceipts same': 38,
      'debug_traceTransaction same': 76,
      'debug_traceTransaction gas-wording': 4,
      'trace_block same': 34,
    },
  },
} as const

for (const node of ['base-reth', 'reth'] as const) {
  test(`a replica learns the dialect of ${node}, and gives its recorded responses`, needs(node), async () => {
    const lines = linesOf(node)
    const dialect = await dialectOf(node, lines)
    assert.deepEqual(new Set(traitsOf(dialect)), new Set(EXPECTED[node].traits))

    const verdicts: Record<string, number> = {}
    const chain = createExecutedChain(genesisOf(node))
    for (const ofStep of Map.groupBy(lines, ({ step }) => step).values()) {
      const exchanges = ofStep.filter(
        ({ via, request }) => via === EXPECTED[node].via && request,
      ) as Exchange[]
      const added = advance(chain, ofStep[0] as Line, exchanges)
      const send = senderTo(chain.rpcHandler(undefined, dialect))

      for (const { request, response } of exchanges) {
        if (!COMPARED.test(request.method) || !('result' in response) || added === 0) continue
        const { result, error } = await send(request.method, request.params)
        const verdict = judge(request, { result: response.result }, (error ? { error } : { result }) as Reply)
        assert.match(verdict.kind, /^(same|known)$/, JSON.stringify({ request, verdict }))
        const name = `${request.method} ${verdict.kind === 'known' ? verdict.reason : verdict.kind}`
        verdicts[name] = (verdicts[name] ?? 0) + 1
      }
    }
    assert.deepEqual(verdicts, EXPECTED[node].verdicts)
  })
}

test("reth's prestate diff goes by whether an account is really deleted", needs('reth'), async () => {
  const factory = `0x${'f1'.repeat(20)}` as const
  const reverter = `0x${'f2'.repeat(20)}` as const
  const child = getContractAddress({ from: factory, nonce: 1n }).toLowerCase()
  const callTo = (address: string) => `0 0 0 0 0 ${address} GAS CALL`
  const chain = createExecutedChain(genesisOf('reth'))

  const diffOf = async (dialect: Dialect, code: string) => {
    const stateOverrides = {
      [factory]: { nonce: '0x1', code: assemble(code) },
      [reverter]: { code: assemble(`${callTo(child)} 0 0 REVERT`) },
      [child]: { balance: '0x1' },
    }
    const config = { tracer: 'prestateTracer', tracerConfig: { diffMode: true }, stateOverrides }
    const send = senderTo(chain.rpcHandler(undefined, dialect))
    const { result } = await send('debug_traceCall', [{ to: factory }, 'latest', config])
    const { pre, post } = result as Record<'pre' | 'post', Record<string, { readonly storage?: object }>>
    return { isInPost: child in post, hasStorage: pre[child]?.storage !== undefined }
  }
  const reth = withTraits(GETH_DIALECT, { loadedPrestate: true })

  // The child's code is CALLER SELFDESTRUCT, and runs in a frame that reverts.
  const survives = `0x6133ff5f526002601ef3 0 MSTORE 10 22 0 CREATE ${callTo(reverter)}`
  assert.equal((await diffOf(GETH_DIALECT, survives)).isInPost, false)
  assert.equal((await diffOf(reth, survives)).isInPost, true)

  // The child's constructor reads a slot, and self-destructs.
  const isDeleted = '0x5f5433ff 0 MSTORE 4 28 0 CREATE'
  assert.deepEqual(await diffOf(GETH_DIALECT, isDeleted), { isInPost: false, hasStorage: true })
  assert.deepEqual(await diffOf(reth, isDeleted), { isInPost: false, hasStorage: false })
})

test('the probes observe each trait in a replica that has it, and no other', needs('base-reth'), async () => {
  const chain = createExecutedChain(genesisOf('base-reth'))
  const [opening, ...ofStep] = linesOf('base-reth').filter(({ step }) => step === 1)
  advance(
    chain,
    opening as Line,
    ofStep.filter(({ via, request }) => via === 'stock' && request) as Exchange[],
  )

  for (const trait of [undefined, ...DIALECT_TRAITS]) {
    // Only the list of loaded accounts shows whether the fee recipient is among them.
    const loadedPrestate = trait === 'noCallFeeRecipient'
    const dialect = withTraits(GETH_DIALECT, { loadedPrestate, ...(trait && { [trait]: true }) })
    const send = senderTo(chain.rpcHandler(undefined, dialect))
    const client = {
      request: async (method: string, params: readonly unknown[]) =>
        (await send(method, params)) as RpcOutcome,
    }

    const observed = {
      ...(await probeCalls(client)),
      ...(await probeTransactions(client, 'reth')),
      ...(await probeParityCalls(client)),
      ...(await probeCallMany(client)),
    }
    assert.deepEqual(Object.keys(observed).sort(), DIALECT_TRAITS.toSorted())
    assert.deepEqual(traitsOf(withTraits(GETH_DIALECT, observed)), traitsOf(dialect))
  }
})

test(
  'trace_get takes a trace address only in the dialect of a node that does',
  needs('base-reth'),
  async () => {
    const chain = createExecutedChain(genesisOf('base-reth'))
    const [opening, ...ofStep] = linesOf('base-reth').filter(({ step }) => step === 1)
    advance(
      chain,
      opening as Line,
      ofStep.filter(({ via, request }) => via === 'stock' && request) as Exchange[],
    )

    for (const traceGetByAddress of [false, true]) {
      const send = senderTo(chain.rpcHandler(undefined, withTraits(GETH_DIALECT, { traceGetByAddress })))
      const [outermost] = (await send('trace_block', ['latest'])).result as { transactionHash: Hex }[]
      const traceAt = async (path: string[]) =>
        (await send('trace_get', [outermost?.transactionHash, path])).result

      // The first deposit makes no calls.
      const expected = traceGetByAddress ? [outermost, null] : [null, outermost]
      assert.deepEqual([await traceAt([]), await traceAt(['0x0'])], expected)
    }
  },
)

function traitsOf(dialect: Dialect): string[] {
  return DIALECT_TRAITS.filter((trait) => inDialect(dialect, trait)).sort()
}

/** Applies the reorg and the blocks of one step. Returns the number of new blocks. */
function advance(chain: ExecutedChain, { step, dropped = [] }: Line, exchanges: readonly Exchange[]): number {
  const blocks = exchanges.flatMap(({ request, response }) =>
    step > 0 && request.method === 'debug_getRawBlock' && 'result' in response
      ? [response.result as Hex]
      : [],
  )
  chain.undo(dropped.length)
  for (const block of blocks) chain.add(decodeRlp(fromHex(block)), false)
  return blocks.length
}

async function dialectOf(node: Node, lines: readonly Line[]): Promise<Dialect> {
  const upToHead = lines.filter(({ step, request }) => step <= 13 && request) as Exchange[]
  const ofCalls = await probeCalls(replayOf(PROBES[node]))
  return withTraits(GETH_DIALECT, { ...ofCalls, ...(await probeTransactions(replayOf(upToHead))) })
}

function replayOf(exchanges: readonly Exchange[]) {
  return {
    async request(method: string, params: readonly unknown[]): Promise<RpcOutcome> {
      const text = JSON.stringify({ method, params })
      const found = exchanges.findLast(({ request }) => JSON.stringify(request) === text)
      return found?.response ?? assert.fail(`${text} is not recorded`)
    },
  }
}

function linesOf(node: Node): Line[] {
  const text = gunzipSync(readFileSync(join(testData(node), 'exchanges.jsonl.gz'))).toString()
  return text
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line))
}

/** Base's node ran with its built-in fork times, at a release before Azul. */
function genesisOf(node: Node): string {
  if (node === 'reth') return readFileSync(join(testData(node), 'genesis.json'), 'utf8')

  const genesis = JSON.parse(gunzipSync(readFileSync(join(testData(node), 'genesis.json.gz'))).toString())
  return JSON.stringify({
    ...genesis,
    config: { ...presetConfig('base'), base: undefined, osakaTime: undefined },
  })
}
