/**
 * In-memory model of etcd: the subset of its JSON API that Drover calls, backed by a single map. It drops
 * requests and responses, executes requests after the caller has timed out, and serves stale reads. The
 * contract test keeps it consistent with real etcd.
 */
import {
  type EtcdResponse,
  type EtcdKeyValue,
  NOT_FOUND,
  UNAVAILABLE,
} from '#cluster/control/etcd/responses.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Prng } from '#base/lib/prng.ts'
import type { EtcdGateway } from '#cluster/control/etcd-gateway.ts'
import type { World } from '#sim/world/world.ts'

type Range = { readonly key: string; readonly range_end?: string }
type Pair = EtcdKeyValue & { readonly lease?: string }
type Event = NonNullable<EtcdResponse['events']>[number]
interface Transaction {
  readonly compare?: readonly { key: string; target: string; value: string; mod_revision: string }[]
  readonly success?: readonly Step[]
  readonly failure?: readonly Step[]
}
type Step = Partial<{
  request_put: Pair
  request_delete_range: Range
  request_range: Range
  request_txn: Transaction
}>
type Body = Range &
  Transaction & {
    serializable: boolean
    revision?: number
    ID: string
    TTL: number
    create_request: Range & { start_revision: string }
  }

const NO_LEASE = { code: NOT_FOUND, message: 'requested lease not found' }
const FUTURE_REVISION = { code: 11, message: 'mvcc: required revision is a future revision' }
const TTL_SECONDS_MIN = 2
const WATCH_POLL_MS = 100

export class EtcdModel implements EtcdGateway {
  /** Probability of each kind of injected fault. */
  faultChance = 0
  readonly #world: World
  readonly #random: Prng
  /** The state at each revision. */
  readonly #states = [new Map<string, Pair>()]
  readonly #events: Event[] = []
  readonly #leases = new Map<string, { readonly seconds: number; endsMs: number }>()

  constructor(world: World) {
    this.#world = world
    this.#random = world.random.child('etcd')
  }

  async *post(
    _address: string,
    { path, body }: { path: string; body: object },
    signal: AbortSignal,
  ): AsyncGenerator<object> {
    if (path === 'watch') return yield* this.#watch((body as Body).create_request, signal)
    const delayMs = (): number => this.#random.unit() * (this.#random.chance(this.faultChance) ? 600 : 5)
    const requestMs = delayMs()
    const responseMs = delayMs()
    let response: object | undefined
    if (!this.#random.chance(this.faultChance))
      this.#world.scheduler.after(requestMs, undefined, () => (response = this.#handle(path, body as Body)))
    await this.#wait(requestMs + responseMs, signal)
    yield response === undefined || this.#random.chance(this.faultChance)
      ? { code: UNAVAILABLE, message: 'leader changed' }
      : response
  }

  close(): void {}

  async *#watch(request: Body['create_request'], signal: AbortSignal): AsyncGenerator<object> {
    yield { result: { header: this.#header(), created: true } }
    for (let from = Number(request.start_revision); !this.#random.chance(this.faultChance);) {
      await this.#wait(WATCH_POLL_MS, signal)
      this.#expire()
      const events = this.#events.filter(({ kv }) => Number(kv.mod_revision) >= from && isIn(kv, request))
      from = Math.max(from, this.#states.length)
      yield { result: { header: this.#header(), ...(events.length > 0 && { events }) } }
    }
  }

  #handle(path: string, body: Body): object {
    this.#expire()
    if (path === 'kv/txn') return this.#commit(this.#stepsOf(body))
    if (path === 'kv/range') {
      const revision = Math.max(
        0,
        this.#states.length - 1 - (body.serializable ? this.#random.between(0, 8) : 0),
      )
      const readAt = body.revision ?? revision
      if (readAt > revision) return FUTURE_REVISION
      return { header: this.#header(revision), kvs: this.#pairs(readAt).filter((pair) => isIn(pair, body)) }
    }
    if (path === 'lease/revoke') return this.#revoke(body.ID)
    if (path === 'lease/grant')
      this.#leases.set(body.ID, { seconds: Math.max(TTL_SECONDS_MIN, body.TTL), endsMs: 0 })
    const lease = this.#leases.get(body.ID)
    if (lease !== undefined) lease.endsMs = this.#world.scheduler.nowMs() + lease.seconds * 1_000
    return { header: this.#header(), TTL: lease && String(lease.seconds) }
  }

  #stepsOf({ compare = [], success = [], failure = [] }: Transaction): Step[] {
    const holds = compare.every(({ key, target, value, mod_revision }) => {
      const pair = this.#states.at(-1)?.get(key)
      return target === 'MOD'
        ? (pair?.mod_revision ?? '0') === mod_revision
        : pair !== undefined && atob(pair.value ?? '') < atob(value)
    })
    return (holds ? success : failure).flatMap((step) =>
      step.request_txn ? this.#stepsOf(step.request_txn) : step,
    )
  }

  #commit(steps: readonly Step[]): object {
    if (steps.some(({ request_put: put }) => put?.lease !== undefined && !this.#leases.has(put.lease)))
      return NO_LEASE
    const state = new Map(this.#states.at(-1))
    const mod_revision = String(this.#states.length)
    const responses = steps.map(
      ({ request_put: put, request_delete_range: deleted, request_range: read }) => {
        if (put) state.set(put.key, { ...put, mod_revision })
        if (put) this.#events.push({ kv: { ...put, mod_revision } })
        if (deleted && state.delete(deleted.key))
          this.#events.push({ type: 'DELETE', kv: { key: deleted.key, mod_revision } })
        return { response_range: read && { kvs: state.has(read.key) ? [state.get(read.key)] : [] } }
      },
    )
    this.#states.push(state)
    return { header: this.#header(), responses }
  }

  #expire(): void {
    for (const [id, { endsMs }] of this.#leases) if (endsMs <= this.#world.scheduler.nowMs()) this.#revoke(id)
  }

  #revoke(id: string): object {
    if (!this.#leases.delete(id)) return NO_LEASE
    return this.#commit(
      this.#pairs(-1).flatMap((pair) => (pair.lease === id ? { request_delete_range: pair } : [])),
    )
  }

  #pairs(revision: number): Pair[] {
    return [...(this.#states.at(revision)?.values() ?? [])]
  }

  #header(revision = this.#states.length - 1): EtcdResponse['header'] {
    return { revision: String(revision) }
  }

  #wait(delayMs: number, signal: AbortSignal): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const onAbort = (): void => reject(new Fault('net/unreachable', 'request timed out'))
    if (signal.aborted) onAbort()
    signal.addEventListener('abort', onAbort)
    this.#world.scheduler.after(delayMs, undefined, resolve)
    return promise.finally(() => signal.removeEventListener('abort', onAbort))
  }
}

function isIn(pair: EtcdKeyValue, { key, range_end }: Range): boolean {
  return range_end === undefined
    ? pair.key === key
    : atob(pair.key) >= atob(key) && atob(pair.key) < atob(range_end)
}
