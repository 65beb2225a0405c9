/**
 * Judges responses about a side block that geth has deleted, which it does once that height is finalized.
 *
 * Parts of such a block linger in geth's caches (findings/geth-serves-part-of-a-deleted-block.sh) and in a master's
 * history cache, and expire at different times. Drover must return either a result that geth has returned for the
 * same call, or geth's response for a block that it has never seen.
 */
import { isDeepStrictEqual } from 'node:util'
import type { RpcReply } from './deviations.ts'
import { type Request, requestText } from './requests.ts'

const UNKNOWN_HASH = 'ee'.repeat(32)

export class DeletedSideBlocks {
  readonly #sides: readonly string[]
  readonly #askGeth: (body: string) => Promise<RpcReply>
  /** geth's results so far, by call. */
  readonly #results = new Map<string, unknown[]>()

  constructor(sides: readonly string[], askGeth: (body: string) => Promise<RpcReply>) {
    this.#sides = sides
    this.#askGeth = askGeth
  }

  /** Remembers geth's result, if the request names a side block. */
  async record(request: Request, reply: RpcReply): Promise<void> {
    const side = this.#sideIn(request)
    if (side === undefined) return
    this.#keep(request, reply)
    // A gateway looks up the block's number with this call, which is then cached too.
    const lookup = lookupOf(side)
    if (!this.#results.has(callKey(lookup))) this.#keep(lookup, await this.#askGeth(requestText(lookup)))
  }

  /** Returns true if the request names a deleted side block, and Drover's response is one of the two valid ones. */
  async allows(request: Request, own: RpcReply): Promise<boolean> {
    const side = this.#sideIn(request)
    if (side === undefined) return false
    const block = await this.#askGeth(requestText(lookupOf(side)))
    if (block.result !== null) return false
    const earlier = this.#results.get(callKey(request)) ?? []
    if (earlier.some((result) => isDeepStrictEqual(result, own.result))) return true
    const { result, error } = await this.#askGeth(
      requestText(request).replace(new RegExp(side, 'gi'), UNKNOWN_HASH),
    )
    const expected = error && { ...error, message: error.message?.replace(UNKNOWN_HASH, side) }
    return isDeepStrictEqual([result, expected], [own.result, own.error])
  }

  #keep(request: Request, { result }: RpcReply): void {
    const key = callKey(request)
    if (result !== undefined) this.#results.set(key, [...(this.#results.get(key) ?? []), result])
  }

  /** Returns the hash without its prefix. */
  #sideIn(request: Request): string | undefined {
    const text = requestText(request).toLowerCase()
    return this.#sides.map((hash) => hash.slice(2)).find((hash) => text.includes(hash))
  }
}

function lookupOf(side: string): Request {
  return { method: 'eth_getBlockByHash', params: [`0x${side}`, false] }
}

function callKey(request: Request): string {
  return requestText(request).toLowerCase()
}
