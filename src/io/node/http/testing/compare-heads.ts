/**
 * Differential test of Drover's head parser against llhttp on mutated heads. Drover's parser may reject more,
 * but must never accept a head that llhttp rejects. It must not see a different body or number of requests,
 * or keep the connection open longer.
 */
import { readRequestHead } from '#io/node/http/message/request-head.ts'
import { parseWithLlhttp } from './llhttp.ts'
import { headsFrom } from './mutated-heads.ts'

export interface Comparison {
  readonly acceptedByBoth: number
  readonly rejectedByBoth: number
  readonly rejectedByUs: number
  /** Seed and bytes of each forbidden difference. */
  readonly differences: readonly string[]
}

const DIFFERENCES_MAX = 10
const HEADERS_MAX = 100
/** A mutated length may exceed this. Such a body is not sent, and only the head is compared. */
const BODY_BYTES_MAX = 10_000

export function compareHeads(count: number, seed: number): Comparison {
  const next = headsFrom(seed)
  let acceptedByBoth = 0
  let rejectedByBoth = 0
  let rejectedByUs = 0
  const differences: string[] = []
  for (let i = 0; i < count && differences.length < DIFFERENCES_MAX; i++) {
    const bytes = next()
    const end = bytes.indexOf('\r\n\r\n')
    if (end < 0) continue
    const ours = readRequestHead(bytes, 0, end, { headersMax: HEADERS_MAX })
    const body = typeof ours === 'number' ? 'hi' : 'x'.repeat(Math.min(ours.length, BODY_BYTES_MAX))
    const chunked = typeof ours !== 'number' && ours.chunked
    const sent = chunked ? '2\r\nhi\r\n0\r\n\r\n' : body
    const theirs = parseWithLlhttp(Buffer.concat([bytes.subarray(0, end + 4), Buffer.from(sent)]))
    if (typeof ours === 'number') {
      if (theirs.rejected) rejectedByBoth++
      else rejectedByUs++
      continue
    }
    const problem = theirs.rejected
      ? 'accepted by Drover, rejected by llhttp'
      : theirs.upgrade || (typeof ours !== 'number' && ours.length > BODY_BYTES_MAX)
        ? undefined // after an upgrade llhttp leaves the rest to the other protocol
        : describeDifference(ours.keepAlive, chunked ? 'hi' : body, theirs)
    if (problem === undefined) acceptedByBoth++
    else differences.push(`seed ${seed}, head ${i}: ${problem}: ${JSON.stringify(bytes.toString('latin1'))}`)
  }
  return { acceptedByBoth, rejectedByBoth, rejectedByUs, differences }
}

function describeDifference(
  keepAlive: boolean,
  body: string,
  theirs: ReturnType<typeof parseWithLlhttp>,
): string | undefined {
  if (theirs.messages !== 1) return `llhttp parsed ${theirs.messages} requests`
  if (theirs.body !== body) return `llhttp parsed a different body: ${theirs.body}`
  if (keepAlive && !theirs.keepAlive) return 'Drover would keep alive a connection that llhttp closes'
  return undefined
}
