/**
 * Response cache with request coalescing: identical calls at one head reach a replica only once. Later
 * callers join a call that is in flight, and the response to a repeated call is cached until the head moves.
 * Each caller is first bound to the served head, like any other request.
 *
 * Most calls are never repeated, and parsing them here would cost more than all hits save. So the first
 * occurrence only records a fingerprint of its bytes (the "doorkeeper" of Einziger et al., TinyLFU, 2017).
 * The fingerprint only decides whether a call is parsed; responses are shared by parsed method and parameters
 * alone.
 */
import { sameBlock } from '#chain/block/block-ref.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import type { Glance } from '#gateway/forward/glance.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { Asking, Routed, Router } from '#gateway/routing/router.ts'
import { Flight } from './flight.ts'
import {
  answerFor,
  type KeyedCall,
  keyedCall,
  type SharedAnswer,
  share,
  verifiedAt,
} from './shared-answer.ts'

const FINGERPRINTS = 16_384
/** Longer parameters are sampled at even intervals. */
const FINGERPRINT_BYTES_MAX = 512
/** Memory overhead of one entry. */
const ENTRY_BYTES = 256
const HIT = { source: 'cache' } as const
const JOINED = { source: 'in_flight' } as const

interface UnderWay {
  readonly print: number
  readonly flight: Flight<SharedAnswer>
  readonly body: Uint8Array
  /** Present if the call is known to be repeated. */
  call: KeyedCall | undefined
}

export interface CacheParts {
  readonly router: Pick<Router, 'ask' | 'boundNow'>
  readonly head: { holders(): readonly string[] }
  readonly metrics: GatewayMetrics
}

export class AnswerCache {
  readonly #bytesMax: number
  readonly #parts: CacheParts
  readonly #seen = new Int32Array(FINGERPRINTS)
  /**
   * In-flight calls, indexed by fingerprint like `#seen`. A Map with an insert and a delete per request is
   * slower.
   */
  readonly #flights = Array<UnderWay | undefined>(FINGERPRINTS).fill(undefined)
  #head: HeadContext | undefined
  /**
   * Two generations, each with at most half of the bytes. When the young one is full, the old one is dropped.
   */
  #young = new Map<string, SharedAnswer>()
  #old = new Map<string, SharedAnswer>()
  #youngBytes = 0

  /** @param bytesMax 0 disables the cache */
  constructor(bytesMax: number, parts: CacheParts) {
    this.#bytesMax = bytesMax
    this.#parts = parts
  }

  clear(): void {
    this.#age()
    this.#old.clear()
  }

  /**
   * Serves a call from the cache or from an identical call in flight, and otherwise passes it to
   * `Router.route`.
   */
  ask(asked: Glance, asking: Asking): Routed | Promise<Routed> {
    const { router } = this.#parts
    const head = asked.batch || this.#bytesMax === 0 ? undefined : router.boundNow(asking)
    if (head === undefined) return router.ask(asked.body, asking)
    if (!isSameHead(head, this.#head)) this.#moveTo(head)
    const print = fingerprint(asked, head)
    const there = this.#flights[print % FINGERPRINTS]
    const first = there?.print === print ? there : undefined
    const isRepeated = first !== undefined || this.#seen[print % FINGERPRINTS] === print
    this.#seen[print % FINGERPRINTS] = print
    if (!isRepeated) return this.#fly(print, { body: asked.body, call: undefined }, asking)

    const call = keyedCall(asked.body)
    if (call === undefined) return router.ask(asked.body, asking)
    const kept = this.#find(call.key)
    if (kept !== undefined) {
      this.#parts.metrics.cacheHits.add(1, HIT)
      asking.asker.explain?.(`from the cache, served by ${kept.from.member.name} at this head`)
      return answerFor(call, kept, head)
    }
    if (first === undefined) return this.#fly(print, { body: asked.body, call }, asking)
    first.call ??= keyedCall(first.body)
    if (first.call?.key !== call.key) return router.ask(asked.body, asking)
    return this.#join(first.flight, { call, body: asked.body, head }, asking)
  }

  #fly(print: number, known: Pick<UnderWay, 'body' | 'call'>, asking: Asking): Promise<Routed> {
    const flight = new Flight<SharedAnswer>(asking.asker)
    const own = { print, flight, body: known.body, call: known.call }
    this.#flights[print % FINGERPRINTS] ??= own
    const { minBlock, untilMs, repeatable, needs, avoided } = asking
    const forAll: Required<Asking> = { minBlock, untilMs, asker: flight, repeatable, needs, avoided }
    return this.#parts.router.ask(own.body, forAll).then((routed) => {
      if (this.#flights[print % FINGERPRINTS] === own) this.#flights[print % FINGERPRINTS] = undefined
      const { call } = own
      const shared = call && share(call, routed)
      if (call && shared?.isLasting && isSameHead(shared.head, this.#head)) this.#keep(call.key, shared)
      flight.land(shared)
      return routed
    })
  }

  async #join(
    flight: Flight<SharedAnswer>,
    { call, body, head }: { call: KeyedCall; body: Uint8Array; head: HeadContext },
    asking: Asking,
  ): Promise<Routed> {
    const shared = await flight.join(asking.asker)
    if (shared === 'left') return { kind: 'late' }
    if (shared === undefined || !isSameHead(shared.head, head)) return this.#parts.router.ask(body, asking)
    this.#parts.metrics.cacheHits.add(1, JOINED)
    asking.asker.explain?.(`joined an identical call in flight at ${shared.from.member.name}`)
    return answerFor(call, shared, head)
  }

  /**
   * Returns a cached response, which is valid while its replica is routable and still reports the same
   * verified block.
   */
  #find(key: string): SharedAnswer | undefined {
    const young = this.#young.get(key)
    const kept = young ?? this.#old.get(key)
    if (kept === undefined || kept.verifiedThen !== verifiedAt(kept.from)) return undefined
    if (!this.#parts.head.holders().includes(kept.from.address)) return undefined
    if (young === undefined) this.#keep(key, kept)
    return kept
  }

  #keep(key: string, shared: SharedAnswer): void {
    // A string may take two bytes per character.
    const bytes =
      ENTRY_BYTES + 2 * key.length + (typeof shared.rest === 'string' ? 2 : 1) * shared.rest.length
    if (bytes > this.#bytesMax / 2) return
    if (this.#youngBytes + bytes > this.#bytesMax / 2) this.#age()
    this.#young.set(key, shared)
    this.#youngBytes += bytes
  }

  #age(): void {
    this.#old = this.#young
    this.#young = new Map()
    this.#youngBytes = 0
  }

  #moveTo(head: HeadContext): void {
    this.#head = head
    this.clear()
  }
}

function isSameHead(a: HeadContext, b: HeadContext | undefined): boolean {
  if (a === b) return true
  if (a.position !== b?.position) return false
  return sameBlock(a.head, b.head) && sameBlock(a.safe, b.safe) && sameBlock(a.finalized, b.finalized)
}

const OPEN = '['.charCodeAt(0)
const CLOSE = ']'.charCodeAt(0)

/**
 * Hashes the head, the method and the bytes between the outermost brackets, which exclude the id, to 30 bits.
 */
function fingerprint({ body, nameHash }: Glance, { position }: HeadContext): number {
  let from = 0
  let to = body.length - 1
  while (to > 0 && body[to] !== CLOSE) to--
  while (from < to && body[from] !== OPEN) from++
  const stride = 1 + Math.floor((to - from) / FINGERPRINT_BYTES_MAX)
  let hash = nameHash ^ Math.imul(position, 0x9e3779b1)
  for (let at = from; at < to; at += stride) hash = Math.imul(hash ^ (body[at] as number), 0x01000193) // FNV-1a
  return (hash ^ (hash >>> 15)) & 0x3fffffff
}
