/**
 * Runs `drover compare`: checks the node and the gateway, and sends both the same requests, which are
 * generated or read from a file of captured traffic.
 */
import { Fault } from '#base/lib/fault.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import { createPrng } from '#base/lib/prng.ts'
import { isHeavy } from '#ethereum/rpc/node-load/workload.ts'
import type { Request } from '#ethereum/rpc/compare/calls.ts'
import { readCapturedRequests } from './captured-requests.ts'
import { Comparison, type Observer, type Pair } from './comparison.ts'
import { Coverage } from './coverage.ts'
import { Endpoint } from './endpoint.ts'
import { type Forecast, Offload } from './forecast.ts'
import { watchMembers } from './member-cost.ts'
import { generateCalls, generateRequests, sampleBlocks } from './generated-requests.ts'
import { CLIENT_FAILED } from '#ethereum/rpc/compare/judge.ts'
import { watchNode } from './node-cost.ts'
import { outcomeOf } from './outcome.ts'
import type { TrialSummary } from './portable-trial.ts'
import { ruleProbes } from './rule-probes.ts'
import { Report, type Summary } from './tally.ts'

/**
 * The run stops once the node has failed this many requests in a row, so that it does not add to an overload.
 */
const CLIENT_FAILURES_MAX = 20
/** The report mentions the gateway's lag if it is more than this many blocks. */
const USUAL_LAG_BLOCKS = 2

type Requests = Generator<Request> | AsyncGenerator<Request>
type Values = OptionValues<typeof compareOptions>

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

/** The result of a comparison. */
export interface Run {
  readonly requests: number
  readonly firstBlock: number
  readonly summary: Summary
  /**
   * The share of the traffic that needs no node, and the cores that it takes. Present only with `--file` and
   * without `--untrusted-rules`.
   */
  readonly forecast: Forecast | undefined
  /** Present if calls went to the node because portable calls are not enabled. */
  readonly portableCalls?: TrialSummary | undefined
  readonly notes: readonly string[]
  /** Present if the run stopped early. */
  readonly abortReason: string | undefined
}

/**
 * Compares requests until they run out, the limit is reached, or the node keeps failing.
 *
 * @throws Fault compare/unreachable, compare/diverged, options/wrong-port or options/invalid, if the run cannot begin
 */
export async function runComparison(values: Values): Promise<Run> {
  const { path, rate, requestsMax, untrustedRules } = values
  const isGenerated = path === undefined && !untrustedRules
  const notes: string[] = []

  // Reach the gateway over HTTP even if its URL is a WebSocket's, because it reports who served each call in
  // HTTP headers. Both protocols share one port.
  const httpUrl = values.gatewayUrl.replace(/^ws/, 'http')
  if (httpUrl !== values.gatewayUrl) notes.push('The requests went to the gateway over HTTP.')
  const pairs = createPairs(httpUrl, values)
  const first = pairs[0] as Pair

  const coverage = new Coverage(
    isGenerated ? 'the run ended first, or recent blocks lack the data for a request' : 'no request used it',
  )
  const report = new Report(coverage)
  // For the forecast, `offload` counts which share of the captured traffic is served without the node.
  const offload = path === undefined || untrustedRules ? undefined : new Offload()

  let abortReason: string | undefined
  const observer = createObserver(report, offload, (reason) => {
    abortReason ??= reason
  })
  const mode = { ...values, isGenerated }
  const comparison = new Comparison(mode, observer)

  let source: Requests | undefined
  let requests = 0
  /** The last comparison in the queue of heavy requests, behind which the next one waits. */
  let lastHeavy = Promise.resolve()

  /** Compares requests from `source` over one pair of connections, one after the other. */
  const work = async (pair: Pair): Promise<void> => {
    while (requests < requestsMax && abortReason === undefined) {
      // Count the request before waiting for it, so that concurrent workers cannot exceed the limit.
      requests++
      const next = await source?.next()
      if (next === undefined || next.done) {
        requests--
        return
      }

      // Run generated calls that take much of a node's time or memory one at a time across all workers, to
      // limit the load on the node.
      const compare = () => comparison.compare(next.value, pair)
      const isQueued = isGenerated && next.value.calls.some(isHeavy)
      const compared = isQueued ? lastHeavy.then(compare) : compare()
      if (isQueued) lastHeavy = compared

      await compared.catch((error: unknown) => {
        if (!(error instanceof Fault)) throw error
        abortReason ??= error.message
      })
    }
  }

  try {
    await requireSameChain(first)
    const block = await comparison.commonBlock(first)
    await requireGateway(first)
    if (block.lag > USUAL_LAG_BLOCKS) notes.push(`The gateway was ${block.lag} blocks behind the node.`)
    coverage.addModules((await first.client.call('rpc_modules')).result)

    // Generate the requests from recent blocks, or read them from the file.
    const invalid = { count: 0, firstLine: 0 }
    if (path === undefined) {
      const sample = await sampleBlocks(first.client, block.number)
      const generate = untrustedRules ? generateCalls : generateRequests
      source = sample && generate(sample, createPrng(block.hash))
    } else {
      source = readCapturedRequests(path, (line) => {
        if (invalid.count === 0) invalid.firstLine = line
        invalid.count++
      })
    }
    if (untrustedRules) source = withProbes(source)

    // Send the requests. For a forecast, read the CPU times of the members and the node before and afterwards.
    const measureMembers = offload && (await watchMembers(httpUrl))
    const measureNode = offload && watchNode(values.clientUrl)
    await Promise.all(pairs.map(work))

    // Forecast nothing if the file had no request, so that the note on its lines stands out.
    let forecast: Forecast | undefined
    if (offload && measureMembers && measureNode && requests > 0) {
      const replay = { requests, rate, forwardedShare: offload.forwardedShare() }
      const [node, cores] = await Promise.all([measureNode(replay), measureMembers(replay)])
      forecast = { ...offload.summary(), cores, node }
    }

    if (invalid.count > 0)
      notes.push(
        `Lines that are too large or not JSON-RPC requests: ${invalid.count}, the first at line ${invalid.firstLine}. The file must be UTF-8, with one JSON-RPC body on each line.`,
      )
    if (path !== undefined && requests === requestsMax)
      notes.push(`The limit of --requests ${requestsMax} was reached.`)

    const summary = report.summary()
    const portableCalls = comparison.portable.summary()
    return { requests, firstBlock: block.number, summary, forecast, portableCalls, notes, abortReason }
  } finally {
    await source?.return(undefined)
    for (const { client, gateway } of pairs) {
      client.close()
      gateway.close()
    }
  }
}

/**
 * Creates the observer that records each call's result in `report` and `offload`. It calls `abort` once the
 * node has failed `CLIENT_FAILURES_MAX` requests in a row.
 */
function createObserver(
  report: Report,
  offload: Offload | undefined,
  abort: (reason: string) => void,
): Observer {
  let nodeFailures = 0
  return {
    latency: (...sample) => report.latency(...sample),
    verdict(call, verdict, { request, from, nodeMs }) {
      report.record(call, outcomeOf(verdict, from), request)
      offload?.record(call, verdict, from, nodeMs)

      // Count the node's consecutive failures by request, so only the first call of a batch counts.
      if (call !== request.calls[0]) return
      const hasNodeFailed = verdict.kind === 'skipped' && verdict.reason === CLIENT_FAILED
      nodeFailures = hasNodeFailed ? nodeFailures + 1 : 0
      if (nodeFailures >= CLIENT_FAILURES_MAX) abort(`the node failed ${nodeFailures} requests in a row`)
    },
  }
}

/** Creates one pair of connections, to the node and to the gateway at `httpUrl`, for each request in flight. */
function createPairs(httpUrl: string, values: Values): Pair[] {
  const { clientUrl, apiKey, timeoutMs } = values

  // Append the API key to the URL's path instead of replacing it, because a proxy may serve the gateway below one.
  const gatewayUrl = apiKey === undefined ? httpUrl : httpUrl.replace(/\/?(?=\?|$)/, () => `/${apiKey}`)

  // Use a single pair if transactions are replayed, because they must keep their order.
  const length = values.sendsTransactions ? 1 : values.concurrency
  return Array.from({ length }, () => ({
    client: new Endpoint(clientUrl, timeoutMs),
    gateway: new Endpoint(gatewayUrl, timeoutMs),
  }))
}

/** Yields the calls that test each opcode and precompile of the EVM, and then `requests`. */
async function* withProbes(requests: Requests | undefined): AsyncGenerator<Request> {
  for (const call of ruleProbes()) yield { isBatch: false, calls: [call] }
  yield* requests ?? []
}

/**
 * Rejects a comparison of the node with itself, which would always pass. That mistake is easy to make,
 * because a node and a gateway both default to port 8545.
 *
 * @throws Fault options/wrong-port
 */
export async function requireGateway({ client, gateway }: Pair): Promise<void> {
  const askBoth = (method: string) => Promise.all([client.call(method), gateway.call(method)])

  const [{ result: nodeVersion }, { result: version }] = await askBoth('web3_clientVersion')
  if (typeof version !== 'string' || version !== nodeVersion) return

  // A gateway without replicas passes on the node's version, but never forwards Drover's own methods.
  const [atNode, atGateway] = await askBoth('drover_status')
  if (atGateway.error === undefined || atGateway.error.message !== atNode.error?.message) return

  throw new Fault(
    'options/wrong-port',
    `--gateway is the node ${JSON.stringify(version)}, not a gateway: use the URL that drover dev or drover gateway prints`,
  )
}

/** Rejects a node and a gateway that report different chain IDs. @throws Fault compare/diverged */
async function requireSameChain({ client, gateway }: Pair): Promise<void> {
  const [nodeReply, gatewayReply] = await Promise.all([
    client.call('eth_chainId'),
    gateway.call('eth_chainId'),
  ])
  const nodeChain = Number(nodeReply.result ?? Number.NaN)
  const gatewayChain = Number(gatewayReply.result ?? Number.NaN)

  // Ignore a side that does not respond, because the lookup of the common block reports that next.
  if (Number.isNaN(nodeChain) || Number.isNaN(gatewayChain)) return

  if (nodeChain !== gatewayChain)
    throw new Fault(
      'compare/diverged',
      `the node is on chain ${nodeChain}, but the gateway is on chain ${gatewayChain}: check both addresses`,
    )
}
