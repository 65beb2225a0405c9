/**
 * The IPC protocol between `drover dev` and its dashboard. `drover dev` announces which faults it can inject,
 * and the dashboard sends commands to trigger them. Only a child process of `drover dev` has this channel.
 */
import type { DevCapabilities } from '#dashboard/contract.ts'
import type { DevControl, DevCommand } from '#dashboard/page/dev-commands.ts'

type ToDashboard =
  | { readonly kind: 'capabilities'; readonly offers: DevCapabilities }
  | { readonly kind: 'done'; readonly id: number; readonly rejection?: string }
type FromDashboard = { readonly kind: 'command'; readonly id: number; readonly order: DevCommand }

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
export function takeOffers(dev: Peer): () => DevControl | undefined {
  const waiting = new Map<number, (rejection: string | undefined) => void>()
  let control: DevControl | undefined
  let lastId = 0
  const carryOut: DevControl['execute'] = async (order) => {
    const { promise, resolve } = Promise.withResolvers<string | undefined>()
    const id = ++lastId
    waiting.set(id, resolve)
    dev.send({ kind: 'command', id, order } satisfies FromDashboard)
    const rejection = await promise
    if (rejection !== undefined) throw new Error(rejection)
  }
  dev.onMessage((received) => {
    const message = received as ToDashboard
    if (message.kind === 'capabilities') control = { capabilities: message.offers, execute: carryOut }
    if (message.kind !== 'done') return
    waiting.get(message.id)?.(message.rejection)
    waiting.delete(message.id)
  })
  return () => control
}

/**
 * Attaches the `drover dev` end of the channel: sends the capabilities, again after each restart of the
 * dashboard, and executes the commands that it receives.
 */
export function offerOrders(
  dashboard: Peer,
  offers: DevCapabilities,
  carryOut: (order: DevCommand) => Promise<void>,
): void {
  const send = (message: ToDashboard): void => dashboard.send(message)
  send({ kind: 'capabilities', offers })
  dashboard.onMessage((received) => {
    const message = received as FromDashboard | { readonly kind: 'ready' }
    if (message.kind === 'ready') send({ kind: 'capabilities', offers })
    if (message.kind !== 'command') return
    const { id, order } = message
    void carryOut(order).then(
      () => send({ kind: 'done', id }),
      (error: unknown) => send({ kind: 'done', id, rejection: String(error) }),
    )
  })
}
