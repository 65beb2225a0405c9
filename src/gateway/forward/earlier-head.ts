/**
 * Lets replicas serve what they have while the head follows the node. A call that names its blocks by number or by
 * hash has the same result at every head that descends from them, so a replica can serve it at its own, earlier head.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import { isNodeHead } from '#chain/block/decided-head.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import type { HeadView } from '#gateway/head/head.ts'
import { partToCheck, requirementsOf } from '#gateway/routing/requirements.ts'
import type { ReplicaResponse } from '#gateway/routing/replica-sources.ts'
import type { CallLimits } from '#gateway/routing/route-loop.ts'
import type { Router } from '#gateway/routing/router.ts'
import type { Clock } from '#io/clock.ts'
import { quantityText } from '#rpc/encode/encode.ts'
import { CODE } from '#rpc/errors.ts'
import { hasTrait } from '#rpc/method-table.ts'
import { isExplicit, needOf, partReadBy } from '#rpc/need.ts'
import { errorCodeIn } from '#rpc/response-error.ts'
import type { ResponseItem } from '#rpc/response.ts'
import { bodyOf } from '#rpc/subscriptions/response-texts.ts'
import type { Call } from './calls.ts'
import type { Forwarder } from './forward.ts'
import { mayDeny } from './node-head.ts'
import { toCheck } from './pin.ts'
import { mayHaveMore } from '#gateway/routing/stored-data.ts'

/** How long a node has to confirm the replicas' head. Without that, only their finalized blocks count. */
const CHECK_TIMEOUT_MS = 1_000

interface Deps {
  readonly local: Pick<HeadView, 'served'>
  /** Routes at the local head. */
  readonly router: Router
  readonly forwarder: Forwarder
  readonly clock: Clock
}

export class EarlierHead {
  readonly #deps: Deps
  readonly #checks = new WeakMap<
    HeadContext,
    { readonly own: HeadContext; readonly common: Promise<BlockRef> }
  >()

  constructor(deps: Deps) {
    this.#deps = deps
  }

  /** Returns the newest block of the replicas that is known to be on a head's chain. */
  async commonBlock(head: HeadContext): Promise<BlockRef | undefined> {
    return this.#check(head)?.common
  }

  /**
   * Sends a call to a replica at its own head, if the result there also holds at `head`, and then to each that may store
   * more. The response may still say that something is absent, which does not hold: see `holdsAtLaterHeads`.
   */
  async read(
    call: Call,
    head: HeadContext,
    limits: CallLimits,
  ): Promise<ReplicaResponse['response'] | undefined> {
    const need = needOf(call)
    const check = isExplicit(need) || hasTrait(call.method, 'constant') ? this.#check(head) : undefined
    if (check === undefined) return undefined
    const { own } = check
    const newest = Math.max(...need.blocks.map(({ number = own.head.number }) => number))
    if (newest > own.head.number) return undefined
    const replicas = this.#deps.router.replicasFor(requirementsOf(call.method))
    const read = { method: call.method, part: partReadBy(call.method, call.params), need }
    let sources = replicas.list(own, partToCheck(call))
    if (!sources.some(({ holder }) => holder) || newest > (await check.common).number) return undefined
    for (let holder; (holder = replicas.choose(sources)?.holder); ) {
      const { value } = await replicas.send(
        bodyOf([call], false),
        { holder, head: own, how: 'unhedged' },
        limits,
      )
      const [item, from] = [value?.response.items[0], holder.link]
      const isLack = item?.kind === 'forward'
      sources = sources.filter(({ id }) =>
        isLack ? mayHaveMore(id, { ...item, from }, read) : !value && id.group !== from.group,
      )
      if (sources.length === 0) return value?.response
      value?.response.free?.()
    }
    return undefined
  }

  /** Compares the two chains, once for each node head. */
  #check(head: HeadContext) {
    const own = isNodeHead(head) ? this.#deps.local.served() : undefined
    if (own === undefined || own.head.number > head.head.number) return undefined
    if (!this.#checks.has(head)) this.#checks.set(head, { own, common: this.#findCommon(own, head) })
    return this.#checks.get(head)
  }

  async #findCommon(own: HeadContext, head: HeadContext): Promise<BlockRef> {
    const { forwarder, clock } = this.#deps
    const params = [quantityText(own.head.number), false]
    const response = await forwarder.request(
      { method: 'eth_getBlockByNumber', params, head, at: toCheck(head.head), isOptional: true },
      { untilMs: clock.nowMs() + CHECK_TIMEOUT_MS, caller: new AbortController() },
    )
    return response?.kind === 'result' && JSON.parse(response.json)?.hash === own.head.hash
      ? own.head
      : own.finalized
  }
}

/** Returns false for a response that a later block may change, such as one that does not find a hash. */
export function holdsAtLaterHeads(
  { method }: Call,
  item: ResponseItem,
): item is Extract<ResponseItem, { kind: 'responded' | 'encoded' | 'streamed' }> {
  if (item.kind !== 'responded') return item.kind === 'encoded' || item.kind === 'streamed'
  return !mayDeny(method, item.json) && (errorCodeIn(item.json) ?? CODE.reverted) === CODE.reverted
}
