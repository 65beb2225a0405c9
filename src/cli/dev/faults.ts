/**
 * Executes the fault-injection commands of a dev cluster's dashboard: killing a member, stopping anvil,
 * starting either again, triggering a reorg, or adding and removing an on-demand replica.
 */
import type { DevCapabilities } from '#cluster/status/contract.ts'
import type { DevCommand } from '#cluster/status/page/dev-commands.ts'
import type { Child } from '#service/runtime/lifecycle/supervisor.ts'
import type { Anvil } from './anvil.ts'
import type { OnDemandReplica } from './on-demand-replica.ts'
import { serveDevCommands } from '#service/dashboard/dashboard-channel.ts'

/** Depth of a triggered reorg. It must not reach anvil's finalized block. */
const REORG_DEPTH = 3

/**
 * Enables the dashboard's fault-injection buttons, and executes their commands.
 *
 * @param cluster.request an example request, which the dashboard shows for pasting into a terminal
 */
export function offerFaults(
  dashboard: Child,
  cluster: {
    readonly members: readonly Child[]
    readonly anvil: Anvil | undefined
    readonly onDemand: OnDemandReplica | undefined
    readonly request: string
  },
): void {
  const { members, anvil, onDemand, request } = cluster
  /** The names of the stopped members, and `client` while anvil is stopped. */
  const stopped = new Set<string>()

  const execute = async (command: DevCommand): Promise<void> => {
    if (command.kind === 'addReplica') return onDemand?.add()
    if (command.kind === 'removeReplica') return onDemand?.remove()
    if (command.kind === 'replaceBlocks') {
      if (stopped.has('client')) return
      return anvil?.replaceBlocks?.(REORG_DEPTH)
    }

    // Ignore the command if the process is already in that state, as when another browser tab sent it first.
    const { kind, id } = command
    const isStop = kind === 'stop'
    if (stopped.has(id) === isStop) return

    const child = members.find(({ name }) => name === id)
    if (child === undefined) await anvil?.[kind]()
    else if (isStop) await child.kill()
    else child.revive()

    if (stopped.has(id)) stopped.delete(id)
    else stopped.add(id)
  }

  const capabilities = (): DevCapabilities => ({
    stoppable: [...(anvil === undefined ? [] : ['client']), ...members.map(({ name }) => name)],
    stopped: [...stopped],
    replaceBlocks: anvil?.replaceBlocks === undefined || stopped.has('client') ? 0 : REORG_DEPTH,
    onDemand: onDemand && (onDemand.isAdded() ? 'removeReplica' : 'addReplica'),
    request,
  })

  serveDevCommands(dashboard.mailbox, capabilities, execute)
}
