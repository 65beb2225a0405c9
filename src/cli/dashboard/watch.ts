/** `drover status --watch`: redraws the status in a terminal. */
import { allowsColor } from '#cli/shared/terminal.ts'
import { obtainReports } from './collect.ts'
import { createRuntime } from '#cli/shared/runtime.ts'
import { runService } from '#cli/shared/service.ts'
import { logOptions } from '#cli/shared/logging.ts'
import type { OptionTable, OptionValues } from '#lib/options.ts'
import { type ClusterSettings, followCluster } from '#dashboard/follow.ts'
import { clusterOptions } from '#dashboard/options.ts'
import { clusterDeps } from './cluster.ts'
import { renderStatus } from './status.ts'
import { LEVEL_SYMBOLS, onQuitKey, openScreen } from './screen.ts'
import { secretOptions } from '#cli/shared/secret.ts'
import { tlsOptions } from '#cli/shared/tls.ts'
import { wrap } from '#cli/shared/options/help.ts'

export const watchOptions = {
  ...clusterOptions,
  ...secretOptions,
  ...tlsOptions,
  ...logOptions,
  // Log lines would garble the display, which shows the same information.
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
      await obtainReports(values, values)
      const screen = openScreen(process.stdout, { color: allowsColor() })
      scope.defer(() => screen.close())
      if (process.stdin.isTTY)
        scope.defer(onQuitKey(process.stdin, () => process.kill(process.pid, 'SIGINT')))
      const changed = (): void => {
        const [first, ...rest] = renderStatus(view()).split('\n')
        const verdict = wrap(`${LEVEL_SYMBOLS[view().status.verdict.level]} ${first}`, process.stdout.columns)
        screen.draw([...verdict.split('\n'), ...rest])
      }
      const subscriber = { changed, isWatched: () => true, capabilities: () => null }
      const view = followCluster(values, clusterDeps(values.gatewayUrl, runtime), subscriber, scope)
      return {}
    },
    { report: 'afterStop' },
  )
}
