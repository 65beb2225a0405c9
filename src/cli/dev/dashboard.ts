/**
 * Starts the dashboard of a dev cluster and executes its fault-injection commands: killing a member, stopping anvil,
 * starting either again, or triggering a reorg.
 */
import type { DevCapabilities } from '#dashboard/contract.ts'
import type { DevCommand } from '#dashboard/page/dev-commands.ts'
import type { Child } from '#runtime/supervisor.ts'
import type { Anvil } from '#dev/anvil.ts'
import { serveDevCommands } from '#service/dashboard/dashboard-channel.ts'
import { listenOnFreePort } from '#dev/free-port.ts'
import type { Starter, StartedRoles } from './roles.ts'

/** Depth of a triggered reorg. It must not reach anvil's finalized block. */
const REORG_DEPTH = 3

/**
 * Starts the dashboard process on the first free port at or above `preferredPort`.
 *
 * @throws Fault net/port-in-use
 */
export function startDevDashboard(
  { dashboardPort, vhosts }: { readonly dashboardPort: number; readonly vhosts: readonly string[] },
  roles: StartedRoles,
  { start }: Starter,
): Promise<{ readonly url: string; readonly child: Child }> {
  return listenOnFreePort(dashboardPort, '--dashboard-port', async (port) => {
    const child = start(
      ...([
        'dashboard',
        'dashboard',
        '--port',
        String(port),
        '--gateway',
        `http://127.0.0.1:${roles.port}`,
      ] as const),
      ...['--join', roles.feed],
      `--vhosts=${vhosts.join()}`,
    )
    await child.ready
    return { url: `http://127.0.0.1:${port}`, child }
  })
}

/**
 * Offers the dashboard's buttons, and executes their commands.
 *
 * @param cluster its `request` is an example to paste into a terminal
 */
export function offerFaults(
  dashboard: Child,
  cluster: { readonly roles: StartedRoles; readonly anvil: Anvil | undefined; readonly request: string },
): void {
  const { roles, anvil, request } = cluster
  const members = [...roles.masters, ...roles.replicas, ...roles.gateways]
  const stopped = new Set<string>()
  const execute = async (command: DevCommand): Promise<void> => {
    if (command.kind === 'replaceBlocks')
      return stopped.has('client') ? undefined : anvil?.replaceBlocks?.(REORG_DEPTH)
    const { kind, id } = command
    if (stopped.has(id) === (kind === 'stop')) return // another page was faster
    const child = members.find((member) => member.id === id)?.child
    if (child !== undefined) await (kind === 'stop' ? child.kill() : child.revive())
    else await anvil?.[kind]()
    if (!stopped.delete(id)) stopped.add(id)
  }
  const capabilities = (): DevCapabilities => ({
    stoppable: [...(anvil === undefined ? [] : ['client']), ...members.map(({ id }) => id)],
    stopped: [...stopped],
    replaceBlocks: anvil?.replaceBlocks === undefined || stopped.has('client') ? 0 : REORG_DEPTH,
    request,
  })
  serveDevCommands(dashboard.mailbox, capabilities, execute)
}
