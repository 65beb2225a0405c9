/**
 * Freshness requirements from the request headers `X-Session` and `X-Max-Lag` (docs/develop/consistency.md).
 * `X-Session` names the head of the caller's previous response, and `X-Max-Lag` limits how far behind a head
 * may be. Together they form the request's *pin*, which sets the oldest head that it accepts. The served head
 * never moves back, so a request first waits for such a head and is then served like any other.
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { type BodyRequester, resultOf } from '#ethereum/rpc/subscriptions/read-block.ts'
import { utf8 } from '#base/lib/bytes.ts'
import type { Link } from '#cluster/link/client.ts'
import type { Clock } from '#base/io/clock.ts'
import { feedPositionOf } from '#gateway/head/leases/messages.ts'
import type { Head } from '#gateway/head/head.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { highestAtClients } from '#gateway/routing/members.ts'
import { isNodeHead } from '#ethereum/chain/block/decided-head.ts'

/** `new`, or `BLOCK-POSITION-FEED` as `sessionAt` writes it. */
const SESSION = /^(?:new|(\d{1,15})-(\d{1,15})-(\S{1,800}))$/
const LAG = /^(\d{1,9})(s?)$/

export const MAX_LAG_FORMS = 'a number of blocks, such as 2, or of seconds, such as 30s'

/** The oldest acceptable head. A bound that is not set is infinite. */
export interface MaxLag {
  /** Blocks behind the highest block of the nodes. */
  readonly lagBlocks: number
  /** Age by the head's timestamp. */
  readonly lagSeconds: number
}

/** Parses `2` or `30s`. Returns undefined for any other form. */
export function parseMaxLag(text: string): MaxLag | undefined {
  const [isLag, amount, unit] = LAG.exec(text) ?? []
  if (!isLag) return undefined

  return unit === ''
    ? { lagBlocks: Number(amount), lagSeconds: Infinity }
    : { lagBlocks: Infinity, lagSeconds: Number(amount) }
}

/** A request's freshness requirement: a maximum lag, and the head of the caller's previous response. */
export interface Pin extends MaxLag {
  readonly session: { readonly number: number; readonly position: number; readonly feed: string } | undefined
}

/**
 * Parses the two headers.
 *
 * @returns undefined if both are absent, or an error message if one is invalid
 */
export function parsePin(session: string | undefined, lag: string | undefined): Pin | string | undefined {
  if (session === undefined && lag === undefined) return undefined
  const [isSession, number, position, feed] = SESSION.exec(session ?? 'new') ?? []
  const maxLag = lag === undefined ? { lagBlocks: Infinity, lagSeconds: Infinity } : parseMaxLag(lag)

  if (!isSession) return 'X-Session must be "new" or the X-Session of an earlier response'
  if (maxLag === undefined) return `X-Max-Lag must be ${MAX_LAG_FORMS}`

  return {
    session: feed === undefined ? undefined : { number: Number(number), position: Number(position), feed },
    ...maxLag,
  }
}

export interface FreshnessCheckerDeps {
  readonly head: Head
  /** Returns all connected replicas and masters. */
  readonly members: () => readonly Link[]
  readonly feedOf: (head: HeadContext) => string
  readonly request: BodyRequester
  readonly clock: Clock
}

export class FreshnessChecker {
  readonly #deps: FreshnessCheckerDeps
  /** The timestamp of the head that was last asked for, which concurrent requests share. */
  #stamp: { readonly hash: string; readonly seconds: Promise<number | undefined> } | undefined

  constructor(deps: FreshnessCheckerDeps) {
    this.#deps = deps
  }

  /** Waits until the served head satisfies the pin. Returns false on timeout. */
  async waitFor({ session, lagBlocks, lagSeconds }: Pin, signal: AbortSignal): Promise<boolean> {
    const { head, clock } = this.#deps

    if (session !== undefined && session.number <= this.highest()) {
      // Wait longer than usual for the session's block, because it is known to exist: a gateway has served
      // it, and a node has reached its height.
      const isReached = () => (head.served()?.head.number ?? -1) >= session.number || undefined
      await head.wait(isReached, clock.nowMs() + gatewayLimits.outageWaitMaxMs.value, signal)
    }

    const untilMs = clock.nowMs() + gatewayLimits.headWaitMaxMs.value
    let minBlock = lagBlocks === Infinity ? 0 : this.highest() - lagBlocks
    const accepted = (): HeadContext | undefined => {
      const at = head.served()
      return at && at.head.number >= minBlock && this.#continues(at, session) ? at : undefined
    }

    do {
      const at = await head.wait(accepted, untilMs, signal)
      if (at === undefined) return false

      if (lagSeconds === Infinity) return true
      const seconds = await this.timestampOf(at)
      if (seconds !== undefined && Math.floor(clock.wallMs() / 1_000) - seconds <= lagSeconds) return true

      // This head is too old, so wait for the next block.
      minBlock = at.head.number + 1
    } while (clock.nowMs() < untilMs)

    return false
  }

  /** Returns the `X-Session` header for a response at this head. */
  sessionAt(at: HeadContext): string {
    return `${at.head.number}-${feedPositionOf(at)}-${isNodeHead(at) ? 'node' : encodeURI(this.#deps.feedOf(at))}`
  }

  /**
   * Returns whether a head is at or after the session's head. Within one feed, positions also order the
   * branches of a reorg; two feeds, or a feed and a node, have only block numbers in common. A lost feed may
   * be recreated under the same name with lower positions, so positions are ignored below the finalized
   * block.
   */
  #continues(at: HeadContext, session: Pin['session']): boolean {
    if (session === undefined || at.finalized.number > session.number) return true

    const isSameFeed = !isNodeHead(at) && encodeURI(this.#deps.feedOf(at)) === session.feed
    const position = feedPositionOf(at)
    if (isSameFeed && position !== session.position) return position > session.position

    return at.head.number >= session.number
  }

  /**
   * Returns the highest block of any node. Replicas count only if there is no master, because a
   * replica may be wrong.
   */
  highest(): number {
    const { members, head, clock } = this.#deps
    const atNodes = highestAtClients(members(), head.served()?.head.number ?? Infinity, clock)
    return (
      atNodes ?? Math.max(0, ...members().map((link) => link.lastStatus()?.status.head?.head.number ?? 0))
    )
  }

  /** Reads the timestamp of a head, once per head for all requests. */
  async timestampOf({ head: { hash } }: HeadContext): Promise<number | undefined> {
    const read = async (): Promise<number | undefined> => {
      const body = utf8(
        JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_getHeaderByHash', params: [hash] }),
      )
      const json = await resultOf(await this.#deps.request(body, new AbortController().signal))
      const timestamp = (JSON.parse(json ?? 'null') as { readonly timestamp?: string } | null)?.timestamp
      if (timestamp !== undefined) return Number(timestamp)

      // Forget the failed read, so that the next request tries again.
      this.#stamp = undefined
      return undefined
    }

    if (this.#stamp?.hash !== hash) this.#stamp = { hash, seconds: read() }
    return this.#stamp.seconds
  }
}
