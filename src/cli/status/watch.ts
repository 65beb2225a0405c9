/** `drover status --watch`: redraws the status in a terminal. */
import { allowsColor } from '#service/runtime/output/terminal.ts'
import { obtainReports } from '#service/dashboard/collect.ts'
import { createRuntime } from '#service/runtime/runtime.ts'
import { runService } from '#service/runtime/lifecycle/service.ts'
import { logOptions } from '#service/runtime/output/logging.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import { type ClusterSettings, followCluster } from '#cluster/status/follow.ts'
import { clusterOptions } from '#cluster/status/options.ts'
import { clusterDeps } from '#service/dashboard/cluster.ts'
import { renderStatus } from './status.ts'
import { LEVEL_SYMBOLS, onQuitKey, openScreen } from './screen.ts'
import { secretOptions } from '#service/runtime/credentials/secret.ts'
import { tlsOptions } from '#service/runtime/credentials/tls.ts'
import { wrap } from '#cli/help.ts'

export const watchOptions = {
  ...clusterOptions,
  ...secretOptions,
  ...tlsOptions,
  ...logOptions,
  // Log only errors by default, because log lines would garble the display, which shows the same information.
  logLevel: { ...logOptions.logLevel, default: 'error' },
} as const satisfies OptionTable

type WatchOptions = OptionValues<typeof watchOptions> & ClusterSettings

/** Redraws the view until the user quits. @throws Fault status/no-gateway, status/no-member */
export async function watchCluster(values: WatchOptions): Promise<void> {
  const runtime = createRuntime('status', values)
  const { scope } = runtime

  await runService(
    runtime,
    async () => {
      // Fail before the screen is switched if the cluster is unreachable.
      await obtainReports(values, values)

      const screen = openScreen(process.stdout, { color: allowsColor() })
      scope.defer(() => screen.close())
      if (process.stdin.isTTY)
        scope.defer(onQuitKey(process.stdin, () => process.kill(process.pid, 'SIGINT')))

      const changed = (): void => {
        const [first, ...rest] = renderStatus(view()).split('\n')
        const headline = wrap(
          `${LEVEL_SYMBOLS[view().status.verdict.level]} ${first}`,
          process.stdout.columns,
        )
        screen.draw([...headline.split('\n'), ...rest])
      }

      const subscriber = { changed, isWatched: () => true, capabilities: () => null }
      const view = followCluster(values, clusterDeps(values.gatewayUrl, runtime), subscriber, scope)
      return {}
    },
    { report: 'afterStop' },
  )
}
