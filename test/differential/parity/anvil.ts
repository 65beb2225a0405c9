/**
 * Compares `trace_*` with anvil, which shares reth's tracing library. anvil mines random transactions, and a
 * cluster follows it.
 */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { devGenesis } from '#cli/dev/genesis.ts'
import { DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import { Anvil } from '#test/support/anvil.ts'
import { startCluster } from '#test/support/cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'
import { precompilesOf } from '#ethereum/evm/precompiles.ts'
import type { Hex } from '#base/lib/bytes.ts'
import { SPEC } from '#ethereum/revm/evm-values.ts'
import { type Adjust, ALL_TYPES, type Call, compareCalls, overHttp, quantity } from './compare.ts'
import { createPrograms } from './programs.ts'
import { withMovedSubtraces } from './subtraces.ts'

const START_MS = 120_000
/** The master asks anvil for the state of every block, so the time to catch up grows with the chain. */
const MS_PER_BLOCK = 1_000

export async function compareWithAnvil(
  seed: number | string,
  blocks: number,
): ReturnType<typeof compareCalls> {
  await using stack = new AsyncDisposableStack()
  const dir = mkdtempSync(join(tmpdir(), 'drover-parity-'))
  stack.defer(() => rmSync(dir, { recursive: true, force: true }))
  const programs = createPrograms(seed)
  const genesisFile = join(dir, 'genesis.json')
  const dev = devGenesis(1_700_000_000) as { readonly config: object; readonly alloc: object }
  const config = { ...dev.config, chainId: DEVNET_CHAIN_ID }
  writeFileSync(genesisFile, JSON.stringify({ ...dev, config, alloc: { ...dev.alloc, ...programs.alloc } }))
  const anvil = await Anvil.start(genesisFile)
  stack.defer(() => anvil.stop())
  for (let i = 0; i < blocks; i++) {
    for (const raw of await programs.transactions()) await anvil.rpc('eth_sendRawTransaction', raw)
    await anvil.mine()
  }
  const cluster = await startCluster({
    client: anvil.webSocket,
    genesisFile,
    isFromGenesis: true,
    replicas: 1,
    horizon: blocks + 128,
  })
  stack.defer(() => cluster.stop())
  const { url } = cluster.gateway
  await waitFor(
    'the head',
    START_MS + blocks * MS_PER_BLOCK,
    async () => Number(await result(url, 'eth_blockNumber')) === blocks || undefined,
  )
  const sides = { theirs: overHttp(anvil.http), ours: overHttp(url) }
  const calls: Call[] = []
  for (let number = 1; number <= blocks; number++) {
    const at = quantity(number)
    const { transactions } = await anvil.rpc<{ transactions: string[] }>('eth_getBlockByNumber', at, false)
    // anvil has no trace_get, trace_call or trace_replayTransaction, and selects blocks only by number.
    calls.push(
      ['trace_block', at],
      ['trace_filter', { fromBlock: at, toBlock: at }],
      ['trace_replayBlockTransactions', at, ALL_TYPES],
      ...transactions.map((hash): Call => ['trace_transaction', hash]),
    )
  }
  return await compareCalls(calls, sides, withoutDeviations)
}

interface Trace {
  readonly action: { readonly address?: Hex; readonly to?: Hex; readonly value?: string }
  readonly traceAddress: readonly number[]
}

/** Where anvil 1.7.1 and reth differ, Drover follows reth. */
const withoutDeviations: Adjust = (call, theirs: readonly unknown[], ours: readonly unknown[]) => {
  const isReplay = call[0] === 'trace_replayBlockTransactions'
  const [expected, got] = isReplay
    ? withMovedSubtraces(call, withoutCodes(theirs as never), ours as never)
    : [withoutPrecompiles(theirs as Trace[]), ours]
  const tracesIn = (list: unknown): Trace[] =>
    isReplay ? (list as { readonly trace: Trace[] }[]).flatMap(({ trace }) => trace) : (list as Trace[])
  // For a SELFDESTRUCT without effect, anvil reports the preceding transfer, if there is one.
  const own = tracesIn(got)
  for (const [i, trace] of tracesIn(expected).entries())
    if (Number(own[i]?.action.address) === 0 && 'refundAddress' in trace.action)
      Object.assign(trace.action, own[i]?.action)
  return [expected, got]
}

/** In the replay of a block, anvil fills in the `code` of each vmTrace, and reth does not. */
function withoutCodes(results: never): never {
  return JSON.parse(
    JSON.stringify(results, (_, value) => (value?.ops ? { ...value, code: '0x' } : value)),
  ) as never
}

/** anvil traces a transaction as it mines it, for its console, and so also lists precompile calls without ether. */
function withoutPrecompiles(traces: readonly Trace[]): Trace[] {
  const precompiles = precompilesOf({ spec: SPEC.osaka })
  const isHidden = ({ action: { to = '0x', value }, traceAddress }: Trace): boolean =>
    traceAddress.length > 0 && value === '0x0' && precompiles.has(to)
  /** The frames from the outermost to the latest one. */
  const path: { readonly traceAddress: readonly number[]; subtraces: number }[] = []
  return traces
    .filter((trace) => !isHidden(trace))
    .map((trace) => {
      path.length = trace.traceAddress.length
      const parent = path.at(-1)
      const traceAddress = parent === undefined ? [] : [...parent.traceAddress, parent.subtraces++]
      const renumbered = { ...trace, traceAddress, subtraces: 0 }
      path.push(renumbered)
      return renumbered
    })
}
