/**
 * Runs the *probe* (`ethereum/evm/portable/probe.ts`) at a node's head, and compares the results with those
 * under the chain's rules. Executing blocks cannot show how the node runs calls and estimates.
 */
import type { Program } from '#ethereum/chain/call-profile.ts'
import type { Rules } from '#ethereum/chain/fork/rules.ts'
import { headerFromJson } from '#ethereum/chain/header/header-json.ts'
import { blockProbe } from '#ethereum/evm/portable/probe.ts'
import { paramsOf } from '#ethereum/evm/portable/program.ts'
import { canProbe, rulesDifferences } from '#ethereum/evm/portable/rules-differences.ts'
import { classifyError, isAboutTheServer, isMissingData } from '#ethereum/rpc/dialect/client-errors.ts'
import { Fault } from '#base/lib/fault.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { RulesEvidence } from './rules-evidence.ts'

/** The most differences that a reason names. */
const NAMED_MAX = 6
/** The most of a node's error message that the status shows. */
const REFUSAL_CHARACTERS_MAX = 200

export type ProbeOutcome =
  | { readonly kind: 'agrees' }
  /**
   * `reason` is the same at every block for as long as the node behaves the same. `refusal` is set if the
   * node has returned an error for a part of the probe, which may yet have a passing cause.
   */
  | { readonly kind: 'differs'; readonly reason: string; readonly refusal?: string | undefined }
  /** The probe has shown nothing about the rules, as after a timeout or a reorg. */
  | { readonly kind: 'unanswered'; readonly problem: string }

/** Probes the node at `head`, whose rules are `rules`. It makes eight calls in one round trip. */
export async function probeRules(
  client: Pick<ExecutionClient, 'request'>,
  head: RulesEvidence['head'],
  rules: Rules,
): Promise<ProbeOutcome> {
  if (!canProbe(rules)) return { kind: 'agrees' }

  try {
    const header = headerFromJson(head.json)
    const send = (method: string, programs: readonly Program[]): Promise<RpcOutcome[]> =>
      Promise.all(programs.map((program) => client.request(method, paramsOf(program, header))))
    const [calls, estimates] = await Promise.all([
      send('eth_call', blockProbe().programs),
      send('eth_estimateGas', Object.values(blockProbe().estimates)),
    ])

    // Conclude nothing from an error about the node's load or state, or if the node serves no call at all.
    const errors = [...calls, ...estimates].flatMap((outcome) => ('error' in outcome ? [outcome.error] : []))
    const passing = errors.find((error) => {
      const kind = classifyError(error)
      return isAboutTheServer(kind) || isMissingData(kind)
    })
    const error = passing ?? errors[0]
    const refusal = error && String(error.message).slice(0, REFUSAL_CHARACTERS_MAX)
    const servesNothing = errors.length === calls.length + estimates.length
    if (refusal !== undefined && (passing || servesNothing)) return { kind: 'unanswered', problem: refusal }

    const outputs = calls.flatMap((outcome) => resultOf(outcome) ?? [])
    if (outputs.length < calls.length)
      return { kind: 'differs', reason: 'the node refuses a call of the probe', refusal }

    const differences = rulesDifferences({ outputs, estimates: estimates.map(resultOf) }, header, rules)
    if (differences.length === 0) return { kind: 'agrees' }
    return { kind: 'differs', reason: `the node differs from the rules in ${listOf(differences)}`, refusal }
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    if (error.code === 'evm/not-portable') return { kind: 'differs', reason: error.message }
    return { kind: 'unanswered', problem: error.message }
  }
}

function resultOf(outcome: RpcOutcome): string | undefined {
  return 'result' in outcome ? String(outcome.result).toLowerCase() : undefined
}

function listOf(names: readonly string[]): string {
  const more = names.length > NAMED_MAX ? ` and ${names.length - NAMED_MAX} more` : ''
  return names.slice(0, NAMED_MAX).join(', ') + more
}
