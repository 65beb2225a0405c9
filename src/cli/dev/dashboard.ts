/**
 * Starts the dashboard of a dev cluster and executes its fault-injection commands: killing a member, or
 * triggering a reorg on anvil.
 */
import { Fault } from '#lib/fault.ts'
import type { DevCommand } from '#dashboard/page/dev-commands.ts'
import { freePortFrom } from './free-port.ts'
import { offerOrders } from './orders.ts'
import type { StartedRoles } from './roles.ts'
import type { Child } from './supervisor.ts'

/** Depth of a triggered reorg. It must not reach anvil's finalized block. */
const BLOCKS_REPLACED = 3

/**
 * Starts the dashboard process on the first free port at or above `options.port`.
 *
 * @returns the dashboard's URL
 * @throws Fault net/port-in-use
 */
export async function startDevDashboard(
  place: {
    readonly port: number
    readonly gateway: string
    /** An example request to paste into a terminal. */
    readonly request: string
  },
  parts: {
    readonly start: (name: string, ...args: string[]) => Child
    readonly roles: StartedRoles
    readonly replaceBlocks: ((count: number) => Promise<void>) | undefined
  },
): Promise<string> {
  const { roles, replaceBlocks } = parts
  const port = await freePortFrom(place.port)
  if (port === undefined)
    throw new Fault(
      'net/port-in-use',
      `no free port found at or above ${place.port}: choose another with --dashboard-port`,
    )
  const members = [...roles.masters, ...roles.replicas]
  const dashboard = parts.start(
    ...(['dashboard', 'dashboard', '--port', String(port), '--gateway', place.gateway] as const),
    ...['--feed', roles.feed, '--join', roles.overlay],
    ...['--metrics', members.map(({ id, url }) => `${id}=${url}`).join(',')],
  )
  await dashboard.ready
  const carryOut = async (order: DevCommand): Promise<void> => {
    if (order.kind === 'replaceBlocks') return replaceBlocks?.(BLOCKS_REPLACED)
    const pid = members.find(({ id }) => id === order.id)?.child.pid()
    if (pid !== undefined) process.kill(pid, 'SIGKILL')
  }
  const offers = {
    kill: members.map(({ id }) => id),
    replaceBlocks: replaceBlocks === undefined ? 0 : BLOCKS_REPLACED,
    request: place.request,
  }
  offerOrders(dashboard, offers, carryOut)
  return `http://127.0.0.1:${port}`
}
