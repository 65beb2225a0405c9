/**
 * Runs the programs of portable calls at a node, and compares its responses with those of Drover's EVM.
 *
 * A *program* is an `eth_call`, usually with state overrides, that both can run. A block's *probe* is a fixed
 * set of programs, whose results form the block's call profile. A *check* is a single program with the
 * outcome that Drover's EVM has computed for it. A *sample* is a check that repeats a call which a replica
 * has served.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { CallProfile, Comparison, Program } from '#ethereum/chain/call-profile.ts'
import { assemble } from '#ethereum/evm/portable/assemble.ts'
import { blockProbe, type ProbeCalls, programOf, rowsOf } from '#ethereum/evm/portable/probe.ts'
import {
  type NodeIdentity,
  type ProbeResults,
  profileFrom,
  profileFromShort,
} from '#ethereum/evm/portable/profile.ts'
import { paramsOf } from '#ethereum/evm/portable/program.ts'
import type { Clock } from '#base/io/clock.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import {
  classifyError,
  isAboutTheServer,
  isMissingData,
  toGethError,
} from '#ethereum/rpc/dialect/client-errors.ts'

/**
 * An error that takes longer than this proves nothing, because it may be a timeout with an unknown message.
 */
const SLOW_MS = 1_000
const SHOWN_CHARACTERS_MAX = 330

/** Makes a call at the node. @throws Fault if there is no response */
export type NodeCall = (
  method: 'eth_call' | 'eth_estimateGas',
  params: readonly unknown[],
) => Promise<RpcOutcome>
/** Runs a program at the node, at the block of a check. */
export type Ask = (program: Program) => Promise<RpcOutcome>

/**
 * The node's response to a check. `text` is the output, the revert data or the error's message. `unclear` and
 * `transient` responses prove nothing. Repeating the check would not change the former, but may change the
 * latter.
 */
export type NodeResponse =
  | { readonly kind: 'result' | 'revert' | 'error'; readonly text: string }
  | { readonly kind: 'unclear' }
  | { readonly kind: 'transient' }
export type ClearResponse = Extract<NodeResponse, { text: string }>

const UNCLEAR: NodeResponse = { kind: 'unclear' }
const TRANSIENT: NodeResponse = { kind: 'transient' }

/**
 * Probes a block at a node. All calls are sent together, so that a profile takes one round trip.
 *
 * @param known.last the node's previous profile
 * @throws Fault evm/not-portable, master/client-error, and whatever `call` throws
 */
export async function probeBlock(
  call: NodeCall,
  { number, hash }: BlockRef,
  known: NodeIdentity & { readonly last?: CallProfile | undefined } = {},
): Promise<CallProfile> {
  const results = await sendProbe(call, { number, hash }, blockProbe())
  return profileFrom(results, known, known.last)
}

/**
 * Probes a block that may have the timestamp of the previous profile, which is of the same node. It sends the short
 * probe, and the program with all snippets only if that is not enough.
 *
 * @param known.onFull is called before that program is sent
 * @throws like {@link probeBlock}
 */
export async function probeShortFirst(
  call: NodeCall,
  { number, hash }: BlockRef,
  known: NodeIdentity & { readonly last: CallProfile; readonly onFull: () => void },
): Promise<CallProfile> {
  const { programs, short } = blockProbe()
  const results = await sendProbe(call, { number, hash }, short)
  const profile = profileFromShort(results, known.last)
  if (profile !== undefined) return profile

  known.onFull()
  const output = outputOf(await call('eth_call', paramsOf(programs[0], results.block)))
  return profileFrom({ ...results, outputs: results.outputs.with(0, output) }, known, known.last)
}

async function sendProbe(call: NodeCall, block: BlockRef, { programs }: ProbeCalls): Promise<ProbeResults> {
  const estimate = (program: Program) => resultOf(call('eth_estimateGas', paramsOf(program, block)))
  const [outcomes, estimates] = await Promise.all([
    Promise.all(programs.map((program) => call('eth_call', paramsOf(program, block)))),
    Promise.all(Object.values(blockProbe().estimates).map(estimate)),
  ])
  return { block, outputs: outcomes.map(outputOf), estimates }
}

/** Returns the output of one of the probe's calls. @throws Fault master/client-error */
function outputOf(outcome: RpcOutcome): string {
  if ('result' in outcome) return String(outcome.result).toLowerCase()

  const message = `the node refused the probe: ${shorten(String(outcome.error.message))}`
  throw new Fault('master/client-error', message, { isMissing: isMissingData(classifyError(outcome.error)) })
}

/**
 * Runs a check at the node, and returns its response.
 *
 * An error other than a revert may be due to the node's limits, and not to the way it executes the program.
 * So it counts as the node's response only under two conditions. First, the node must serve a control call
 * that is as large and returns as many bytes, which rules out a size limit, whatever its error
 * message. Second, the error must recur when the check is repeated.
 */
export async function responseTo(check: Comparison, ask: Ask, clock: Clock): Promise<NodeResponse> {
  const startMs = clock.nowMs()
  const outcome = await ask(check)
  if ('result' in outcome) return hexResponse('result', outcome.result)

  const kind = classifyError(outcome.error)
  const { data = '0x', message } = toGethError('eth_call', outcome.error)

  // Handle a revert. It proves nothing if data was expected, but the node or a proxy has omitted it. An error
  // with an unknown message counts as a revert if it carries exactly the expected data.
  const isDataOmitted = data === '0x' && outcome.error.data !== '0x'
  const expectsData = check.isRevert && check.output !== '0x'
  if (kind === 'reverted') return isDataOmitted && expectsData ? UNCLEAR : hexResponse('revert', data)
  if (check.isRevert && outcome.error.data === check.output) return hexResponse('revert', check.output)

  // An error about the node's own state, or about a block that it lacks, may not recur.
  if (isAboutTheServer(kind) || isMissingData(kind)) return TRANSIENT

  // Any other error proves nothing if it may be the expected revert in unknown words, or a timeout.
  if (check.isRevert || clock.nowMs() > startMs + SLOW_MS) return UNCLEAR

  // Send the control call, which only returns as many bytes as the check should. Pad its input with zeros in
  // place of the check's other fields and its overrides.
  const { data: input = '0x', ...fields } = check.call
  const padding = '00'.repeat(JSON.stringify([fields, check.overrides]).length / 2)
  const control = programOf(assemble(`${check.output.length / 2 - 1} 0 RETURN`), {
    data: `${input}${padding}`,
  })
  if ('error' in (await ask(control))) return UNCLEAR

  // Repeat the check, to see whether the error recurs.
  const again = await ask(check)
  const hasRecurred = 'error' in again && classifyError(again.error) === kind
  return hasRecurred ? { kind: 'error', text: message } : TRANSIENT
}

/** Returns true if the node has the same outcome as Drover's EVM. */
export function isEqual({ isRevert, output }: Comparison, theirs: ClearResponse): boolean {
  return theirs.kind === (isRevert ? 'revert' : 'result') && theirs.text === output
}

/**
 * Compares two outputs of the driver, a contract that makes several calls and returns a row for each. Returns
 * the index of the first row that differs, or -1.
 */
export function firstDifferentRow(ours: string, theirs: string): number {
  const rows = rowsOf(theirs)
  return rowsOf(ours).findIndex((row, i) => row.text !== rows[i]?.text)
}

/** Returns true if a check has failed only because the node refuses its sender, even for a call to an empty contract. */
export async function refusesSender({ call }: Program, theirs: ClearResponse, ask: Ask): Promise<boolean> {
  if (theirs.kind === 'result' || call.from === undefined) return false

  const outcome = await ask(programOf('0x00', { from: call.from }))
  if ('result' in outcome) return false
  const kind = classifyError(outcome.error)
  return !isAboutTheServer(kind) && !isMissingData(kind)
}

/** Cuts a text to the length that a status line can show. */
export function shorten(text: string): string {
  return text.length > SHOWN_CHARACTERS_MAX ? `${text.slice(0, SHOWN_CHARACTERS_MAX)}…` : text
}

/** Returns a call's result in lower case, or undefined if it fails in any way. */
async function resultOf(call: Promise<RpcOutcome>): Promise<string | undefined> {
  try {
    const outcome = await call
    return 'result' in outcome ? String(outcome.result).toLowerCase() : undefined
  } catch (error) {
    if (faultCode(error) === undefined) throw error
    return undefined
  }
}

function hexResponse(kind: 'result' | 'revert', value: unknown): NodeResponse {
  const isHex = typeof value === 'string' && /^0x[\da-f]*$/i.test(value)
  return isHex ? { kind, text: value.toLowerCase() } : UNCLEAR
}
