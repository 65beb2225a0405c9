/** `drover status --watch`: the dashboard in a terminal. Without a terminal it prints one screen and exits. */
import { setTimeout as sleep } from 'node:timers/promises'
import { allowsColor } from '#cli/shared/terminal.ts'
import { obtainReports } from './collect.ts'
import { createRuntime, type Runtime } from '#cli/shared/runtime.ts'
import { runService } from '#cli/shared/service.ts'
import { logOptions } from '#cli/shared/logging.ts'
import type { OptionTable, OptionValues } from '#lib/options.ts'
import type { ClusterStatus } from '#dashboard/contract.ts'
import { followCluster } from '#dashboard/follow.ts'
import { clusterOptions } from '#dashboard/options.ts'
import { clusterConnectionOptions, type KnownMembers, prepareClusterMonitor } from './cluster.ts'
import { renderStatusView } from './status-view.ts'
import { onQuitKey, openScreen } from './screen.ts'

const DRAW_EVERY_MS = 500
/** Delay before a single screen is printed. Rates need two samples, which are taken two seconds apart. */
const WARM_UP_MS = 3_500

export const watchOptions = {
  ...clusterOptions,
  ...clusterConnectionOptions,
  // Log lines would garble the display, which shows the same information.
  logLevel: { ...logOptions.logLevel, default: 'error' },
} as const satisfies OptionTable

type WatchOptions = OptionValues<typeof watchOptions> & KnownMembers

/** Redraws the view until the user quits. @throws Fault status/no-gateway, status/no-member */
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
 * Starts monitoring the cluster. Resolves, once the first data has arrived, to a function that returns the latest
 * status.
 *
 * @throws Fault status/no-gateway, status/no-member
 */
async function startMonitoring(values: WatchOptions, runtime: Runtime): Promise<() => ClusterStatus> {
  const { scope } = runtime
  const cluster = prepareClusterMonitor(values, runtime)
  await obtainReports(cluster.settings, values)
  const firstUpdate = Promise.withResolvers<void>()
  const listener = { changed: firstUpdate.resolve, isWatched: () => true, capabilities: () => null }
  const getStatus = followCluster(cluster.settings, cluster.deps(), listener, scope)
  await Promise.race([firstUpdate.promise, scope.failed])
  return getStatus
}
