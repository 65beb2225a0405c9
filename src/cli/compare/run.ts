/** Runs a comparison: checks both sides, and sends them generated or captured requests. */
import { Fault } from '#base/lib/fault.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import { createPrng } from '#base/lib/prng.ts'
import { isHeavy } from '#ethereum/rpc/node-load/workload.ts'
import type { Request } from '#ethereum/rpc/compare/calls.ts'
import { readCapturedRequests } from './captured-requests.ts'
import { Comparison, type Pair } from './comparison.ts'
import { Coverage } from './coverage.ts'
import { Endpoint } from './endpoint.ts'
import { coresAt, fetchCpuTimes, type Forecast, Offload } from './forecast.ts'
import { generateCalls, generateRequests, sampleBlocks } from './generated-requests.ts'
import { CLIENT_FAILED } from '#ethereum/rpc/compare/judge.ts'
import { outcomeOf } from './outcome.ts'
import { ruleProbes } from './rule-probes.ts'
import { Report, type Summary } from './tally.ts'

/** The run stops after this many calls in a row that the node has failed, so that it does not add to an overload. */
const CLIENT_FAILURES_MAX = 20
type Requests = Generator<Request> | AsyncGenerator<Request>

export const compareOptions = {
  clientUrl: {
    flag: 'client',
    type: 'text',
    address: 'client',
    required: true,
    secret: 'url',
    value: 'url',
    help: 'Node: ipc:PATH, ws:// or http://',
  },
  gatewayUrl: {
    flag: 'gateway',
    type: 'text',
    address: 'gateway-rpc',
    required: true,
    secret: 'url',
    value: 'url',
    help: 'Gateway: http:// or https://',
  },
  apiKey: { flag: 'api-key', type: 'text', secret: 'value', value: 'key', help: 'API key for the gateway' },
  path: {
    flag: 'file',
    type: 'text',
    value: 'file',
    help: 'Replay the requests in this file, one JSON-RPC body per line; - reads standard input (default: generate requests for every method and tracer from recent blocks)',
  },
  rate: {
    flag: 'rate',
    type: 'integer',
    default: '1000',
    min: 1,
    max: 10_000_000,
    help: 'Forecast the cores for this many requests of --file per second. It does not pace the replay',
  },
  requestsMax: {
    flag: 'requests',
    type: 'integer',
    default: '1000',
    min: 1,
    max: 1_000_000,
    help: 'Stop after this many requests. A batch counts as one',
  },
  concurrency: {
    flag: 'concurrency',
    type: 'integer',
    default: '4',
    min: 1,
    max: 64,
    help: 'Requests in flight at each side',
  },
  timeoutMs: {
    flag: 'timeout',
    type: 'duration',
    default: '60s',
    min: 100,
    max: 3_600_000,
    help: 'Timeout of a request',
  },
  sendsTransactions: {
    flag: 'send-transactions',
    type: 'switch',
    help: 'Also replay the signed transactions in --file, one request at a time. They are broadcast and may be mined',
  },
  untrustedRules: {
    flag: 'untrusted-rules',
    type: 'switch',
    help: 'Compare only calls, which replicas run under the nearest rules although these are not trusted, and say whether to set --trust-rules-at',
  },
  showsSummary: {
    flag: 'summary',
    type: 'switch',
    help: 'Also print the counts and latency of each method and the methods that were not compared, and shorten no list',
  },
  json: { flag: 'json', type: 'switch', help: 'Print JSON' },
} as const satisfies OptionTable

export interface Run {
  readonly requests: number
  readonly firstBlock: number
  readonly summary: Summary
  /** Present if captured traffic was replayed as callers send it. */
  readonly forecast: Forecast | undefined
  readonly notes: readonly string[]
  /** Present if the run stopped early. */
  readonly abortReason: string | undefined
}

/**
 * Compares requests until they run out, the limit is reached, or the node keeps failing.
 *
 * @throws Fault compare/unreachable, compare/diverged, options/wrong-port or options/invalid, if the run cannot begin
 */
export async function runComparison(values: OptionValues<typeof compareOptions>): Promise<Run> {
  const { path, rate, requestsMax, timeoutMs, apiKey } = values
  const notes: string[] = []

  // Use HTTP, which shares its port with WebSockets, because only there does a gateway say who answered.
  const httpUrl = values.gatewayUrl.replace(/^ws/, 'http')
  if (httpUrl !== values.gatewayUrl) notes.push('The requests went to the gateway over HTTP.')

  // A proxy may serve the gateway below a path.
  const gatewayUrl = apiKey === undefined ? httpUrl : httpUrl.replace(/\/?(?=\?|$)/, () => `/${apiKey}`)
  const connect = (): Pair => ({
    client: new Endpoint(values.clientUrl, timeoutMs),
    gateway: new Endpoint(gatewayUrl, timeoutMs),
  })
  // Transactions must keep their order.
  const pairs = Array.from({ length: values.sendsTransactions ? 1 : values.concurrency }, connect)
  const first = pairs[0] as Pair
  const isGenerated = path === undefined && !values.untrustedRules
  const coverage = new Coverage(
    isGenerated ? 'the run ended first, or recent blocks lack the data for a request' : 'no request used it',
  )
  const report = new Report(coverage)
  const offload = path === undefined || values.untrustedRules ? undefined : new Offload()
  const invalid = { count: 0, firstLine: 0 }
  let requests = 0
  let clientFailures = 0
  let abortReason: string | undefined
  const mode = { ...values, isGenerated }
  const comparison = new Comparison(mode, {
    latency: (...sample) => report.latency(...sample),
    verdict(call, verdict, { request, from }) {
      report.record(call, outcomeOf(verdict, from), request)
      offload?.record(call, verdict, from)

      if (call !== request.calls[0]) return
      clientFailures = verdict.kind === 'skipped' && verdict.reason === CLIENT_FAILED ? clientFailures + 1 : 0
      if (clientFailures >= CLIENT_FAILURES_MAX)
        abortReason ??= `the node failed ${clientFailures} requests in a row`
    },
  })
  let source: Requests | undefined
  let lastHeavy = Promise.resolve()
  const work = async (pair: Pair): Promise<void> => {
    while (requests < requestsMax && abortReason === undefined) {
      requests++
      const next = await source?.next()
      if (next?.done !== false) return void requests--
      const compare = () => comparison.compare(next.value, pair)
      // Generated heavy calls run one at a time.
      const isQueued = isGenerated && next.value.calls.some(isHeavy)
      await (isQueued ? (lastHeavy = lastHeavy.then(compare)) : compare()).catch((error: unknown) => {
        if (!(error instanceof Fault)) throw error
        abortReason ??= error.message
      })
    }
  }
  try {
    await requireSameChain(first)
    const block = await comparison.commonBlock(first)
    await requireGateway(first)
    if (block.lag > 2) notes.push(`The gateway was ${block.lag} blocks behind the node.`)
    coverage.addModules((await first.client.call('rpc_modules')).result)
    const sample = path === undefined ? await sampleBlocks(first.client, block.number) : undefined
    const given =
      path === undefined
        ? sample && (values.untrustedRules ? generateCalls : generateRequests)(sample, createPrng(block.hash))
        : readCapturedRequests(path, (line) => invalid.count++ === 0 && (invalid.firstLine = line))
    source = values.untrustedRules ? withProbes(given) : given

    const before = offload && (await fetchCpuTimes(httpUrl))
    await Promise.all(pairs.map(work))
    const after = before && (await fetchCpuTimes(httpUrl))
    const forecast = offload && { ...offload.summary(), cores: coresAt({ requests, rate }, before, after) }

    if (invalid.count > 0)
      notes.push(
        `Lines that are not JSON-RPC requests: ${invalid.count}, the first at line ${invalid.firstLine}.`,
      )
    if (path !== undefined && requests === requestsMax)
      notes.push(`The limit of --requests ${requestsMax} was reached.`)
    return { requests, firstBlock: block.number, summary: report.summary(), forecast, notes, abortReason }
  } finally {
    await source?.return(undefined)
    for (const { client, gateway } of pairs) [client, gateway].forEach((side) => side.close())
  }
}

async function* withProbes(requests: Requests | undefined): AsyncGenerator<Request> {
  for (const call of ruleProbes()) yield { isBatch: false, calls: [call] }
  yield* requests ?? []
}

/**
 * Rejects a comparison of the node with itself, which would always pass. Both default to port 8545.
 * @throws Fault options/wrong-port
 */
async function requireGateway({ client, gateway }: Pair): Promise<void> {
  const [theirs, { result: ours }] = await Promise.all([
    client.call('web3_clientVersion'),
    gateway.call('web3_clientVersion'),
  ])
  if (typeof ours === 'string' && ours === theirs.result && !ours.startsWith('drover/'))
    throw new Fault(
      'options/wrong-port',
      `--gateway is the node ${JSON.stringify(ours)}, not a gateway: use the URL that drover dev or drover gateway prints`,
    )
}

/** @throws Fault compare/diverged */
async function requireSameChain({ client, gateway }: Pair): Promise<void> {
  const [theirs, ours] = (await Promise.all([client.call('eth_chainId'), gateway.call('eth_chainId')])).map(
    ({ result }) => Number(result ?? Number.NaN),
  )
  // A side that does not answer is reported by the next step.
  if (theirs !== ours && !Number.isNaN(theirs) && !Number.isNaN(ours))
    throw new Fault(
      'compare/diverged',
      `the node is on chain ${theirs}, but the gateway is on chain ${ours}: check both addresses`,
    )
}
