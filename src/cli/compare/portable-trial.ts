/**
 * Compares portable calls before they are enabled. On a chain or fork that is not listed, a gateway forwards every
 * call, so its replies prove nothing about the replicas. Each such call is therefore also sent as
 * `drover_portableCall`, whose result is what callers would get with `--portable-calls on`.
 *
 * No caller gets that result yet, so a difference here does not fail the run.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { ESTIMATE_TOLERANCE } from '#ethereum/chain/call-profile.ts'
import type { Call, Reply } from '#ethereum/rpc/compare/calls.ts'
import { judgeOutcomes } from '#ethereum/rpc/compare/judge.ts'
import type { CallSource } from '#ethereum/rpc/compare/sources.ts'
import { runsWithNearestRules } from '#ethereum/rpc/decode/nearest-rules.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import type { Endpoint } from './endpoint.ts'

type Pair = Readonly<Record<'client' | 'gateway', Endpoint>>

/** The number of portable calls that must be equal before `on` is recommended. */
const EVIDENCE_CALLS_MIN = 100
/** A replica asks for a retry while the node has yet to probe a call's block, or to confirm its facts. */
const RETRIES = { max: 3, delayMs: 200 }
const EXAMPLE_CHARACTERS_MAX = 600

export interface TrialSummary {
  /** The calls that went to the node because portable calls are not enabled. */
  readonly forwarded: number
  /** How many of them replicas would serve with the node's result, and with another. */
  readonly same: number
  readonly different: number
  /** The first call that has differed, with both replies. */
  readonly example: { readonly call: Call; readonly client: Reply; readonly portable: Reply } | undefined
}

/** Tries the calls of one run as portable calls, and counts the outcomes. */
export class PortableTrial {
  readonly #counts = { forwarded: 0, same: 0, different: 0 }
  #example: TrialSummary['example']

  /**
   * Tries a call if the gateway has forwarded it only because portable calls are not enabled.
   *
   * @param sent.reply the node's reply
   */
  async add(call: Call, sent: { readonly reply: Reply; readonly from: CallSource | undefined }, pair: Pair) {
    if (sent.from?.reason !== 'call_unlisted' || !runsWithNearestRules(call.method)) return
    this.#counts.forwarded++

    let outcome = await tryCall(call, sent.reply, pair)

    // Ask both sides again before reporting a difference, because a reorg may have replaced the call's block.
    if (outcome.kind === 'different') {
      const [reply] = (await pair.client.send({ isBatch: false, calls: [call] })).replies
      outcome = await tryCall(call, reply as Reply, pair)
    }

    if (outcome.kind !== 'skipped') this.#counts[outcome.kind]++
    if (outcome.kind === 'different') this.#example ??= outcome.example
  }

  /** Returns undefined if no call was forwarded for that reason. */
  summary(): TrialSummary | undefined {
    return this.#counts.forwarded === 0 ? undefined : { ...this.#counts, example: this.#example }
  }
}

/** Returns the note that says whether to set `--portable-calls on`. */
export function adviseOnPortableCalls({ forwarded, same, different, example }: TrialSummary): string {
  const counts = `Portable calls are not enabled for this chain or fork, so ${forwarded} calls went to the node. Replicas would serve ${same + different} of them`

  if (example !== undefined) {
    const first = JSON.stringify(example).slice(0, EXAMPLE_CHARACTERS_MAX)
    return `${counts}, and ${different} with another result. Do not set --portable-calls on. The first: ${first}`
  }

  if (same < EVIDENCE_CALLS_MIN)
    return `${counts}, which is too few to judge. Replay at least ${EVIDENCE_CALLS_MIN} of your callers' calls and estimates with --file.`
  return `${counts}, all with the node's result. If they represent your traffic, set --portable-calls on at the masters.`
}

type TrialOutcome =
  | { readonly kind: 'same' | 'skipped' }
  | { readonly kind: 'different'; readonly example: TrialSummary['example'] }

async function tryCall(call: Call, client: Reply, { gateway }: Pair): Promise<TrialOutcome> {
  let portable = await gateway.call('drover_portableCall', call.method, call.params)
  for (let retry = 0; retry < RETRIES.max && portable.error?.code === CODE.limit; retry++) {
    await sleep(RETRIES.delayMs)
    portable = await gateway.call('drover_portableCall', call.method, call.params)
  }

  // A portable call returns or reverts. Any other error means that the node would still serve the call.
  if (portable.error !== undefined && portable.error.code !== CODE.reverted) return { kind: 'skipped' }
  if (isCloseEstimate(call, client, portable)) return { kind: 'same' }

  const { kind } = judgeOutcomes(call, client, portable)
  if (kind === 'different') return { kind, example: { call, client, portable } }
  return { kind: kind === 'same' || kind === 'known' ? 'same' : 'skipped' }
}

/** Returns whether two estimates differ by no more than the probe accepts, as those of geth and reth do. */
function isCloseEstimate({ method }: Call, client: Reply, portable: Reply): boolean {
  return (
    method === 'eth_estimateGas' &&
    Math.abs(Number(client.result) / Number(portable.result) - 1) <= ESTIMATE_TOLERANCE
  )
}
