/**
 * The `X-Drover-Sources` header, in which a gateway reports who served each call of a request that has the
 * header `X-Drover-Explain`.
 *
 * `replica=0-2,4; node:old_state=3` lists each source with the positions of its calls, and with the reason if
 * they needed a node or an upstream. Groups with a reason come last, so they are the first to go if a long
 * header is truncated.
 */
import { type ForwardReason, toForwardReason } from '#ethereum/rpc/methods/forward-reasons.ts'

export const SOURCES_HEADER = 'x-drover-sources'
/** The longest header value. Proxies reject responses whose headers exceed a few KiB. */
const CHARACTERS_MAX = 1_500

export interface CallSource {
  /** Who served the call, such as `replica` or `node`. The gateway's metrics have the same label. */
  readonly source: string
  /** Present if the call, or the one whose response it shares, needed a node or an upstream. */
  readonly reason?: ForwardReason | undefined
}

/** Formats the sources of a request's calls, which are given in order. */
export function formatSources(sources: readonly CallSource[]): string {
  const rangesByLabel = new Map<string, { readonly first: number; last: number }[]>()
  for (const [position, { source, reason }] of sources.entries()) {
    const label = reason === undefined ? source : `${source}:${reason}`
    const ranges = rangesByLabel.get(label) ?? []
    const previous = ranges.at(-1)
    if (previous?.last === position - 1) previous.last = position
    else ranges.push({ first: position, last: position })
    rangesByLabel.set(label, ranges)
  }

  const groups = [...rangesByLabel].map(([label, ranges]) => {
    const texts = ranges.map(({ first, last }) => (first === last ? first : `${first}-${last}`))
    return `${label}=${texts.join()}`
  })
  const text = groups.sort((a, b) => Number(a.includes(':')) - Number(b.includes(':'))).join('; ')
  if (text.length <= CHARACTERS_MAX) return text

  return text.slice(0, CHARACTERS_MAX).replace(/[,;][^,;]*$/, '')
}

/** Returns the source of each of `count` calls, or undefined for one that the header does not list. */
export function parseSources(header: string, count: number): (CallSource | undefined)[] {
  const sources = Array<CallSource | undefined>(count).fill(undefined)
  for (const [, source = '', reason, ranges = ''] of header.matchAll(/(\w+)(?::(\w+))?=([\d,-]+)/g)) {
    const parsed = reason === undefined ? { source } : { source, reason: toForwardReason(reason) }
    for (const [, first, last = first] of ranges.matchAll(/(\d+)(?:-(\d+))?/g))
      sources.fill(parsed, Number(first), Number(last) + 1)
  }
  return sources
}
