/**
 * Checks methods that geth lacks against results derived from methods that it has. Parity's `trace_*` is
 * checked with geth's flatCallTracer, its prestateTracer in diffMode and its struct logs, and
 * `drover_getStorageRange` with its state dump.
 */
import { rpcCall, result } from '#test/support/json-rpc.ts'
import { firstDifference } from '#test/conformance/runner/compare.ts'
import { expectedVmTrace, type StructLog, type VmTrace } from './vm-trace.ts'

type Json = Readonly<Record<string, unknown>>
interface Pair {
  readonly geth: string
  readonly ours: string
}
export interface Judged {
  readonly requested: number
  readonly differences: readonly string[]
}
type Judge = (method: string, params: readonly unknown[], expected: (got: never) => unknown) => Promise<void>

const FLAT = { tracer: 'flatCallTracer', tracerConfig: { convertParityErrors: true } }
const WITH_PRECOMPILES = { ...FLAT, tracerConfig: { ...FLAT.tracerConfig, includePrecompiles: true } }
const DIFF = { tracer: 'prestateTracer', tracerConfig: { diffMode: true } }
const TYPES = ['trace', 'stateDiff', 'vmTrace']
const ZERO = `0x${'0'.repeat(64)}`
const PAGE_SLOTS = 3
const NEW_ACCOUNT_GAS = 183_600

/**
 * Compares every `trace_*` method at one post-merge block. The traced calls replay the block's first
 * transactions on top of it.
 */
export function compareParity(pair: Pair, number: number): Promise<Judged> {
  const { geth } = pair
  const at = `0x${number.toString(16)}`
  return judging(pair, async (judge) => {
    const { transactions } = (await result(geth, 'eth_getBlockByNumber', [at, true])) as {
      transactions: Json[]
    }
    const all: Traced[] = []
    for (const { hash } of transactions) {
      const traced = await tracedBy(geth, at, 'debug_traceTransaction', [hash])
      all.push(traced)
      await judge('trace_transaction', [hash], () => traced.flat)
      const last = traced.flat.at(-1) as { traceAddress: number[] }
      await judge('trace_get', [hash, last.traceAddress.map((i) => `0x${i.toString(16)}`)], () => last)
      await judge('trace_replayTransaction', [hash, TYPES], (got) => replayed(traced, got))
    }
    const flat = all.flatMap((traced) => traced.flat)
    await judge('trace_block', [at], () => flat)
    await judge('trace_filter', [{ fromBlock: at, toBlock: at, after: 1 }], () => flat.slice(1))
    await judge('trace_replayBlockTransactions', [at, TYPES], (got: Replayed[]) =>
      all.map((traced, i) => ({ ...replayed(traced, got[i]), transactionHash: transactions[i]?.['hash'] })),
    )
    for (const { from, to, input, gas } of transactions.slice(0, 4))
      await judgeCall(judge, geth, { from, to, input, gas }, at)
  })
}

export function compareParityCall(pair: Pair, call: object, at: string): Promise<Judged> {
  return judging(pair, (judge) => judgeCall(judge, pair.geth, call, at))
}

async function judgeCall(judge: Judge, geth: string, call: object, at: string): Promise<void> {
  const traced = await tracedBy(geth, at, 'debug_traceCall', [call, at])
  await judge('trace_call', [call, TYPES, at], (got) => replayed(traced, got))
  await judge('trace_callMany', [[[call, TYPES]], at], (got: Replayed[]) => [replayed(traced, got[0])])
}

/** Compares every page of storage of geth's first 256 accounts. geth must keep the preimages of keys. */
export function compareStorage(pair: Pair, number: number, hash: string): Promise<Judged> {
  const at = `0x${number.toString(16)}`
  return judging(pair, async (judge) => {
    const dump = await result(pair.geth, 'debug_accountRange', [at, ZERO, 256, true, false, false])
    for (const [address, { storage }] of Object.entries((dump as { accounts: Accounts }).accounts)) {
      const slots = Object.entries(storage ?? {})
        .map(([key, value]) => [key, `0x${value.padStart(64, '0')}`] as const)
        .toSorted(([a], [b]) => (a < b ? -1 : 1))
      for (let i = 0; i === 0 || i < slots.length; i += PAGE_SLOTS)
        await judge(
          'drover_getStorageRange',
          [address, i === 0 ? null : slots[i]?.[0], `0x${PAGE_SLOTS}`, at],
          () => ({
            number: at,
            hash,
            storage: Object.fromEntries(slots.slice(i, i + PAGE_SLOTS)),
            next: slots[i + PAGE_SLOTS]?.[0] ?? null,
          }),
        )
    }
  })
}

async function judging({ ours }: Pair, run: (judge: Judge) => Promise<void>): Promise<Judged> {
  const differences: string[] = []
  let requested = 0
  await run(async (method, params, expected) => {
    requested++
    const { result: value, error } = await rpcCall(ours, method, params)
    const got = JSON.parse(JSON.stringify(value ?? null), (key, each) =>
      key === 'stateDiff' ? changesOfParity(each) : each,
    )
    const what = error?.message ?? firstDifference(expected(got as never), got, { words: 'count' })
    if (what !== undefined) differences.push(`${method} ${JSON.stringify(params).slice(0, 400)}: ${what}`)
  })
  return { requested, differences }
}

type Accounts = Readonly<Record<string, Json & { readonly storage?: Readonly<Record<string, string>> }>>
interface Traced {
  readonly block: Json
  readonly flat: readonly Json[]
  readonly diff: { readonly pre: Accounts; readonly post: Accounts }
  readonly steps: { readonly structLogs: readonly StructLog[]; readonly returnValue: string }
}
interface Replayed {
  readonly vmTrace: VmTrace
  readonly stateDiff: Changes
}

async function tracedBy(
  geth: string,
  at: string,
  method: string,
  params: readonly unknown[],
): Promise<Traced> {
  const request = (config: object) => result(geth, method, [...params, { ...config, timeout: '25s' }])
  return {
    block: (await result(geth, 'eth_getBlockByNumber', [at, false])) as Json,
    // Parity includes the empty result of a self-destruct explicitly.
    flat: withPayments((await request(FLAT)) as Flat[], (await request(WITH_PRECOMPILES)) as Flat[]).map(
      (trace) => ('error' in trace ? trace : { result: null, ...trace }),
    ),
    diff: (await request(DIFF)) as Traced['diff'],
    steps: (await request({ enableMemory: true, disableStorage: true })) as Traced['steps'],
  }
}

type Flat = Json & {
  readonly action: { readonly callType?: string; readonly to?: string; readonly value?: string }
  readonly traceAddress: readonly number[]
}

/**
 * Keeps the precompile calls that carry ether, as Parity does. geth lists either all precompile calls or
 * none.
 */
function withPayments(none: readonly Flat[], all: readonly Flat[]): Json[] {
  const isCall = ({ action, traceAddress }: Flat): boolean =>
    traceAddress.length > 0 && (action.callType === 'call' || action.callType === 'staticcall')
  const contracts = new Set(none.filter(isCall).map(({ action }) => action.to))
  const kept = all.filter((one) => !isCall(one) || contracts.has(one.action.to) || one.action.value !== '0x0')
  /** The frames from the root down to the latest one. */
  const path: { traceAddress: readonly number[]; subtraces: number }[] = []
  return kept.map((trace) => {
    path.length = trace.traceAddress.length
    const parent = path.at(-1)
    const traceAddress = parent === undefined ? [] : [...parent.traceAddress, parent.subtraces++]
    const renumbered = { ...trace, traceAddress, subtraces: 0 }
    path.push(renumbered)
    return renumbered
  })
}

function replayed(traced: Traced, got: Replayed | undefined): object {
  const { block, flat, diff, steps } = traced
  const changes = changesOfGeth(diff, got?.stateDiff ?? {})
  const isAmsterdam = 'blockAccessListHash' in block
  const logs = isAmsterdam ? withStateGas(traced, got?.vmTrace) : [...steps.structLogs]
  if (isAmsterdam) keepBalances(changes, traced, got?.stateDiff ?? {})
  return {
    output: steps.returnValue,
    trace: flat.map((trace) =>
      Object.fromEntries(Object.entries(trace).filter(([key]) => !/^(block|transaction)/.test(key))),
    ),
    stateDiff: { ...changes, ...ofSurvivors(flat, got?.stateDiff ?? {}) },
    vmTrace: expectedVmTrace(logs, got?.vmTrace),
  }
}

/**
 * Corrects the `gasCost` of a SELFDESTRUCT, which omits the state gas for a new account (EIP-8037). An inner
 * frame reports its remaining gas. The outermost frame does not, so both prices are accepted there.
 */
function withStateGas({ flat, steps }: Traced, got: VmTrace | undefined): StructLog[] {
  const ends = flat.filter(({ type }) => type === 'suicide')
  return steps.structLogs.map((step) => {
    if (step.op !== 'SELFDESTRUCT' || step.error !== undefined) return step
    const path = (ends.shift()?.['traceAddress'] as number[] | undefined)?.slice(0, -1).join()
    const paid = step.gas - step.gasCost - NEW_ACCOUNT_GAS
    if (path === '') return got?.ops.at(-1)?.ex?.used === paid ? { ...step, gasLeft: paid } : step
    const frame = flat.find((trace) => (trace['traceAddress'] as number[]).join() === path)
    const { action, result: ended } = (frame ?? {}) as Readonly<Record<string, Json | undefined>>
    return { ...step, gasLeft: Number(action?.['gas']) - Number(ended?.['gasUsed']) }
  })
}

/**
 * A common form for both kinds of state diff: `address field` maps to `before after`. A missing account has
 * empty values.
 */
type Changes = Record<string, string>
const EMPTY: Readonly<Record<string, string>> = { balance: '0x0', nonce: '0x0', code: '0x' }

function note(
  changes: Changes,
  [address, field]: readonly [string, string],
  values: readonly unknown[],
): void {
  const [before, after] = values.map((value) =>
    typeof value === 'number' ? `0x${value.toString(16)}` : String(value ?? EMPTY[field] ?? ZERO),
  )
  if (before !== after) changes[`${address} ${field}`] = `${before} ${after}`
}

/** Converts geth's diff. Its `post` omits deleted accounts, unchanged fields and zero slots. */
function changesOfGeth({ pre, post }: Traced['diff'], got: Changes): Changes {
  const changes: Changes = {}
  for (const address of Object.keys({ ...pre, ...post })) {
    const [before, after] = [pre[address], post[address]]
    // geth reports an older contract as deleted if a CREATE2 collided with it before its SELFDESTRUCT. It
    // persists (EIP-6780).
    if (after === undefined && before?.['code'] !== undefined) {
      const balance = `${address} balance`
      if (got[balance] !== undefined) changes[balance] = got[balance]
      continue
    }
    const whole: Json | undefined = after && {
      ...before,
      ...('codeHash' in after && { code: '0x' }),
      ...after,
    }
    for (const field of Object.keys(EMPTY)) note(changes, [address, field], [before?.[field], whole?.[field]])
    for (const key of Object.keys({ ...before?.storage, ...after?.storage }))
      note(changes, [address, key], [before?.storage?.[key], after?.storage?.[key]])
  }
  return changes
}

/**
 * geth's diff omits a new contract whose SELFDESTRUCT was reverted, so that contract's changes cannot be
 * checked.
 */
function ofSurvivors(flat: Traced['flat'], got: Changes): Changes {
  const survivors = flat
    .filter((trace) => trace['type'] === 'suicide' && isUndone(trace, flat))
    .map((trace) => (trace['action'] as Json)['address'])
  return Object.fromEntries(Object.entries(got).filter(([key]) => survivors.includes(key.split(' ')[0])))
}

function isUndone(trace: Json, flat: Traced['flat']): boolean {
  const pathOf = (one: Json): string => (one['traceAddress'] as number[]).map((i) => `${i}.`).join('')
  return flat.some((outer) => 'error' in outer && pathOf(trace).startsWith(pathOf(outer)))
}

/**
 * A destroyed contract keeps its balance (EIP-8246), but geth's diff reports it as deleted (see findings/).
 * That balance is derived from the frames, unless the contract also receives the fee.
 */
function keepBalances(changes: Changes, { block, flat, diff: { pre, post } }: Traced, got: Changes): void {
  const done = flat.filter((trace) => !isUndone(trace, flat))
  const transfers = done.flatMap(transferOf)
  for (const { type, action } of done) {
    const address = (action as Json)['address'] as string
    if (type !== 'suicide' || address in post) continue
    const before = BigInt((pre[address]?.['balance'] as string | undefined) ?? 0)
    const after = transfers.reduce(
      (sum, { from, to, wei }) => sum + (to === address ? wei : 0n) - (from === address ? wei : 0n),
      before,
    )
    const key = `${address} balance`
    const values = [before, after].map((wei) => `0x${wei.toString(16)}`)
    delete changes[key]
    note(changes, [address, 'balance'], (address === block['miner'] && got[key]?.split(' ')) || values)
  }
}

function transferOf(trace: Json): { from: unknown; to: unknown; wei: bigint } | [] {
  const { callType = 'call', ...action } = trace['action'] as Json
  if (callType !== 'call') return []
  return {
    from: action['from'] ?? action['address'],
    to: action['to'] ?? action['refundAddress'] ?? (trace['result'] as Json)['address'],
    wei: BigInt((action['value'] ?? action['balance']) as string),
  }
}

function changesOfParity(diff: Accounts): Changes {
  const changes: Changes = {}
  for (const [address, { storage, ...fields }] of Object.entries(diff))
    for (const [field, value] of Object.entries({ ...fields, ...storage })) {
      const change = value as { '+'?: string; '-'?: string; '*'?: { from: string; to: string } }
      note(changes, [address, field], [change['*']?.from ?? change['-'], change['*']?.to ?? change['+']])
    }
  return changes
}
