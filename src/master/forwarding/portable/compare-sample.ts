/** Repeats a *sample*, a call or an estimate that a replica has served, at the node, and finds the cause of a difference. */
import {
  type Culprit,
  isCloseEstimate,
  type Sample,
  type SampleOutcome,
} from '#ethereum/chain/call-profile.ts'
import { type Row, rowsOf } from '#ethereum/evm/portable/probe.ts'
import type { Clock } from '#base/io/clock.ts'
import {
  type Ask,
  type ClearResponse,
  firstDifferentRow,
  isEqual,
  refusesSender,
  responseTo,
  shorten,
} from './node-checks.ts'

/** Runs programs at the node, at the block of a sample. */
export interface Asks {
  readonly call: Ask
  readonly estimate: Ask
}

/** `text` describes a difference for the operator, with the request and both responses. */
export type SampleComparison = SampleOutcome & { readonly text?: string }

/** Compares a sample with the node's response to the same request. */
export async function compareSample(sample: Sample, asks: Asks, clock: Clock): Promise<SampleComparison> {
  const { estimate } = sample
  const request = estimate ? { ...sample, call: { ...estimate.call } } : sample
  const ask: Ask = (program) => (estimate && program === request ? asks.estimate : asks.call)(program)

  const theirs = await responseTo(request, ask, clock)
  if (!('text' in theirs)) return { kind: theirs.kind === 'unclear' ? 'abstains' : 'unclear' }
  const isClose = theirs.kind === 'result' && isCloseEstimate(theirs.text, estimate?.gas)
  if (estimate?.gas === undefined ? isEqual(sample, theirs) : isClose) return { kind: 'same' }

  const culprit = await (estimate
    ? blameEstimate(sample, asks.call, clock)
    : findCulprit(sample, theirs, ask))
  const ours = `${sample.isRevert ? 'revert' : 'result'} ${shorten(estimate?.gas ?? sample.output)}`
  const method = estimate ? 'eth_estimateGas' : 'eth_call'
  const text = `${method} ${shorten(JSON.stringify(request.call))}: the node has ${theirs.kind} ${shorten(theirs.text)}, and a replica served ${ours}`
  return { kind: 'different', culprit, isError: theirs.kind === 'error', text }
}

/** Finds the cause of an estimate's difference by making the same request as a call. */
async function blameEstimate(sample: Sample, ask: Ask, clock: Clock): Promise<Culprit> {
  const theirs = await responseTo(sample, ask, clock)
  return 'text' in theirs && !isEqual(sample, theirs)
    ? findCulprit(sample, theirs, ask)
    : { kind: 'estimate' }
}

/**
 * Finds the cause of a call's difference. It is the sender, if the node refuses every call from it. Otherwise the
 * node runs `sample.parts`, a program that calls each of the sample's callees by itself, and the cause is the
 * innermost one whose result differs. If none does, it is the recipient.
 */
async function findCulprit(sample: Sample, theirs: ClearResponse, ask: Ask): Promise<Culprit> {
  const { sender, parts } = sample
  if (sender !== undefined && (await refusesSender(sample, theirs, ask))) return { kind: 'sender' }
  if (parts === undefined) return { kind: 'recipient' }

  const outcome = await ask({ call: parts.call, overrides: { ...sample.overrides, ...parts.overrides } })
  if (!('result' in outcome)) return { kind: 'recipient' }

  // Prefer a row with another status or first word. Native code may differ in its gas and its code hash for every
  // input, but in its result only for one.
  const output = String(outcome.result).toLowerCase()
  const theirRows = rowsOf(output).map(resultIn)
  const byResult = rowsOf(parts.output).findIndex((row, i) => resultIn(row) !== theirRows[i])
  const index = byResult < 0 ? firstDifferentRow(parts.output, output) : byResult
  return index < 0 ? { kind: 'recipient' } : { kind: 'callee', index }
}

/** Returns the status, which follows the 31 bytes of the gas, and the first word of the output in a driver's row. */
function resultIn({ text, word }: Row): string {
  return `${text.slice(62, 64)} ${word}`
}
