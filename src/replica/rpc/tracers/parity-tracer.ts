/**
 * Tracers for the Parity (OpenEthereum) format: `trace`, `stateDiff` and `vmTrace`. Its details are
 * geth's, or reth's in the node's dialect (docs/develop/traces.md). Unlike in geth's flatCallTracer, the
 * outermost frame excludes the intrinsic gas, the refund and the calldata floor.
 */
import { precompilesOf } from '#ethereum/evm/precompiles.ts'
import { equalBytes, type Hex, toHex } from '#base/lib/bytes.ts'
import { type Json, quantityText } from '#ethereum/rpc/encode/encode.ts'
import { type PrecompileChange, SPEC } from '#ethereum/revm/evm-values.ts'
import {
  type EnteredFrame,
  type ExitedFrame,
  FRAME_OPCODE,
  type RunWatcher,
  type TouchedAccount,
} from '#ethereum/revm/run-watcher.ts'
import type { TraceType } from '#ethereum/rpc/decode/trace-filter.ts'
import { FRAME_BYTES, isCreation, stateGasText } from './call-frames.ts'
import { nameOf, parityTypeOf } from './frame-names.ts'
import type { TracedTransaction, Tracer, TracerDeps } from './tracer.ts'
import { inDialect } from '#ethereum/chain/dialect.ts'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'
import { JsonBytes } from '#ethereum/rpc/encode/json-bytes.ts'
import { gethAccountDiff, gethHaltLabel } from './parity-geth.ts'
import { REVERTED, rethErrorOf } from './parity-halts.ts'
import { VmTraceEffects } from './vm-trace-effects.ts'

export type FlatTrace = Readonly<Record<string, Json | undefined>>

/** Receives traces one at a time, because those of a transaction may not fit in memory together. */
export interface TraceSink extends FrameOptions {
  take(trace: FlatTrace): void
  /** Returns false for a frame whose trace will be discarded, and so needs no input or output. */
  readonly wants?: (frame: EnteredFrame) => boolean
}

/**
 * Creates a tracer that passes one transaction's traces to a sink, each with the hashes and positions of its
 * block and transaction.
 */
export function createLocatedTracer(deps: TracerDeps, { take, wants, ...options }: TraceSink): Tracer {
  const { format } = options
  const { frames, traces } = watchCalls(options, deps, wants)
  const { location } = deps.traced
  const block = location && { blockHash: location.header.hash, blockNumber: location.header.number }
  const transaction = location && {
    transactionHash: toHex(location.hash),
    transactionPosition: location.index,
  }
  return {
    watcher: { frames, hasRevmHalts: format === 'reth' },
    write() {
      for (const { type, action, ...rest } of traces())
        take({ action, ...block, ...rest, ...transaction, type })
    },
  }
}

/**
 * Creates reth's flatCallTracer. It lists the same traces as `trace_transaction`, except that the first has
 * the transaction's gas limit as its `gas`.
 */
export function createParityFlatTracer(
  { includePrecompiles = false }: { readonly includePrecompiles?: boolean },
  deps: TracerDeps,
): Tracer {
  const { traced, out } = deps
  const block = traced.callHeader && { blockNumber: traced.callHeader.number }
  let count = 0
  const take = (trace: FlatTrace): void => {
    const first = count === 0 && { action: { ...(trace['action'] as object), gas: quantityText(traced.gas) } }
    out.text(count++ === 0 ? '' : ',').text(JSON.stringify({ ...trace, ...block, ...first }))
  }

  const { watcher, write } = createLocatedTracer(deps, { format: 'reth', includePrecompiles, take })
  return {
    watcher,
    write(result) {
      out.text('[')
      write(result)
      out.text(']')
    },
  }
}

/** Memory held per touched account and per slot until the result is written. */
const ACCOUNT_BYTES = 1_600
const SLOT_BYTES = 800

interface FrameOptions {
  readonly format: TraceFormat
  readonly includePrecompiles?: boolean
  /** The precompiles that state overrides have moved or replaced. */
  readonly moved?: readonly PrecompileChange[] | undefined
}

interface ReplayOptions extends FrameOptions {
  readonly types: readonly TraceType[]
  /**
   * Whether a block or one transaction is replayed; absent for a call. It matters for reth 2.5, where
   * only the results of a block have a `transactionHash`, and where their vmTrace lacks the code.
   */
  readonly of?: 'block' | 'transaction'
  /** Receives the accounts that the run touched. */
  readonly touched?: TouchedAccount[]
}

interface ReplayTracer extends Tracer {
  /** Returns the last frame that has exited. After the run, that is the outermost one. */
  lastExited(): ExitedFrame | undefined
}

/** Creates the tracer for trace_replay* and trace_call*, which is also geth's parityTracer. */
export function createReplayTracer(options: ReplayOptions, deps: TracerDeps): ReplayTracer {
  const { format, types, of, touched } = options
  const { traced, budget, out, isNested } = deps

  // Buffer the start of the result inside a muxTracer (`isNested`), which runs several tracers on one output,
  // because the others may write their results first.
  const start = isNested ? new JsonBytes() : out
  const namesEach = format === 'geth' || inDialect(traced.dialect, 'replayHasHash')
  const namesTransaction = namesEach ? of !== undefined : of === 'block'

  const { frames, traces } = watchCalls(options, deps)
  const listed = types.includes('trace') ? frames : undefined
  let lastExited: ExitedFrame | undefined
  const accounts = touched ?? []
  const hasDiff = types.includes('stateDiff')
  const hasOperations = types.includes('vmTrace')

  // Start with `vmTrace`, because the EVM emits its JSON during execution.
  start.text(hasOperations ? '{"vmTrace":' : '{"vmTrace":null')

  const text = (piece: Uint8Array): void => {
    start.raw(piece)
    if (isNested) budget.reserve(piece.length)
  }
  const hasEffects = hasOperations && format === 'reth' && inDialect(traced.dialect, 'vmTraceEffects')
  const effects = hasEffects ? new VmTraceEffects(traced.spec, text) : undefined
  const operations: RunWatcher['operations'] = effects
    ? { form: 'geth', text: (piece) => effects.text(piece) }
    : { form: format === 'reth' && of === 'block' ? 'rethWithoutCodes' : format, text }
  const diffFormat = inDialect(traced.dialect, 'addedAndRemovedAccounts') ? 'geth' : format

  return {
    watcher: {
      hasRevmHalts: format === 'reth',
      ...(hasOperations && { operations }),
      frames: {
        enter(entered) {
          listed?.enter(entered)
          effects?.frames.enter(entered)
        },
        exit(exited) {
          lastExited = exited
          listed?.exit(exited)
          effects?.frames.exit(exited)
        },
      },
      ...((hasDiff || touched !== undefined) && {
        touched: {
          hasCodes: true,
          account(account) {
            const { before, after, slots } = account
            budget.reserve(
              ACCOUNT_BYTES + SLOT_BYTES * slots.length + 2 * (before.code.length + after.code.length),
            )
            accounts.push(account)
          },
        },
      }),
    },
    lastExited: () => lastExited,
    write(ended) {
      // geth's `output` is that of the outermost frame, even if it is code that could not be stored.
      const output = format === 'geth' && lastExited ? lastExited.output : ended.output
      budget.reserve(2 * output.length)

      if (isNested) out.raw(start.view())
      out.text(',"output":').hex(output)
      out.text(`,"stateDiff":${JSON.stringify(hasDiff ? stateDiff(accounts, diffFormat) : null)},"trace":[`)

      let count = 0
      for (const trace of traces()) out.text(count++ === 0 ? '' : ',').text(JSON.stringify(trace))
      out.text(
        namesTransaction && traced.location ? `],"transactionHash":"${toHex(traced.location.hash)}"}` : ']}',
      )
    },
  }
}

/** One call frame, with its place in the tree. */
interface Call {
  readonly entered: EnteredFrame
  readonly parent: Call | undefined
  /** Its position among the subcalls of its parent. */
  readonly index: number
  readonly isWanted: boolean
  subtraces: number
  exited?: ExitedFrame
}

const NO_BYTES = new Uint8Array(0)
const NO_ADDRESS = new Uint8Array(20)

/** Collects a transaction's frames in order of entry. Inner calls to precompiles count only if they carry ether. */
function watchCalls(
  { format, includePrecompiles, moved = [] }: FrameOptions,
  { traced, budget }: TracerDeps,
  wants?: TraceSink['wants'],
): {
  readonly frames: NonNullable<RunWatcher['frames']>
  traces(): Iterable<FlatTrace>
} {
  const precompiles = new Set(includePrecompiles ? [] : precompilesOf(traced))
  if (format === 'geth')
    for (const { at, runs } of moved) {
      if (runs) precompiles.add(toHex(at))
      else precompiles.delete(toHex(at))
    }

  const calls: Call[] = []
  /** The frames from the outermost to the running one. A hidden frame is undefined. */
  const open: (Call | undefined)[] = []

  const isHidden = ({ opcode, to, value = 0n }: EnteredFrame): boolean =>
    parityTypeOf(opcode) === 'call' && value === 0n && precompiles.has(toHex(to))
  const created = new Set<Hex>()
  /**
   * Detects a SELFDESTRUCT that reth 2.5 reports with zero addresses. From Cancun on, a contract from an earlier
   * transaction that names itself as the beneficiary changes nothing (EIP-6780).
   */
  const hasNoEffect = ({ opcode, from, to }: EnteredFrame): boolean =>
    format === 'reth' &&
    opcode === FRAME_OPCODE.selfDestruct &&
    traced.spec >= SPEC.cancun &&
    !inDialect(traced.dialect, 'selfDestructToSelf') &&
    equalBytes(from, to) &&
    !created.has(toHex(from)) &&
    !open.some((call) => call && isCreation(call.entered.opcode) && equalBytes(call.entered.to, from))

  return {
    *traces() {
      for (const call of calls) yield traceOf(call, format, traced)
    },
    frames: {
      enter(frame) {
        const parent = open.at(-1)
        if (open.length > 0 && isHidden(frame)) {
          open.push(undefined)
          return
        }

        const shown = hasNoEffect(frame) ? { ...frame, from: NO_ADDRESS, to: NO_ADDRESS, value: 0n } : frame
        const isWanted = wants?.(shown) ?? true
        const entered = isWanted ? shown : { ...shown, input: NO_BYTES }

        budget.reserve(FRAME_BYTES)
        budget.hold(entered, 'input')
        const call = { entered, parent, index: parent ? parent.subtraces++ : 0, isWanted, subtraces: 0 }
        calls.push(call)
        open.push(call)
      },
      exit(exited) {
        const call = open.pop()
        if (call === undefined) return

        call.exited = call.isWanted ? exited : { ...exited, output: NO_BYTES }
        budget.hold(call.exited, 'output')
        if (isCreation(call.entered.opcode) && exited.kind === 'success') created.add(toHex(call.entered.to))
      },
    },
  }
}

/**
 * Builds the trace of one frame. A frame that succeeded has a `result`, one that halted has an `error`, and one
 * that reverted has both. A SELFDESTRUCT (`suicide`) never has a result.
 */
function traceOf(call: Call, format: TraceFormat, traced: TracedTransaction): FlatTrace {
  const { spec, dialect } = traced
  const { entered, exited, subtraces } = call
  const path: number[] = []
  for (let at = call; at.parent !== undefined; at = at.parent) path.push(at.index)

  const type = parityTypeOf(entered.opcode)
  const isGeth = format === 'geth'
  const hasStateGas = isGeth && spec >= SPEC.amsterdam && type !== 'suicide'

  const error =
    isGeth && exited?.kind === 'halt'
      ? gethHaltLabel(entered, exited, spec)
      : exited && rethErrorOf(exited, traced)
  const hasResult = exited !== undefined && type !== 'suicide' && (error === undefined || error === REVERTED)

  // The result of a creation has the address and the code. If it reverted, some nodes give it a call's result instead.
  const hasOutput = error === REVERTED && (isGeth || inDialect(dialect, 'revertedCreationOutput'))
  const isCreated = type === 'create' && !hasOutput

  return {
    type,
    action: hasStateGas
      ? { ...actionOf(entered), stateGasReservoir: quantityText(entered.reservoir) }
      : actionOf(entered),
    ...(error !== undefined && { error }),
    result: hasResult ? resultOf(exited, { created: isCreated ? entered.to : undefined, hasStateGas }) : null,
    subtraces,
    traceAddress: path.reverse(),
  }
}

function actionOf({
  opcode,
  from,
  to,
  gas,
  input,
  value = 0n,
}: EnteredFrame): Readonly<Record<string, Json>> {
  const sender = toHex(from)
  const wei = quantityText(value)
  const name = nameOf(opcode).toLowerCase()
  switch (parityTypeOf(opcode)) {
    case 'suicide':
      return { address: sender, balance: wei, refundAddress: toHex(to) }
    case 'create':
      return { from: sender, gas: quantityText(gas), init: toHex(input), value: wei, creationMethod: name }
    case 'call':
      return {
        from: sender,
        callType: name,
        gas: quantityText(gas),
        input: toHex(input),
        to: toHex(to),
        value: wei,
      }
  }
}

function resultOf(
  { gasUsed, regularGasUsed, stateGasUsed, output, reason }: ExitedFrame,
  { created, hasStateGas }: { readonly created: Uint8Array | undefined; readonly hasStateGas: boolean },
): Json {
  const gas = hasStateGas
    ? { gasUsed: quantityText(regularGasUsed), stateGasUsed: stateGasText(stateGasUsed) }
    : { gasUsed: quantityText(gasUsed) }
  return created
    ? { address: toHex(created), code: reason === 'CodeNotStored' ? '0x' : toHex(output), ...gas }
    : { ...gas, output: toHex(output) }
}

/**
 * Builds Parity's stateDiff: each account that a transaction changed, in order of address. `=` means
 * unchanged and `*` changed, with both values. In reth's format, `+` is only for a new contract whose address had no
 * ether, and only a creation counts as a change of code. `-` is never used.
 */
export function stateDiff(accounts: readonly TouchedAccount[], format: TraceFormat = 'reth'): Json {
  const diffs: (readonly [Hex, Json])[] = []
  for (const account of accounts) {
    const diff = format === 'geth' ? gethAccountDiff(account) : accountDiff(account)
    if (diff !== undefined) diffs.push([toHex(account.address), diff])
  }
  return Object.fromEntries(diffs.sort(byKey))
}

/**
 * Returns an account's entry in reth's `stateDiff`. It has none if it is unchanged, or if the transaction has
 * both created and destroyed it. Any other destroyed account is shown with its values just before the
 * deletion.
 */
function accountDiff(account: TouchedAccount): Json | undefined {
  const { before, atDeletion, isDeployed, slots } = account
  if (isDeployed && atDeletion !== undefined) return undefined

  const after = atDeletion ?? account.after
  const isNew = isDeployed && before.balance === 0n
  const changed = (from: Hex, to: Hex): Json => (isNew ? { '+': to } : { '*': { from, to } })
  const quantity = (from: bigint, to: bigint): Json =>
    from === to && !isNew ? '=' : changed(quantityText(from), quantityText(to))

  const storage = slots
    .filter((slot) => !equalBytes(slot.before, slot.after))
    .map((slot) => [toHex(slot.key), changed(toHex(slot.before), toHex(slot.after))] as const)
  const balance = quantity(before.balance, after.balance)
  const nonce = quantity(before.nonce, after.nonce)

  const isSame = balance === '=' && nonce === '=' && equalBytes(before.codeHash, after.codeHash)
  if (isSame && storage.length === 0 && atDeletion === undefined) return undefined
  const code = isDeployed ? changed(toHex(before.code), toHex(after.code)) : '='
  return { balance, code, nonce, storage: Object.fromEntries(storage.sort(byKey)) }
}

function byKey([a]: readonly [Hex, Json], [b]: readonly [Hex, Json]): number {
  return a < b ? -1 : 1
}
