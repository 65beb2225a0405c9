/**
 * The channel between `drover dev` and its dashboard. The dev cluster offers faults, and the page requests
 * them. Only a child process of `drover dev` has this channel.
 */
import type { DevOffers } from '#dashboard/contract.ts'
import type { DevControl, Order } from '#dashboard/page/orders.ts'

type ToDashboard =
  | { readonly kind: 'offers'; readonly offers: DevOffers }
  | { readonly kind: 'done'; readonly id: number; readonly refusal?: string }
type FromDashboard = { readonly kind: 'order'; readonly id: number; readonly order: Order }

/** A process with an IPC channel: the child as its parent sees it, or the parent as the child does. */
export interface Peer {
  send(message: object): void
  onMessage(handler: (message: object) => void): void
}

/** The dashboard's end. @returns the control, once the cluster has offered it */
export function takeOffers(dev: Peer): () => DevControl | undefined {
  const waiting = new Map<number, (refusal: string | undefined) => void>()
  let control: DevControl | undefined
  let lastId = 0
  const carryOut: DevControl['carryOut'] = async (order) => {
    const { promise, resolve } = Promise.withResolvers<string | undefined>()
    const id = ++lastId
    waiting.set(id, resolve)
    dev.send({ kind: 'order', id, order } satisfies FromDashboard)
    const refusal = await promise
    if (refusal !== undefined) throw new Error(refusal)
  }
  dev.onMessage((received) => {
    const message = received as ToDashboard
    if (message.kind === 'offers') control = { offers: message.offers, carryOut }
    if (message.kind !== 'done') return
    waiting.get(message.id)?.(message.refusal)
    waiting.delete(message.id)
  })
  return () => control
}

/** The `drover dev` side of the channel. A restarted dashboard gets the same offers. */
export function offerOrders(
  dashboard: Peer,
  offers: DevOffers,
  carryOut: (order: Order) => Promise<void>,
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
      (thrown: unknown) => send({ kind: 'done', id, refusal: String(thrown) }),
    )
  })
}
