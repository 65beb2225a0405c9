/**
 * Gives geth's blocks the timestamps of a faster chain. geth rejects a block that has its parent's timestamp, so its
 * responses are rewritten instead: each header gets a new timestamp, and with it a new hash.
 *
 * The state keeps geth's own timestamps and hashes, which a master without rules never compares with a header.
 */
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerFromFields, headerFromRlp } from '#ethereum/chain/header/header-rlp.ts'
import { fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { toHex as quantity } from '#test/e2e/geth/devnet.ts'
import type { Json } from '#test/e2e/geth/node.ts'

const HASH = /0x[\da-f]{64}/g
/** A raw block's header begins within this many characters. */
const LIST_PREFIX_MAX = 12

export class Timestamps {
  /** The rewritten headers, by geth's hash. */
  readonly #headers = new Map<unknown, Header>()
  readonly #gethHashes = new Map<string, Hex>()
  /** geth's RLP and the rewritten one, as hex digits. They have the same length. */
  readonly #digits: (readonly [string, string])[] = []

  /** @param rawHeaders consecutive headers, of which the first gets the time `firstMs` */
  constructor(rawHeaders: readonly Hex[], { firstMs, blockMs }: Record<'firstMs' | 'blockMs', number>) {
    for (const [index, raw] of rawHeaders.entries()) {
      const original = headerFromRlp(fromHex(raw))
      const header = headerFromFields({
        ...original,
        parentHash: this.#headers.get(original.parentHash)?.hash ?? original.parentHash,
        timestamp: Math.floor((firstMs + index * blockMs) / 1_000),
      })

      this.#headers.set(original.hash, header)
      this.#gethHashes.set(header.hash, original.hash)
      this.#digits.push([raw.slice(2), toHex(header.rlp).slice(2)])
    }
  }

  /** Returns the hash that a block of geth has after rewriting. */
  hashOf(gethHash: Hex): Hex {
    return this.#headers.get(gethHash)?.hash ?? gethHash
  }

  /** Returns the parameters of a call with geth's hashes. */
  toGeth(params: readonly unknown[]): unknown[] {
    return JSON.parse(JSON.stringify(params).replace(HASH, (hash) => this.#gethHashes.get(hash) ?? hash))
  }

  /** Rewrites a result or a notification of geth. It changes objects in place, because some have 100 MB. */
  fromGeth<T>(value: T): T {
    if (typeof value === 'string') return this.#inRlp(value) as T
    this.#inJson(value)
    return value
  }

  #inRlp(text: string): string {
    for (const [original, rewritten] of this.#digits)
      if (text.slice(0, LIST_PREFIX_MAX + original.length).includes(original))
        return text.replace(original, rewritten)
    return text
  }

  #inJson(value: unknown): void {
    if (typeof value !== 'object' || value === null) return
    const json = value as Json

    const own = this.#headers.get(json['hash'])
    if (own !== undefined) json['hash'] = own.hash
    if (own !== undefined && 'timestamp' in json)
      Object.assign(json, { parentHash: own.parentHash, timestamp: quantity(own.timestamp) })

    const block = this.#headers.get(json['blockHash'])
    if (block !== undefined) json['blockHash'] = block.hash
    if (block !== undefined && 'blockTimestamp' in json) json['blockTimestamp'] = quantity(block.timestamp)

    for (const inner of Object.values(json)) this.#inJson(inner)
  }
}
