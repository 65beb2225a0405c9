/** Test fixture for the verdict cases (cases.ts): a cluster of seven members with an open dashboard. */
import { join } from 'node:path'
import { followDashboardStatus, fetchDashboardStatus } from '#test/support/dashboard-status.ts'
import type { Verdict } from '#cluster/status/contract.ts'
import { openRig, type Rig } from './rig.ts'
import { mountSmallDisk, type SmallDisk, smallDisksMissing } from '#test/support/small-disk.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { waitFor } from '#test/support/wait.ts'

const BLOCK_TIME_MS = 1_000
export const TRIM_SECRET = 'of operators alone'
/** Timeout for any step, generous enough for a busy machine. */
export const TIMEOUT_MS = 120_000
const DISK_MB = 48

export interface VerdictFixture extends Rig {
  readonly page: DashboardClient
  /** The disk of r1, or undefined if this machine cannot mount one. */
  readonly disk: SmallDisk | undefined
}

export async function openVerdictFixture(): Promise<VerdictFixture> {
  let disk: SmallDisk | undefined
  const rig = await openRig({
    blockTimeMs: BLOCK_TIME_MS,
    masters: 2,
    replicas: 3,
    clientFlags: ['--disable-code-size-limit'],
    hostOptions: ['--trim-secret', TRIM_SECRET],
    gatewayOptions: ['--id', 'gateway', '--follow-node', 'never'],
    prepare(dir) {
      if (smallDisksMissing() === undefined) disk = mountSmallDisk(join(dir, 'r1'), DISK_MB)
    },
    unmount: () => disk?.unmount(),
  })
  try {
    const page = await openDashboard(['--gateway', rig.cluster.gateway.url])
    return { ...rig, page, disk, close: () => page.close().then(rig.close) }
  } catch (error) {
    await rig.close()
    throw error
  }
}

export interface DashboardClient {
  /**
   * Waits for the first verdict from now on with this title and effect.
   *
   * @throws on timeout, listing the verdicts that appeared instead
   */
  waitForVerdict(title: RegExp, effect?: RegExp): Promise<Verdict>
  close(): Promise<void>
}

/** Starts a dashboard, and reads its stream as a browser does. */
export async function openDashboard(args: readonly string[]): Promise<DashboardClient> {
  const dashboard = new DroverProcess('dashboard', '--port', '0', ...args)
  const { url } = (await dashboard.start(TIMEOUT_MS)) as { readonly url: string }
  const closed = new AbortController()
  const verdicts = [(await fetchDashboardStatus(url)).verdict]
  const reading = followDashboardStatus(url, ({ verdict }) => verdicts.push(verdict), {
    signal: closed.signal,
  })
  return {
    async waitForVerdict(title, effect = /^/) {
      verdicts.splice(0, verdicts.length - 1)
      try {
        return await waitFor(`${title} and ${effect}`, TIMEOUT_MS, () =>
          verdicts.find((one) => title.test(one.title) && effect.test(one.effect)),
        )
      } catch (cause) {
        const shown = new Set(verdicts.map((one) => `${one.title}. ${one.effect}`))
        throw new Error(`the dashboard showed: ${[...shown].join('\n')}`, { cause })
      }
    },
    async close() {
      closed.abort()
      await reading
      await dashboard.stop()
    },
  }
}
