/**
 * Decides how `drover compare` counts a call, given its *source*: who served it behind the gateway, such as a
 * replica or the node. If the gateway forwarded the call to the node, equal replies prove nothing about
 * Drover.
 */
import type { Verdict } from '#ethereum/rpc/compare/judge.ts'
import { type CallSource, parseSources, SOURCES_HEADER } from '#ethereum/rpc/compare/sources.ts'
import { FORWARD_REASONS } from '#ethereum/rpc/methods/forward-reasons.ts'

/** The reason for skipping a call whose source the gateway's response does not name. */
export const UNKNOWN_SOURCE =
  'the response does not say who answered; a proxy must pass on the X-Drover-* headers'
const FORWARDED: CallSource = { source: 'node', reason: 'other' }
const LOCAL: CallSource = { source: 'gateway' }

/**
 * How the replies of the node and the gateway compare (the `Verdict`), or `forwarded` if they agree but the
 * gateway only relayed the reply of a node or an upstream.
 */
export type Outcome = Verdict | { readonly kind: 'forwarded'; readonly reason: string }

/**
 * Returns the outcome of a call. Replies that agree, or have only a documented (`known`) difference, count
 * only if Drover served the call itself. Any other verdict stands, whoever served the call.
 */
export function outcomeOf(verdict: Verdict, from: CallSource | undefined): Outcome {
  if (verdict.kind !== 'same' && verdict.kind !== 'known') return verdict
  if (from === undefined) return { kind: 'skipped', reason: UNKNOWN_SOURCE }

  // Count the response as Drover's even if a replica fetched state for it, or had a dev node confirm it.
  if (from.reason === undefined || from.reason === 'fetched' || from.source === 'replica') return verdict
  return { kind: 'forwarded', reason: FORWARD_REASONS[from.reason] }
}

/**
 * Returns the source that served each of `count` calls, from the headers of a gateway's response to a request
 * with `X-Drover-Explain`. The sources are undefined if the response lacks these headers, as when a proxy
 * removes them.
 */
export function sourcesIn(
  headers: Readonly<Record<string, string | undefined>>,
  count: number,
): (CallSource | undefined)[] {
  const listed = parseSources(headers[SOURCES_HEADER] ?? '', count)
  if (headers['x-drover-explain'] === undefined) return listed

  // If `X-Drover-Sources` does not list a call, use the source of the request as a whole. A gateway of
  // release 0.3.0 lists no calls.
  const unlisted = headers['x-drover-forwarded'] === undefined ? LOCAL : FORWARDED
  return listed.map((source) => source ?? unlisted)
}
