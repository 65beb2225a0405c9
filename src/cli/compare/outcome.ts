/** Decides what a call's verdict is worth, given who answered it. A node's response always equals the node's. */
import type { Verdict } from '#ethereum/rpc/compare/judge.ts'
import { type CallSource, parseSources, SOURCES_HEADER } from '#ethereum/rpc/compare/sources.ts'
import { FORWARD_REASONS } from '#ethereum/rpc/methods/forward-reasons.ts'

export const UNKNOWN_SOURCE =
  'the response does not say who answered; a proxy must pass on the X-Drover-* headers'
const FORWARDED: CallSource = { source: 'node', reason: 'other' }
const LOCAL: CallSource = { source: 'gateway' }

/** A verdict, or `forwarded` if the replies agree but the gateway only passed that of a node or an upstream on. */
export type Outcome = Verdict | { readonly kind: 'forwarded'; readonly reason: string }

/** Counts an agreement only if Drover answered the call itself. A difference counts whoever answered. */
export function outcomeOf(verdict: Verdict, from: CallSource | undefined): Outcome {
  if (verdict.kind !== 'same' && verdict.kind !== 'known') return verdict
  if (from === undefined) return { kind: 'skipped', reason: UNKNOWN_SOURCE }

  // A replica has computed the response even if it fetched state for it, or had a dev node confirm it.
  if (from.reason === undefined || from.reason === 'fetched' || from.source === 'replica') return verdict
  return { kind: 'forwarded', reason: FORWARD_REASONS[from.reason] }
}

/**
 * Returns who answered each of `count` calls, from the headers of a gateway's response to a request with
 * `X-Drover-Explain`. The sources are undefined if the gateway's headers have not arrived.
 */
export function sourcesIn(
  headers: Readonly<Record<string, string | undefined>>,
  count: number,
): (CallSource | undefined)[] {
  const listed = parseSources(headers[SOURCES_HEADER] ?? '', count)
  if (headers['x-drover-explain'] === undefined) return listed

  // Judge the calls that are not listed by the whole request. Release 0.3.0 lists none.
  const unlisted = headers['x-drover-forwarded'] === undefined ? LOCAL : FORWARDED
  return listed.map((source) => source ?? unlisted)
}
