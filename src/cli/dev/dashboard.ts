/** Starts the page of a dev cluster, and carries out what it orders: a kill, or blocks of anvil replaced. */
import { Fault } from '#lib/fault.ts'
import type { DevCommand } from '#dashboard/page/dev-commands.ts'
import { freePortFrom } from './free-port.ts'
import { offerOrders } from './orders.ts'
import type { StartedRoles } from './roles.ts'
import type { Child } from './supervisor.ts'

/** Fewer than the blocks that anvil calls final. */
const BLOCKS_REPLACED = 3

/** @returns the address of the page. @throws Fault net/port-in-use */
export async function startDevDashboard(
  place: {
    readonly port: number
    readonly gateway: string
    /** To paste into a terminal. */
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
      `no port from ${place.port} on is free; choose another with --dashboard-port`,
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
