/**
 * The IPC protocol between `drover dev` and its dashboard. `drover dev` announces which faults it can inject,
 * and the dashboard sends commands to trigger them. Only a child process of `drover dev` has this channel.
 */
import type { DevCapabilities } from '#dashboard/contract.ts'
import type { DevControl, DevCommand } from '#dashboard/page/dev-commands.ts'

type ToDashboard =
  | { readonly kind: 'capabilities'; readonly capabilities: DevCapabilities }
  | { readonly kind: 'done'; readonly id: number; readonly rejection?: string }
type FromDashboard = { readonly kind: 'command'; readonly id: number; readonly command: DevCommand }

/** The process at the other end of an IPC channel, either the child or the parent. */
export interface Peer {
  send(message: object): void
  onMessage(handler: (message: object) => void): void
}

/**
 * Attaches the dashboard's end of the channel.
 *
 * @returns a getter for the dev controls, which are undefined until `drover dev` has sent its capabilities
 */
export function connectDevControl(dev: Peer): () => DevControl | undefined {
  const pending = new Map<number, (rejection: string | undefined) => void>()
  let control: DevControl | undefined
  let lastId = 0
  const execute: DevControl['execute'] = async (command) => {
    const { promise, resolve } = Promise.withResolvers<string | undefined>()
    const id = ++lastId
    pending.set(id, resolve)
    dev.send({ kind: 'command', id, command } satisfies FromDashboard)
    const rejection = await promise
    if (rejection !== undefined) throw new Error(rejection)
  }
  dev.onMessage((received) => {
    const message = received as ToDashboard
    if (message.kind === 'capabilities') control = { capabilities: message.capabilities, execute }
    if (message.kind !== 'done') return
    pending.get(message.id)?.(message.rejection)
    pending.delete(message.id)
  })
  return () => control
}

/**
 * Attaches the `drover dev` end of the channel: sends the capabilities, again after each restart of the
 * dashboard and after each command, and executes the commands that it receives one at a time.
 */
export function serveDevCommands(
  dashboard: Peer,
  capabilities: () => DevCapabilities,
  execute: (command: DevCommand) => Promise<void>,
): void {
  const send = (message: ToDashboard): void => dashboard.send(message)
  const announce = (): void => send({ kind: 'capabilities', capabilities: capabilities() })
  let previous = Promise.resolve()
  announce()
  dashboard.onMessage((received) => {
    const message = received as FromDashboard | { readonly kind: 'ready' }
    if (message.kind === 'ready') announce()
    if (message.kind !== 'command') return
    const { id, command } = message
    previous = previous
      .then(() => execute(command))
      .finally(announce)
      .then(
        () => send({ kind: 'done', id }),
        (error: unknown) => send({ kind: 'done', id, rejection: String(error) }),
      )
  })
}
