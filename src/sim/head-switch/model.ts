/**
 * Abstract model of the head switch protocol around the production coordinator and lease holder state
 * machines, used for exhaustive search and random walks.
 *
 * Time is an integer, and messages are delivered in any order. Crashes, pauses, partitions and message loss
 * need no actions of their own: the affected process or message is simply never chosen.
 *
 * After each action, every gateway serves every request that it is allowed to, for every possible arrival
 * time, and notifies its subscribers of its head. It is a violation to serve a head older than one that was
 * served before the request arrived.
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import {
  type Coordinator,
  type CoordinatorInput,
  createCoordinator,
  type Ledger,
  stepCoordinator,
} from '#gateway/head/leases/coordinator.ts'
import { requestLease, bind, createHolder, type Holder, stepHolder } from '#gateway/head/leases/holder.ts'
import {
  compareRounds,
  type GroupHead,
  type ToCoordinator,
  type ToHolder,
} from '#gateway/head/leases/messages.ts'

/** Gateway clocks run at the slowest rate that the protocol allows. */
const GATEWAY_CLOCK_RATE = 0.96

export interface Bounds {
  readonly gateways: number
  /** Number of gateways that start with a lease from the first term. */
  readonly leased: number
  /** Gateways that receive only zero-length leases. */
  readonly zeroLease: readonly number[]
  readonly terms: number
  readonly heads: number
  readonly ticks: number
  readonly leaseTicks: number
  /** Total number of spontaneous lease requests across all gateways. */
  readonly requests: number
  readonly reopenings: number
  /** Maximum number of messages in flight. Further messages are dropped. */
  readonly inFlight: number
  /**
   * Reduces the state space for exhaustive search: messages are never duplicated, messages of past rounds are
   * dropped, writes are instant, and the last term always has authority.
   */
  readonly isCoarse: boolean
}

type Envelope = { readonly gateway: number; readonly term: number } & (
  | { readonly up: ToCoordinator }
  | { readonly down: ToHolder }
)

export interface Model {
  /** The highest position served up to the end of each tick. The last element is the current tick. */
  served: number[]
  feedEnd: number
  stored: Ledger
  /** The coordinator of each term, with the feed's end at the start of that term. */
  terms: { readonly view: Coordinator; readonly end: number }[]
  holders: Holder[]
  messages: Envelope[]
  requests: number
  reopenings: number
}

export interface Action {
  readonly actor: string
  readonly what: string
  readonly apply: (model: Model) => void
}

function headAt(position: number): GroupHead {
  const block = { number: position, hash: '0x' as BlockHash }
  return { feed: '', position, head: block, safe: block, finalized: block }
}

const nowOf = (model: Model): number => model.served.length - 1

export function createModel(bounds: Bounds): Model {
  const members = Array.from({ length: bounds.leased }, (_, i) => String(i))
  const holders = Array.from({ length: bounds.gateways }, createHolder)
  const model: Model = {
    served: [0],
    feedEnd: 0,
    stored: { members, floor: headAt(0) },
    terms: [],
    holders,
    messages: [],
    requests: 0,
    reopenings: 0,
  }
  if (members.length > 0) elect(model, bounds)
  for (const gateway of members.keys()) sendLeaseRequest(model, gateway, 1)
  for (let envelope = model.messages.shift(); envelope; envelope = model.messages.shift())
    deliver(model, envelope, bounds)
  return model
}

export function copyOf(model: Model): Model {
  const copyMemberStates = ({ gateways }: Coordinator) =>
    new Map(Array.from(gateways, ([id, state]) => [id, { ...state }]))
  return {
    ...model,
    served: [...model.served],
    terms: model.terms.map(({ view, end }) => ({ view: { ...view, gateways: copyMemberStates(view) }, end })),
    holders: model.holders.map((holder) => ({ ...holder })),
    messages: [...model.messages],
  }
}

/** Applies an action to the model, and returns the resulting violation, if any. */
export function act(model: Model, { apply }: Action, bounds: Bounds): string | undefined {
  apply(model)
  if (bounds.isCoarse) coarsen(model, bounds)
  const { served, holders, messages } = model
  messages.length = Math.min(messages.length, bounds.inFlight)
  served[nowOf(model)] = Math.max(...served, ...holders.map(({ head }) => head?.position ?? 0))
  for (const [gateway, holder] of holders.entries())
    for (const [tick, before] of served.entries()) {
      const index = bind(holder, tick * GATEWAY_CLOCK_RATE)?.position ?? before
      if (index < before)
        return `gateway ${gateway} serves a request from tick ${tick} at position ${index}, after position ${before} was served`
    }
  return undefined
}

function coarsen(model: Model, bounds: Bounds): void {
  const term = model.terms.length
  const view = model.terms.at(-1)?.view
  if (term === bounds.terms)
    stepTerm(model, { bounds, term }, { kind: 'authority', untilMs: nowOf(model) + 1 })
  while (view?.writing !== undefined) {
    model.stored = view.writing
    stepTerm(model, { bounds, term }, { kind: 'recorded' })
  }
  model.messages = model.messages.filter((envelope) =>
    'up' in envelope
      ? envelope.term === term
      : compareRounds(envelope.down.round, (model.holders[envelope.gateway] as Holder).round) >= 0,
  )
}

export function actionsOf(model: Model, bounds: Bounds): Action[] {
  const actions: Action[] = []
  const add: Add = (actor, what, apply) => void actions.push({ actor, what, apply })
  const term = model.terms.length
  if (nowOf(model) < bounds.ticks) add('time', 'passes', (next) => next.served.push(0))
  if (term < bounds.terms && nowOf(model) >= (model.terms.at(-1)?.view.authorityUntilMs ?? 0))
    add('store', 'begins a term', (next) => elect(next, bounds))
  for (let old = Math.max(1, bounds.isCoarse ? term : term - 1); old <= term; old++) {
    addCoordinatorActions(model, { bounds, term: old }, add)
    for (const [gateway, { round }] of model.holders.entries())
      if (model.requests < bounds.requests && round.term <= old)
        add(`gateway ${gateway}`, `requests a lease from coordinator ${old}`, (next) => {
          next.requests++
          sendLeaseRequest(next, gateway, old)
        })
  }
  for (const [i, envelope] of model.messages.entries()) {
    const [actor, what] =
      'up' in envelope
        ? [`coordinator ${envelope.term}`, `receives ${envelope.up.kind} from gateway ${envelope.gateway}`]
        : [
            `gateway ${envelope.gateway}`,
            `receives ${envelope.down.kind} of round ${envelope.term}.${envelope.down.round.step}`,
          ]
    add(actor, what, (next) => deliver(next, next.messages.splice(i, 1)[0] as Envelope, bounds))
    if (!bounds.isCoarse)
      add('network', `repeats: ${actor} ${what}`, (next) => deliver(next, envelope, bounds))
  }
  return actions
}

type Add = (actor: string, what: string, apply: Action['apply']) => void
type InTerm = { readonly bounds: Bounds; readonly term: number }

function addCoordinatorActions(model: Model, at: InTerm, add: Add): void {
  const { bounds, term } = at
  const { view, end } = model.terms[term - 1] as Model['terms'][number]
  const actor = `coordinator ${term}`
  // The coordinator's replicas may be at any position between the last one it knows and a new end of the
  // feed.
  const known = Math.max(
    view.ready?.position ?? -1,
    view.phase.kind === 'takeover' ? -1 : view.phase.served.position,
  )
  for (let index = known + 1; index <= Math.min(model.feedEnd + 1, bounds.heads); index++)
    add(actor, `sees head ${index}`, (next) => {
      next.feedEnd = Math.max(next.feedEnd, index)
      stepTerm(next, at, { kind: 'ready', head: headAt(index), isEnd: index >= end })
    })
  if (view.phase.kind === 'closing' && model.reopenings < bounds.reopenings)
    add(actor, 'times out', (next) => {
      next.reopenings++
      stepTerm(next, at, { kind: 'tick' })
      stepTerm(next, at, { kind: 'tick' })
    })
  if (term < model.terms.length) return
  const untilMs = nowOf(model) + 1
  if (view.authorityUntilMs < untilMs)
    add(actor, 'gets authority', (next) => stepTerm(next, at, { kind: 'authority', untilMs }))
  const { writing } = view
  if (writing === model.stored)
    add('store', 'confirms the write', (next) => stepTerm(next, at, { kind: 'recorded' }))
  else if (writing !== undefined)
    add('store', `writes the members ${writing.members.join()}`, (next) => (next.stored = writing))
}

function elect(model: Model, bounds: Bounds): void {
  const term = model.terms.length + 1
  const view = createCoordinator(
    { ...model.stored, term, leaseMsMax: bounds.leaseTicks },
    bounds.leaseTicks,
    nowOf(model),
  )
  model.terms.push({ view, end: model.feedEnd })
  stepTerm(model, { bounds, term }, { kind: 'authority', untilMs: nowOf(model) + 1 })
}

function sendLeaseRequest(model: Model, gateway: number, term: number): void {
  model.messages.push({
    gateway,
    term,
    up: requestLease(model.holders[gateway] as Holder, nowOf(model) * GATEWAY_CLOCK_RATE),
  })
}

function deliver(model: Model, envelope: Envelope, bounds: Bounds): void {
  const { gateway, term } = envelope
  if ('up' in envelope)
    return stepTerm(model, { bounds, term }, { kind: 'message', from: String(gateway), message: envelope.up })
  const up = stepHolder(model.holders[gateway] as Holder, envelope.down, nowOf(model) * GATEWAY_CLOCK_RATE)
  if (up !== undefined) model.messages.push({ gateway, term, up })
}

function stepTerm(model: Model, { bounds, term }: InTerm, input: CoordinatorInput): void {
  const { view } = model.terms[term - 1] as Model['terms'][number]
  for (const [id, state] of view.gateways)
    if (bounds.zeroLease.includes(Number(id))) state.shortUntilMs = bounds.ticks + 1
  for (const { to, message } of stepCoordinator(view, input, nowOf(model)))
    model.messages.push({ gateway: Number(to), term, down: message })
}
