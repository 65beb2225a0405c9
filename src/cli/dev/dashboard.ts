/**
 * Starts the dashboard of a dev cluster and executes its fault-injection commands: killing a member, or
 * triggering a reorg on anvil.
 */
import { Fault } from '#lib/fault.ts'
import type { DevCommand } from '#dashboard/page/dev-commands.ts'
import { freePortFrom } from './free-port.ts'
import { serveDevCommands } from './dashboard-channel.ts'
import type { StartedRoles } from './roles.ts'
import type { Child } from '#cli/shared/supervisor.ts'

/** Depth of a triggered reorg. It must not reach anvil's finalized block. */
const REORG_DEPTH = 3

/**
 * Starts the dashboard process on the first free port at or above `options.port`.
 *
 * @returns the dashboard's URL
 * @throws Fault net/port-in-use
 */
export async function startDevDashboard(
  options: {
    readonly port: number
    readonly gateway: string
    /** An example request to paste into a terminal. */
    readonly request: string
  },
  deps: {
    readonly start: (name: string, ...args: string[]) => Child
    readonly roles: StartedRoles
    readonly replaceBlocks: ((count: number) => Promise<void>) | undefined
  },
): Promise<string> {
  const { roles, replaceBlocks } = deps
  const port = await freePortFrom(options.port)
  if (port === undefined)
    throw new Fault(
      'net/port-in-use',
      `no free port found at or above ${options.port}: choose another with --dashboard-port`,
    )
  const members = [...roles.masters, ...roles.replicas]
  const dashboard = deps.start(
    ...(['dashboard', 'dashboard', '--port', String(port), '--gateway', options.gateway] as const),
    ...['--feed', roles.feed, '--join', roles.feed],
    ...['--metrics', members.map(({ id, url }) => `${id}=${url}`).join(',')],
  )
  await dashboard.ready
  const execute = async (command: DevCommand): Promise<void> => {
    if (command.kind === 'replaceBlocks') return replaceBlocks?.(REORG_DEPTH)
    const pid = members.find(({ id }) => id === command.id)?.child.pid()
    if (pid !== undefined) process.kill(pid, 'SIGKILL')
  }
  const capabilities = {
    kill: members.map(({ id }) => id),
    replaceBlocks: replaceBlocks === undefined ? 0 : REORG_DEPTH,
    request: options.request,
  }
  serveDevCommands(dashboard, capabilities, execute)
  return `http://127.0.0.1:${port}`
}
