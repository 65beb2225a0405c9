/**
 * Observes a node's dialect (ethereum/chain/dialect.ts) in its latest block, and in the traces of a call of a
 * few instructions. Each single difference from geth is a *trait*. A trait stays unobserved if the node
 * refuses the call, or its response has an unexpected form.
 */
import type { JsonObject } from '#ethereum/chain/codec/json-fields.ts'
import type { ObservedTraits } from '#ethereum/chain/dialect.ts'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'
import { systemTypeOf } from '#ethereum/chain/transaction/system-types.ts'
import { probeParityTransaction } from './probe-parity.ts'
import { type Client, firstOf, objectOf, resultOf } from './probe-results.ts'
import { NOBODY } from './probe-settings.ts'

const EMPTY_ACCOUNT = `0x${'d2'.repeat(20)}`
/** The code of the traced call. */
const CODE = [
  `0x73${EMPTY_ACCOUNT.slice(2)}31`, // reads the balance of an empty account
  '6960006000a060006000fd600052600a60166000f0', // creates a contract that emits a log and reverts
  '60006000a0', // emits a log
].join('')
/** The traced call. `NOBODY` is an unused address, which gets `CODE` through a state override. */
const CALL = { from: NOBODY, to: NOBODY, gas: '0x7a120' }

/**
 * Observes the form of transactions and receipts, and that of their traces.
 *
 * @param traceFormat the format of the node's trace_* methods, if it has them
 * @returns undefined if the latest block has no transactions
 * @throws the errors of ExecutionClient.request
 */
export async function probeTransactions(
  client: Client,
  traceFormat?: TraceFormat,
): Promise<ObservedTraits | undefined> {
  const { hash, transactions } = await fetchLatest(client)
  if (firstOf(transactions) === undefined) return undefined

  const block = objectOf(await resultOf(client, 'eth_getBlockByHash', hash, true))
  const first = objectOf(firstOf(block?.['transactions']))
  if (first === undefined) return undefined

  const traits = {
    noTransactionTimestamp: !('blockTimestamp' in first),
    ...(traceFormat === 'reth' && (await probeParityTransaction(client, first))),
  }

  // If the first transaction is an OP Stack deposit, also observe the fields that it and its receipt have.
  if (!systemTypeOf(Number(first['type']))?.isDeposit) return traits

  const receipt = objectOf(firstOf(await resultOf(client, 'eth_getBlockReceipts', hash)))
  return receipt && { ...traits, depositParity: 'yParity' in first, ordinaryDeposits: 'l1Fee' in receipt }
}

/**
 * Observes headers, and the output of the tracers and of `eth_fillTransaction`.
 *
 * @throws the errors of ExecutionClient.request
 */
export async function probeCalls(client: Client): Promise<ObservedTraits> {
  const latest = await fetchLatest(client)
  const stateOverrides = { [NOBODY]: { code: CODE } }
  const trace = (tracer: string, tracerConfig: object) =>
    resultOf(client, 'debug_traceCall', CALL, 'latest', { tracer, tracerConfig, stateOverrides })

  const unfilled = { ...CALL, nonce: '0x0', maxPriorityFeePerGas: '0x1' }
  const frame = objectOf(await trace('callTracer', { withLog: true }))
  const header = objectOf(await resultOf(client, 'eth_getHeaderByNumber', 'latest'))

  return {
    ...(header && { headerSize: 'size' in header }),
    ...prestateTraits(await trace('prestateTracer', {})),
    ...logTraits(frame),
    ...flatCallTraits(await trace('flatCallTracer', {}), frame),
    ...fillTraits(await resultOf(client, 'eth_fillTransaction', unfilled), latest),
  }
}

function prestateTraits(result: unknown): ObservedTraits {
  const prestate = objectOf(result)
  const own = objectOf(prestate?.[NOBODY])
  if (prestate === undefined || own?.['code'] !== CODE) return {}

  // Count the accounts. A tracer that lists every loaded account, even an empty one, has three: `NOBODY`,
  // `EMPTY_ACCOUNT` and the reverted contract. Any further account is a fee recipient.
  const loadedPrestate = EMPTY_ACCOUNT in prestate
  const noCallFeeRecipient = loadedPrestate && Object.keys(prestate).length === 3
  return { noCodeHash: !('codeHash' in own), loadedPrestate, noCallFeeRecipient }
}

/**
 * Observes the index of the traced call's log. It is 1 if the node also counts the earlier log of the reverted
 * contract.
 */
function logTraits(frame: JsonObject | undefined): ObservedTraits {
  const log = objectOf(firstOf(frame?.['logs']))
  if (log === undefined) return {}
  return { noLogIndex: !('index' in log), logIndexInTransaction: Number(log['index']) === 1 }
}

/**
 * Detects Parity's format of flat calls, in which the `gasUsed` of the outermost call excludes the intrinsic
 * gas. It is then lower than in `frame`, the result of `callTracer` for the same call.
 */
function flatCallTraits(result: unknown, frame: JsonObject | undefined): ObservedTraits {
  const gasUsed = objectOf(objectOf(firstOf(result))?.['result'])?.['gasUsed']
  if (gasUsed === undefined || frame === undefined) return {}
  return { parityFlatCalls: Number(gasUsed) < Number(frame['gasUsed']) }
}

function fillTraits(result: unknown, { baseFeePerGas }: JsonObject): ObservedTraits {
  const filled = objectOf(objectOf(result)?.['tx'])
  if (filled === undefined) return {}

  // Detect whether the node doubles the base fee, as geth does, after subtracting the probe's tip of 1 wei.
  // The threshold is loose, because the base fee may have changed since it was read.
  const headroom = (Number(filled['maxFeePerGas']) - 1) / Number(baseFeePerGas)
  return {
    noNullFees: !('gasPrice' in filled),
    ...(Number.isFinite(headroom) && { noFeeHeadroom: headroom < 1.5 }),
  }
}

async function fetchLatest(client: Client): Promise<JsonObject> {
  return objectOf(await resultOf(client, 'eth_getBlockByNumber', 'latest', false)) ?? {}
}
