/**
 * The request headers `X-Session` and `X-Max-Lag` (docs/clients.md). Each names the oldest head that a client accepts.
 * The served head never goes back, so a request first waits for such a head, and is then answered like any other.
 */
import type { HeadContext } from '#chain/block/head-context.ts'
import { type AskBody, resultOf } from '#rpc/subscriptions/read-block.ts'
import { utf8 } from '#lib/bytes.ts'
import type { Link } from '#link/client.ts'
import type { Clock } from '#io/clock.ts'
import { feedPositionOf } from '#gateway/head/leases/messages.ts'
import type { Head } from '#gateway/head/head.ts'
import { gatewayLimits } from '#gateway/limits.ts'

const SESSION = /^(?:new|(\d{1,15})-(\d{1,15})-(\S{1,800}))$/
const LAG = /^(\d{1,9})(s?)$/

export interface Pin {
  readonly session: { readonly number: number; readonly position: number; readonly feed: string } | undefined
  readonly lagBlocks: number
  readonly lagSeconds: number
}

/** @returns undefined without both headers, and a text if one is invalid */
export function pinIn(session: string | undefined, lag: string | undefined): Pin | string | undefined {
  if (session === undefined && lag === undefined) return undefined
  const [isSession, number, position, feed] = SESSION.exec(session ?? 'new') ?? []
  const [isLag, amount, unit] = LAG.exec(lag ?? '') ?? []
  if (!isSession) return 'X-Session is "new", or the X-Session of an earlier response'
  if (!isLag && lag !== undefined)
    return 'X-Max-Lag is a number of blocks, such as 2, or of seconds, such as 30s'
  return {
    session: feed === undefined ? undefined : { number: Number(number), position: Number(position), feed },
    lagBlocks: unit === '' ? Number(amount) : Infinity,
    lagSeconds: unit === 's' ? Number(amount) : Infinity,
  }
}

export interface PinsParts {
  readonly head: Head
  /** All linked replicas and masters. */
  readonly members: () => readonly Link[]
  readonly feedOf: (head: HeadContext) => string
  readonly ask: AskBody
  readonly clock: Clock
}

export class Pins {
  readonly #parts: PinsParts
  #stamp: { readonly hash: string; readonly seconds: Promise<number | undefined> } | undefined

  constructor(parts: PinsParts) {
    this.#parts = parts
  }

  /** Whether a head that the client accepts is served within the time that a request may wait. */
  async reach({ session, lagBlocks, lagSeconds }: Pin, signal: AbortSignal): Promise<boolean> {
    const { head, clock } = this.#parts
    const untilMs = clock.nowMs() + gatewayLimits.headWaitMaxMs.value
    let minBlock = lagBlocks === Infinity ? 0 : this.#highest() - lagBlocks
    const accepted = (): HeadContext | undefined => {
      const at = head.served()
      return at && at.head.number >= minBlock && this.#continues(at, session) ? at : undefined
    }
    do {
      const at = await head.wait(accepted, untilMs, signal)
      if (at === undefined) return false
      if (lagSeconds === Infinity) return true
      const seconds = await this.#timestampOf(at)
      if (seconds !== undefined && Math.floor(clock.wallMs() / 1_000) - seconds <= lagSeconds) return true
      minBlock = at.head.number + 1
    } while (clock.nowMs() < untilMs)
    return false
  }

  /** The `X-Session` of an answer at this head. */
  sessionAt(at: HeadContext): string {
    return `${at.head.number}-${feedPositionOf(at)}-${encodeURI(this.#parts.feedOf(at))}`
  }

  /**
   * Positions also order the branches of a reorganisation. Two feeds have only block numbers in common. A lost feed
   * may be made again under its name, with lower positions, so these do not count below the finalized block.
   */
  #continues(at: HeadContext, session: Pin['session']): boolean {
    if (session === undefined || at.finalized.number > session.number) return true
    const isSameFeed = encodeURI(this.#parts.feedOf(at)) === session.feed
    return ((isSameFeed && feedPositionOf(at) - session.position) || at.head.number - session.number) >= 0
  }

  /** The highest block of an execution client. Replicas count only without a master, because one may be wrong. */
  #highest(): number {
    const statuses = this.#parts.members().flatMap((link) => link.heard()?.status ?? [])
    const clients = statuses.flatMap((one) => (one.kind === 'masterStatus' ? one.client.number : []))
    const replicas = statuses.flatMap((one) => (one.kind === 'masterStatus' ? [] : one.head.head.number))
    return Math.max(0, ...(clients.length > 0 ? clients : replicas))
  }

  /** One read for each head, shared by all requests. */
  async #timestampOf({ head: { hash } }: HeadContext): Promise<number | undefined> {
    const read = async (): Promise<number | undefined> => {
      const body = utf8(
        JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_getHeaderByHash', params: [hash] }),
      )
      const json = await resultOf(await this.#parts.ask(body, new AbortController().signal))
      const timestamp = (JSON.parse(json ?? 'null') as { readonly timestamp?: string } | null)?.timestamp
      if (timestamp !== undefined) return Number(timestamp)
      this.#stamp = undefined
      return undefined
    }
    if (this.#stamp?.hash !== hash) this.#stamp = { hash, seconds: read() }
    return this.#stamp.seconds
  }
}
