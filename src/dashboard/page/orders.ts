/**
 * The orders that a page may give in a dev cluster. `drover dev` offers them and carries them out; no other
 * dashboard has these requests.
 */
import { fromUtf8 } from '#lib/bytes.ts'
import type { HttpRequest } from '#io/net/http.ts'
import type { DevOffers } from '#dashboard/contract.ts'

export type Order = { readonly kind: 'kill'; readonly id: string } | { readonly kind: 'replaceBlocks' }

export interface DevControl {
  readonly offers: DevOffers
  /** Rejects with a reason for a person. */
  carryOut(order: Order): Promise<void>
}

/** A page of another site can send a form or plain text here, but no JSON, and not with our origin. */
export function isFromOwnPage({ headers }: Pick<HttpRequest, 'headers'>): boolean {
  return headers['content-type'] === 'application/json' && headers['origin'] === `http://${headers['host']}`
}

/** Undefined for anything that is not offered. */
export function orderIn(body: Uint8Array, offers: DevOffers): Order | undefined {
  let value: { readonly kind?: unknown; readonly id?: unknown } | null
  try {
    value = JSON.parse(fromUtf8(body)) as typeof value
  } catch {
    return undefined
  }
  if (value?.kind === 'replaceBlocks' && offers.replaceBlocks > 0) return { kind: 'replaceBlocks' }
  const id = offers.kill.find((each) => each === value?.id)
  return value?.kind === 'kill' && id !== undefined ? { kind: 'kill', id } : undefined
}
