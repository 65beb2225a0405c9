/**
 * A load generator for HTTP and WebSocket. It runs in a separate process, so that it does not count as the server's CPU time.
 * N connections, each with one request in flight, send JSON-RPC bodies round-robin. `measure` also reports
 * the CPU time of the server's processes.
 */
import { join } from 'node:path'
import { cpuSeconds, stopProcess, nextMessage, spawnNode } from './pinned-process.ts'

const ENTRY = join(import.meta.dirname, 'load-process.ts')

/** From this size on, Drover compresses a response if the caller accepts that. */
export const LARGE_RESPONSE_BYTES = 16_384

export interface LoadSpec {
  readonly host: string
  readonly port: number
  /** Default: `/` */
  readonly path?: string
  /** Whether the connections are upgraded, and the bodies sent as messages. */
  readonly webSocket?: boolean
  /** Text that a successful response has in its first 2 KiB, unless it is compressed. Default: `"result"` */
  readonly expected?: string
  readonly connections: number
  /** Request bodies, sent round-robin across all connections. */
  readonly bodies: readonly string[]
  /** Extra headers as `name: value`, in addition to host, content-type and content-length. */
  readonly headerLines?: readonly string[]
  /** Think time of each connection between a response and its next request. Default: none */
  readonly pauseMs?: number
  /** The numbers of the requests, from 0, whose responses the report includes. */
  readonly sampled?: readonly number[]
  readonly until: { readonly seconds: number } | { readonly requests: number }
}

export interface LoadReport {
  readonly requests: number
  /** The number of responses without status 200, without the expected text, or with an error in a batch. */
  readonly failures: number
  readonly firstFailure?: string
  readonly seconds: number
  readonly responseBytes: number
  /** The number of responses of at least `LARGE_RESPONSE_BYTES` that came without gzip. */
  readonly largeUncompressed: number
  readonly samples: readonly { readonly request: string; readonly response: string }[]
  readonly p50Ms: number
  readonly p99Ms: number
  readonly maxMs: number
}

export type LoadMessage =
  | { readonly kind: 'done'; readonly report: LoadReport }
  | { readonly kind: 'failed'; readonly message: string }

export interface LoadGenerator {
  /**
   * Runs a load. Only one can run at a time.
   *
   * @throws if the server is unreachable or closes a connection
   */
  run(spec: LoadSpec): Promise<LoadReport>
  close(): Promise<void>
}

/**
 * Starts the load generator process.
 *
 * @param core the CPU core to pin it to, which must differ from the server's
 */
export function startLoad({ core }: { readonly core: number }): LoadGenerator {
  const child = spawnNode(ENTRY, [], core)
  return {
    async run(spec) {
      const pending = nextMessage<LoadMessage>(child)
      child.send(spec)
      const reply = await pending
      if (reply.kind === 'failed') throw new Error(reply.message)
      return reply.report
    },
    close: () => stopProcess(child),
  }
}

/**
 * Runs a load at the host and port of a URL.
 *
 * @throws if any request fails
 */
export async function runAt(
  load: LoadGenerator,
  url: string,
  spec: Omit<LoadSpec, 'host' | 'port'>,
): Promise<LoadReport> {
  const { hostname, port } = new URL(url)
  return checked(await load.run({ ...spec, host: hostname, port: Number(port) }))
}

/**
 * Runs a load, and also measures the CPU microseconds per request of the server's processes.
 *
 * @throws if any request fails
 */
export async function measure(
  load: LoadGenerator,
  spec: LoadSpec,
  serverPids: readonly number[],
): Promise<LoadReport & { readonly us: number }> {
  const used = (): number => serverPids.reduce((sum, pid) => sum + cpuSeconds(pid), 0)
  const before = used()
  const report = checked(await load.run(spec))
  return { ...report, us: ((used() - before) * 1e6) / report.requests }
}

function checked(report: LoadReport): LoadReport {
  const { failures, requests, firstFailure } = report
  if (failures > 0)
    throw new Error(`${failures} of ${requests} requests failed; the first response: ${firstFailure}`)
  return report
}

export function median(values: readonly number[]): number {
  const sorted = values.toSorted((a, b) => a - b)
  const middle = sorted.length >> 1
  return sorted.length % 2 === 1
    ? (sorted[middle] as number)
    : ((sorted[middle - 1] as number) + (sorted[middle] as number)) / 2
}

/** Returns the nearest-rank percentile for a `share` from 0 to 1, or NaN if there are no values. */
export function percentile(values: readonly number[], share: number): number {
  return values.toSorted((a, b) => a - b)[Math.max(0, Math.ceil(values.length * share) - 1)] ?? Number.NaN
}
