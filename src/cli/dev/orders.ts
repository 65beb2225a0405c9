/**
 * The channel between `drover dev` and its dashboard. The dev cluster offers faults, and the page requests
 * them. Only a child process of `drover dev` has this channel.
 */
import type { DevCapabilities } from '#dashboard/contract.ts'
import type { DevControl, DevCommand } from '#dashboard/page/dev-commands.ts'

type ToDashboard =
  | { readonly kind: 'offers'; readonly offers: DevCapabilities }
  | { readonly kind: 'done'; readonly id: number; readonly rejection?: string }
type FromDashboard = { readonly kind: 'order'; readonly id: number; readonly order: DevCommand }

/** A process with an IPC channel: the child as its parent sees it, or the parent as the child does. */
export interface Peer {
  send(message: object): void
  onMessage(handler: (message: object) => void): void
}

/** The dashboard's end. @returns the control, once the cluster has offered it */
export function takeOffers(dev: Peer): () => DevControl | undefined {
  const waiting = new Map<number, (rejection: string | undefined) => void>()
  let control: DevControl | undefined
  let lastId = 0
  const carryOut: DevControl['execute'] = async (order) => {
    const { promise, resolve } = Promise.withResolvers<string | undefined>()
    const id = ++lastId
    waiting.set(id, resolve)
    dev.send({ kind: 'order', id, order } satisfies FromDashboard)
    const rejection = await promise
    if (rejection !== undefined) throw new Error(rejection)
  }
  dev.onMessage((received) => {
    const message = received as ToDashboard
    if (message.kind === 'offers') control = { capabilities: message.offers, execute: carryOut }
    if (message.kind !== 'done') return
    waiting.get(message.id)?.(message.rejection)
    waiting.delete(message.id)
  })
  return () => control
}

/** The `drover dev` side of the channel. A restarted dashboard gets the same offers. */
export function offerOrders(
  dashboard: Peer,
  offers: DevCapabilities,
  carryOut: (order: DevCommand) => Promise<void>,
): void {
  const send = (message: ToDashboard): void => dashboard.send(message)
  send({ kind: 'offers', offers })
  dashboard.onMessage((received) => {
    const message = received as FromDashboard | { readonly kind: 'ready' }
    if (message.kind === 'ready') send({ kind: 'offers', offers })
    if (message.kind !== 'order') return
    const { id, order } = message
    void carryOut(order).then(
      () => send({ kind: 'done', id }),
      (error: unknown) => send({ kind: 'done', id, rejection: String(error) }),
    )
  })
}
