/** Builds the connections through which `drover dashboard` and `drover status --watch` monitor a cluster. */
import type { ClusterContext } from '#cli/cluster-file/machine.ts'
import { feedChain } from '#cli/feed/address.ts'
import { createSocketClient } from '#cli/shared/client-address.ts'
import { resolveChainId, feedOpener, feedOptions } from '#cli/shared/feed.ts'
import type { Runtime } from '#cli/shared/runtime.ts'
import { logOptions } from '#cli/shared/logging.ts'
import { Fault } from '#lib/fault.ts'
import { createHttpClient } from '#io/node/http/client.ts'
import { findListenerPid } from '#io/node/process/listener.ts'
import { processUsage } from '#io/node/process/usage.ts'
import type { HttpClient } from '#io/net/http.ts'
import type { OptionTable, OptionValues } from '#lib/options.ts'
import type { ClusterDeps, ClusterSettings } from '#dashboard/follow.ts'
import type { ClusterOptions } from '#dashboard/options.ts'
import { type ExpectedMember, REPORTING_ROLES } from '#dashboard/reports/member-report.ts'
import { createExecutionClient } from '#master/client/client.ts'

const CLIENT_TIMEOUT_MS = 2_000

/** Options for connecting to the cluster's processes. */
export const clusterConnectionOptions = {
  chain: feedChain,
  ...feedOptions,
  ...logOptions,
} as const satisfies OptionTable

export type KnownMembers = Pick<ClusterSettings, 'seeds' | 'expected'>

/** Lists the members that a cluster file describes. */
export function expectedMembers(cluster: ClusterContext | undefined): ExpectedMember[] {
  return (cluster?.file.machines ?? []).flatMap((machine) =>
    machine.processes.flatMap(({ role: given, address, options }) => {
      const role = REPORTING_ROLES.find((each) => each === given)
      return role === undefined || address === undefined
        ? []
        : { name: options['id']?.text ?? role, role, address, isLocal: machine === cluster?.machine }
    }),
  )
}

/**
 * Validates the options and returns the settings of the cluster monitor. `deps` creates the network clients,
 * which close with the runtime's scope.
 *
 * @throws Fault options/*
 */
export function prepareClusterMonitor(
  values: ClusterOptions & OptionValues<typeof clusterConnectionOptions> & KnownMembers,
  runtime: Runtime,
): { readonly settings: ClusterSettings; readonly deps: () => ClusterDeps } {
  const { feed, chain, clientUrl } = values
  const openLog =
    feed === undefined
      ? undefined
      : feedOpener(feed, values, { chainId: resolveChainId({ feed, chain }), mayCreate: false })
  return {
    settings: {
      gatewayUrl: values.gatewayUrl.replace(/\/$/, ''),
      seeds: values.seeds,
      expected: values.expected,
      secret: runtime.secret,
      metrics: parseMetricsUrls(values.metrics),
    },
    deps() {
      const http = createHttpClient()
      runtime.scope.defer(() => http.close())
      return {
        ...runtime,
        http,
        openLog,
        webSocket: createSocketClient(),
        client: clientUrl === undefined ? undefined : connectTo(clientUrl, http, runtime),
        readClient: clientUrl === undefined ? () => undefined : createUsageReader(clientUrl),
      }
    },
  }
}

/** Parses the `NAME=URL` pairs of `--metrics`. @throws Fault options/invalid */
function parseMetricsUrls(pairs: readonly string[]): ReadonlyMap<string, string> {
  return new Map(
    pairs.map((pair) => {
      const [, name, url] = /^([^=]+)=(https?:\/\/[^/]+)\/?$/.exec(pair) ?? []
      if (name !== undefined && url !== undefined) return [name, url]
      throw new Fault(
        'options/invalid',
        `invalid --metrics entry "${pair}": expected NAME=URL, such as r1=http://127.0.0.1:8555`,
      )
    }),
  )
}

function connectTo(url: string, http: HttpClient, { clock, random, log }: Runtime) {
  const deps = { clock, random, http, webSocket: createSocketClient(), log }
  return createExecutionClient({ url, timeoutMs: CLIENT_TIMEOUT_MS }, deps)
}

/**
 * Returns a function that samples the CPU and memory usage of an execution client on this machine from the
 * operating system. The samples use the names of Drover's own metrics.
 */
function createUsageReader(url: string): () => ReadonlyMap<string, number> | undefined {
  let pid: number | undefined
  return () => {
    pid ??= findListenerPid(url)
    const usage = pid === undefined ? undefined : processUsage(pid)
    if (usage === undefined) {
      pid = undefined
      return undefined
    }
    return new Map([
      ['process_cpu_seconds_total', usage.cpuSeconds],
      ['drover_memory_anonymous_bytes', usage.memoryBytes],
    ])
  }
}
