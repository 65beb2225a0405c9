/**
 * Runs geth's tracer test vectors (go-ethereum, eth/tracers/internal/tracetest/testdata). Each has a state, a
 * block context, one transaction and geth's trace of it. The directory of a vector determines its tracer.
 */
import { readdirSync, readFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { parseConfigText, parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import type { Rules } from '#ethereum/chain/fork/rules.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import { recoverSender } from '#ethereum/chain/transaction/sender.ts'
import { decodeTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import { MapState } from '#ethereum/evm/testing/map-state.ts'
import { fromHex, fromUtf8 } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { createTracer } from '#replica/rpc/tracers/create-tracer.ts'
import { traceTransactions } from '#replica/rpc/tracers/trace-block.ts'
import { createTraceBudget } from '#replica/rpc/view/trace-output.ts'
import { ownJsonBytes } from '#ethereum/rpc/encode/json-bytes.ts'
import '#test/support/wasm.ts'
import { firstDifference } from './compare.ts'
import type { Counts, Verdict } from './run.ts'

const EMPTY_ROOT = fromHex(EMPTY_TRIE_ROOT)

const TRACERS: Readonly<Record<string, string>> = {
  call_tracer: 'callTracer',
  call_tracer_withLog: 'callTracer',
  call_tracer_flat: 'flatCallTracer',
  erc7562_tracer: 'erc7562Tracer',
  prestate_tracer: 'prestateTracer',
  prestate_tracer_with_diff_mode: 'prestateTracer',
}

interface Vector {
  readonly genesis: {
    readonly config: Readonly<Record<string, unknown>>
    readonly alloc: unknown
  }
  readonly context: Readonly<Record<string, string | undefined>>
  readonly input: string
  readonly tracerConfig?: unknown
  readonly result: unknown
}

export function traceFiles(dir: string): string[] {
  const files = readdirSync(dir, { recursive: true, encoding: 'utf8' })
  return files.filter((file) => file.endsWith('.json')).sort()
}

export function runTraces(
  { dir, files }: { readonly dir: string; readonly files: readonly string[] },
  report: (file: string, verdict: Verdict) => void,
): Counts {
  const counts = { passed: 0, failed: 0, skipped: 0 }
  for (const file of files) {
    const verdict = judge(join(dir, file))
    counts[verdict.kind]++
    report(file, verdict)
  }
  return counts
}

function judge(path: string): Verdict {
  const folder = basename(dirname(path))
  const tracer = TRACERS[folder]
  if (tracer === undefined)
    return { kind: 'skipped', reason: `no tracer is known for the directory ${folder}` }
  try {
    const vector = JSON.parse(readFileSync(path, 'utf8'), withLogIndex) as Vector
    const compared = tracer === 'flatCallTracer' ? withoutPosition : withoutRemoved
    const reason = firstDifference(compared(vector.result), compared(traceOf(vector, tracer)))
    return reason === undefined ? { kind: 'passed' } : { kind: 'failed', reason }
  } catch (error) {
    return { kind: 'failed', reason: (error as Error).message }
  }
}

/** Some vectors omit the index of their only log, which Go reads as 0. */
function withLogIndex(key: string, value: unknown): unknown {
  return key === 'logs' && Array.isArray(value)
    ? value.map((log: object) => ({ index: '0x0', ...log }))
    : value
}

function traceOf(vector: Vector, tracer: string): unknown {
  const { genesis, tracerConfig } = vector
  const state = parseGenesis(
    JSON.stringify({ alloc: genesis.alloc, config: { chainId: 1 }, gasLimit: '0x1' }),
  )
  const rules = rulesOf(vector)
  const transaction = decodeTransaction(fromHex(`0x${vector.input.replace('0x', '')}`))
  const sender = recoverSender(transaction, rules.fork)
  if (sender === undefined) throw new Error('cannot recover the sender of the transaction')
  const block = {
    header: headerOf(vector, state.header, rules),
    transactions: [transaction],
    senders: [sender],
  }
  const bytes = ownJsonBytes((out) =>
    traceTransactions(
      { nowMs: () => 0, pace: unpaced, storeView: { hasPartialState: false } },
      { block, rules, view: MapState.fromGenesis(state) },
      {
        tracer: (deps) => createTracer({ tracer, tracerConfig }, deps),
        first: 0,
        last: 0,
        around: (_, trace) => trace(),
      },
      { out, budget: createTraceBudget() },
    ),
  )
  return JSON.parse(fromUtf8(bytes))
}

function rulesOf({ genesis, context }: Vector): Rules {
  // How blocks are sealed does not matter to a transaction.
  const { clique: _, ...config } = genesis.config
  return parseConfigText(JSON.stringify(config)).simulatedRules({
    number: Number(context['number']),
    timestamp: Number(context['timestamp']),
    merged: config['terminalTotalDifficulty'] === 0,
  })
}

function headerOf({ context }: Vector, base: Header, { blob }: Rules): Header {
  const { number, timestamp, difficulty = 0, gasLimit = 0, miner = '', baseFeePerGas } = context
  return headerFromFields({
    ...base,
    number: Number(number),
    timestamp: Number(timestamp),
    difficulty: BigInt(difficulty),
    gasLimit: BigInt(gasLimit),
    beneficiary: fromHex(miner),
    ...(baseFeePerGas !== undefined && { baseFeePerGas: BigInt(baseFeePerGas) }),
    ...(blob !== undefined && {
      withdrawalsRoot: EMPTY_ROOT,
      parentBeaconBlockRoot: EMPTY_ROOT,
      excessBlobGas: 0n,
      blobGasUsed: 0n,
    }),
  })
}

type Flat = Readonly<Record<string, unknown>>

/**
 * Normalizes flat traces as geth's own test does: it omits the transaction's position, and treats a zero
 * value as absent.
 */
function withoutPosition(traces: unknown): unknown {
  const solid = (value: unknown): Flat =>
    Object.fromEntries(
      Object.entries((value ?? {}) as Flat).filter(([, one]) => !/^(0x0*|)$/.test(String(one ?? ''))),
    )
  return (traces as readonly Flat[]).map(({ action, error, result, subtraces, traceAddress, type }) => ({
    action: solid(action),
    result: solid(result),
    subtraces,
    traceAddress,
    type,
    ...(error !== undefined && { error }),
  }))
}

/**
 * geth's own test reads the state before empty accounts are removed. A node reads it afterwards, when they
 * have no code hash.
 */
function withoutRemoved(trace: unknown): unknown {
  const { pre, post } = trace as { readonly pre: unknown; readonly post?: Flat }
  if (post === undefined) return trace
  const isRemoved = (account: unknown): boolean => JSON.stringify(account) === REMOVED
  return { pre, post: Object.fromEntries(Object.entries(post).filter(([, account]) => !isRemoved(account))) }
}
const REMOVED = JSON.stringify({ codeHash: `0x${'0'.repeat(64)}` })
