/** `drover status --watch`: the dashboard in a terminal. Without a terminal it prints one screen and exits. */
import { setTimeout as sleep } from 'node:timers/promises'
import { allowsColor } from '#cli/shared/terminal.ts'
import { fetchStatus } from './status.ts'
import { createRuntime, type Runtime } from '#cli/shared/runtime.ts'
import { runService } from '#cli/shared/service.ts'
import { logOptions } from '#cli/shared/logging.ts'
import type { OptionTable, OptionValues } from '#lib/options.ts'
import type { ClusterStatus } from '#dashboard/contract.ts'
import { followCluster } from '#dashboard/follow.ts'
import { clusterOptions } from '#dashboard/options.ts'
import { readDashboardToken, tokenOptions } from './access.ts'
import { clusterConnectionOptions, prepareClusterMonitor } from './cluster.ts'
import { renderStatusView } from './status-view.ts'
import { markIfStale, followDashboardStatus, fetchDashboardStatus } from './remote-status.ts'
import { onQuitKey, openScreen } from './screen.ts'

const DRAW_EVERY_MS = 500
/** Delay before a single screen is printed. Rates need two samples, which are taken two seconds apart. */
const WARM_UP_MS = 3_500

export const watchOptions = {
  dashboardUrl: {
    flag: 'dashboard',
    type: 'text',
    address: 'dashboard',
    value: 'url',
    group: 'Cluster',
    help: 'With --watch, read from a running dashboard instead of querying the cluster',
  },
  ...tokenOptions,
  ...clusterOptions,
  ...clusterConnectionOptions,
  // Log lines would garble the display, which shows the same information.
  logLevel: { ...logOptions.logLevel, default: 'error' },
} as const satisfies OptionTable

type WatchOptions = OptionValues<typeof watchOptions>

/** Redraws the view until the user quits. @throws Fault status/no-gateway, dashboard/unreachable */
export async function watchCluster(values: WatchOptions): Promise<void> {
  const runtime = createRuntime('status', values)
  const { scope, clock } = runtime
  if (!process.stdout.isTTY || process.env['TERM'] === 'dumb') return printOnce(values, runtime)
  await runService(
    runtime,
    async () => {
      const getStatus = await startMonitoring(values, runtime)
      const screen = openScreen(process.stdout, { color: allowsColor() })
      scope.defer(() => screen.close())
      if (process.stdin.isTTY)
        scope.defer(onQuitKey(process.stdin, () => process.kill(process.pid, 'SIGINT')))
      scope.spawn('draw', async (signal) => {
        for (;;) {
          screen.draw(renderStatusView(getStatus()))
          await clock.sleep(DRAW_EVERY_MS, signal)
        }
      })
      return {}
    },
    { report: 'afterStop' },
  )
}

async function printOnce(values: WatchOptions, runtime: Runtime): Promise<void> {
  try {
    const getStatus = await startMonitoring(values, runtime)
    await sleep(WARM_UP_MS)
    process.stdout.write(`${renderStatusView(getStatus()).join('\n')}\n`)
  } finally {
    await runtime.scope.close()
  }
}

/**
 * Starts monitoring the cluster, directly or through a running dashboard. Resolves, once the first data has
 * arrived, to a function that returns the latest status.
 *
 * @throws Fault status/no-gateway, dashboard/unreachable
 */
async function startMonitoring(values: WatchOptions, runtime: Runtime): Promise<() => ClusterStatus> {
  const { clock, scope } = runtime
  const { dashboardUrl } = values
  if (dashboardUrl !== undefined) {
    const token = readDashboardToken(values)
    let last = await fetchDashboardStatus(dashboardUrl, token)
    let receivedMs = clock.nowMs()
    const onStatus = (status: ClusterStatus): void => {
      last = status
      receivedMs = clock.nowMs()
    }
    scope.spawn('follow the dashboard', (signal) =>
      followDashboardStatus(dashboardUrl, onStatus, { signal, token }),
    )
    return () => markIfStale(last, clock.nowMs() - receivedMs)
  }
  const cluster = prepareClusterMonitor(values, runtime)
  await fetchStatus(values.gatewayUrl)
  const firstUpdate = Promise.withResolvers<void>()
  const listener = { changed: firstUpdate.resolve, isWatched: () => true, capabilities: () => null }
  const getStatus = followCluster(cluster.settings, cluster.deps(), listener, scope)
  await Promise.race([firstUpdate.promise, scope.failed])
  return getStatus
}
