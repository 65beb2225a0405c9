/**
 * The differential test: sends random requests to geth and Drover at the same block. It minimises each
 * difference, and reports it with a command that reproduces it.
 */
import { createPrng } from '#base/lib/prng.ts'
import {
  createNodePair,
  type By,
  type Outcome,
  type NodePair,
  type PairOptions,
  type Urls,
} from './node-pair.ts'
import { type Deviation, ON_OTHER_CHAINS } from './deviations.ts'
import type { Facts } from './facts.ts'
import { batchText, randomRequest, type Request, requestText } from './requests.ts'
import { shrinkRequest } from './shrink.ts'
import { OP_GETH_DEVIATIONS } from './op-geth-deviations.ts'

export interface DifferentialOptions extends Pick<PairOptions, 'attached' | 'deviations'> {
  readonly requests: number
  readonly seed: number | string
  /** Number of the first request. It allows a single request to be repeated. */
  readonly from?: number
  /** Restricts the run to methods whose name contains this text. */
  readonly only?: string
  /** Generates the requests. Default: `randomRequest`. */
  readonly draw?: typeof randomRequest
  readonly urls: Urls
  readonly facts: Facts
}

export interface DifferentialReport {
  readonly requested: number
  readonly different: number
  /** Requests on which the two differ on purpose. */
  readonly allowed: ReadonlyMap<Deviation, number>
}

const CONCURRENCY = 8
const SHOWN_MAX = 40
const GATEWAY_SHARE = 0.25
const BATCH_SHARE = 0.03
const BATCH_MAX = 6
/** A gateway that forwards JavaScript has no reason to differ from geth on a tracer. */
const WITH_JAVASCRIPT = { 'javascript-tracer': () => false }

/** Returns the deviations that follow from the kind of node and from what the gateway forwards. */
function deviationsOf(facts: Facts): PairOptions['deviations'] {
  if (facts.isOpGeth) return { ...ON_OTHER_CHAINS, ...OP_GETH_DEVIATIONS }
  return facts.forwards === 'all' ? WITH_JAVASCRIPT : {}
}

/** Returns the share of requests that go to the gateway instead of the replica. */
function gatewayShareOf(urls: Urls, attached: PairOptions['attached']): number {
  if (attached !== undefined) return 1
  return urls.gateway === urls.replica ? 0 : GATEWAY_SHARE
}

export async function runDifferential(
  {
    requests,
    seed,
    from = 0,
    only,
    draw = randomRequest,
    urls,
    facts,
    attached,
    deviations,
  }: DifferentialOptions,
  log: (line: string) => void,
): Promise<DifferentialReport> {
  const pair = createNodePair(urls, facts.sides, {
    deviations: { ...deviationsOf(facts), ...deviations },
    attached,
    head: facts.blocks.length - 1,
    gasCap: facts.gasCap,
  })
  const allowed = new Map<Deviation, number>()
  const shown = new Map<string, number>()
  const gatewayShare = gatewayShareOf(urls, attached)
  let different = 0
  let next = from
  const worker = async (): Promise<void> => {
    while (next < from + requests) {
      const number = next++
      const prng = createPrng(`${seed}/${number}`)
      const by: By = prng.chance(gatewayShare) ? 'gateway' : 'replica'
      const batched = prng.chance(BATCH_SHARE) ? prng.between(1, BATCH_MAX) : undefined
      const drawn = Array.from({ length: batched ?? 1 }, () => draw({ prng, facts }, only))
      const request = drawn[0] as Request
      const outcome =
        batched === undefined ? await pair.compare(request, by) : await pair.compareBatch(drawn, by)
      if (outcome.kind === 'allowed')
        allowed.set(outcome.deviation, (allowed.get(outcome.deviation) ?? 0) + 1)
      if (outcome.kind !== 'different') continue
      different++
      const kind = `${batched === undefined ? request.method : 'batch'} ${similarityKey(outcome)}`
      const alike = shown.get(kind)
      if (alike !== undefined) log(`request ${number} of the seed differs as ${alike} does`)
      if (alike !== undefined || shown.size >= SHOWN_MAX) continue
      shown.set(kind, number)
      const found = { number, by, outcome }
      log(
        batched === undefined
          ? await describeMinimised(pair, request, found, urls)
          : describeDifference(batchText(drawn), found, urls),
      )
    }
  }
  await Promise.all(Array.from({ length: CONCURRENCY }, worker))
  return { requested: requests, different, allowed }
}

type Different = Extract<Outcome, { kind: 'different' }>

/** Differences with the same cause usually look alike. Only the first of each kind is shown in full. */
function similarityKey({ what }: Different): string {
  return what.replace(/\d+|0x[0-9a-f]+/gi, '#').slice(0, 60)
}

interface Found {
  readonly number: number
  readonly by: By
  readonly outcome: Different
}

async function describeMinimised(
  pair: NodePair,
  request: Request,
  found: Found,
  urls: Urls,
): Promise<string> {
  let { outcome } = found
  const small = await shrinkRequest(request, async (smaller) => {
    const got = await pair.compare(smaller, found.by)
    if (got.kind === 'different') outcome = got
    return got.kind === 'different'
  })
  return describeDifference(requestText(small), { ...found, outcome }, urls)
}

function describeDifference(
  text: string,
  { number, by, outcome: { what, geth, ours } }: Found,
  urls: Urls,
): string {
  const body = text.replaceAll("'", String.raw`'\''`)
  return [
    `request ${number} of the seed, by the ${by}: ${what}`,
    `  geth  ${geth}`,
    `  ours  ${ours}`,
    `  for u in ${urls.geth} ${urls[by]}; do curl -s $u -H 'content-type: application/json' -d '${body}'; echo; done`,
  ].join('\n')
}
