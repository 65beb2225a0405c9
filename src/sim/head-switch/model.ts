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
import { ask, bind, createHolder, type Holder, stepHolder } from '#gateway/head/leases/holder.ts'
import {
  compareRounds,
  type FrontHead,
  type ToCoordinator,
  type ToHolder,
} from '#gateway/head/leases/messages.ts'

/** Gateway clocks run at the slowest rate that the protocol allows. */
const GATEWAY_CLOCK_RATE = 0.96

export interface Bounds {
  readonly gateways: number
  /** Number of gateways that start with a lease from the first term. */
  readonly granted: number
  /** Gateways that receive only zero-length leases. */
  readonly short: readonly number[]
  readonly terms: number
  readonly heads: number
  readonly ticks: number
  readonly grantTicks: number
  /** Total number of spontaneous lease requests across all gateways. */
  readonly asks: number
  readonly reopenings: number
  /** Maximum number of messages in flight. Further messages are dropped. */
  readonly inFlight: number
  /**
   * Reduces the state space for exhaustive search: messages are never duplicated, messages of past rounds are
   * dropped, writes are instant, and the last term always has authority.
   */
  readonly isCoarse: boolean
}

type Letter = { readonly gateway: number; readonly term: number } & (
  | { readonly up: ToCoordinator }
  | { readonly down: ToHolder }
)

export interface Model {
  /** The highest position served up to the end of each tick. The last element is the current tick. */
  shown: number[]
  feedEnd: number
  stored: Ledger
  /** The coordinator of each term, with the feed's end at the start of that term. */
  terms: { readonly view: Coordinator; readonly end: number }[]
  holders: Holder[]
  letters: Letter[]
  asks: number
  reopenings: number
}

export interface Action {
  readonly actor: string
  readonly what: string
  readonly apply: (model: Model) => void
}

function headAt(position: number): FrontHead {
  const block = { number: position, hash: '0x' as BlockHash }
  return { feed: '', position, head: block, safe: block, finalized: block }
}

const nowOf = (model: Model): number => model.shown.length - 1

export function createModel(bounds: Bounds): Model {
  const members = Array.from({ length: bounds.granted }, (_, i) => String(i))
  const holders = Array.from({ length: bounds.gateways }, createHolder)
  const model: Model = {
    shown: [0],
    feedEnd: 0,
    stored: { members, floor: headAt(0) },
    terms: [],
    holders,
    letters: [],
    asks: 0,
    reopenings: 0,
  }
  if (members.length > 0) elect(model, bounds)
  for (const gateway of members.keys()) askOf(model, gateway, 1)
  for (let letter = model.letters.shift(); letter; letter = model.letters.shift())
    deliver(model, letter, bounds)
  return model
}

export function copyOf(model: Model): Model {
  const seatsOf = ({ seats }: Coordinator) => new Map(Array.from(seats, ([id, seat]) => [id, { ...seat }]))
  return {
    ...model,
    shown: [...model.shown],
    terms: model.terms.map(({ view, end }) => ({ view: { ...view, seats: seatsOf(view) }, end })),
    holders: model.holders.map((holder) => ({ ...holder })),
    letters: [...model.letters],
  }
}

/** Applies an action to the model, and returns the resulting violation, if any. */
export function act(model: Model, { apply }: Action, bounds: Bounds): string | undefined {
  apply(model)
  if (bounds.isCoarse) coarsen(model, bounds)
  const { shown, holders, letters } = model
  letters.length = Math.min(letters.length, bounds.inFlight)
  shown[nowOf(model)] = Math.max(...shown, ...holders.map(({ head }) => head?.position ?? 0))
  for (const [gateway, holder] of holders.entries())
    for (const [tick, before] of shown.entries()) {
      const index = bind(holder, tick * GATEWAY_CLOCK_RATE)?.position ?? before
      if (index < before)
        return `gateway ${gateway} serves a request from tick ${tick} at position ${index}, after position ${before} was served`
    }
  return undefined
}

function coarsen(model: Model, bounds: Bounds): void {
  const term = model.terms.length
  const view = model.terms.at(-1)?.view
  if (term === bounds.terms) give(model, { bounds, term }, { kind: 'authority', untilMs: nowOf(model) + 1 })
  while (view?.writing !== undefined) {
    model.stored = view.writing
    give(model, { bounds, term }, { kind: 'recorded' })
  }
  model.letters = model.letters.filter((letter) =>
    'up' in letter
      ? letter.term === term
      : compareRounds(letter.down.round, (model.holders[letter.gateway] as Holder).round) >= 0,
  )
}

export function actionsOf(model: Model, bounds: Bounds): Action[] {
  const actions: Action[] = []
  const add: Add = (actor, what, apply) => void actions.push({ actor, what, apply })
  const term = model.terms.length
  if (nowOf(model) < bounds.ticks) add('time', 'passes', (next) => next.shown.push(0))
  if (term < bounds.terms && nowOf(model) >= (model.terms.at(-1)?.view.authorityUntilMs ?? 0))
    add('store', 'begins a term', (next) => elect(next, bounds))
  for (let old = Math.max(1, bounds.isCoarse ? term : term - 1); old <= term; old++) {
    addOfCoordinator(model, { bounds, term: old }, add)
    for (const [gateway, { round }] of model.holders.entries())
      if (model.asks < bounds.asks && round.term <= old)
        add(`gateway ${gateway}`, `requests a lease from coordinator ${old}`, (next) => {
          next.asks++
          askOf(next, gateway, old)
        })
  }
  for (const [i, letter] of model.letters.entries()) {
    const [actor, what] =
      'up' in letter
        ? [`coordinator ${letter.term}`, `receives ${letter.up.kind} from gateway ${letter.gateway}`]
        : [
            `gateway ${letter.gateway}`,
            `receives ${letter.down.kind} of round ${letter.term}.${letter.down.round.step}`,
          ]
    add(actor, what, (next) => deliver(next, next.letters.splice(i, 1)[0] as Letter, bounds))
    if (!bounds.isCoarse) add('network', `repeats: ${actor} ${what}`, (next) => deliver(next, letter, bounds))
  }
  return actions
}

type Add = (actor: string, what: string, apply: Action['apply']) => void
type InTerm = { readonly bounds: Bounds; readonly term: number }

function addOfCoordinator(model: Model, at: InTerm, add: Add): void {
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
      give(next, at, { kind: 'ready', head: headAt(index), isEnd: index >= end })
    })
  if (view.phase.kind === 'closing' && model.reopenings < bounds.reopenings)
    add(actor, 'times out', (next) => {
      next.reopenings++
      give(next, at, { kind: 'tick' })
      give(next, at, { kind: 'tick' })
    })
  if (term < model.terms.length) return
  const untilMs = nowOf(model) + 1
  if (view.authorityUntilMs < untilMs)
    add(actor, 'gets authority', (next) => give(next, at, { kind: 'authority', untilMs }))
  const { writing } = view
  if (writing === model.stored)
    add('store', 'confirms the write', (next) => give(next, at, { kind: 'recorded' }))
  else if (writing !== undefined)
    add('store', `writes the members ${writing.members.join()}`, (next) => (next.stored = writing))
}

function elect(model: Model, bounds: Bounds): void {
  const term = model.terms.length + 1
  const view = createCoordinator(
    { ...model.stored, term, grantMsMax: bounds.grantTicks },
    bounds.grantTicks,
    nowOf(model),
  )
  model.terms.push({ view, end: model.feedEnd })
  give(model, { bounds, term }, { kind: 'authority', untilMs: nowOf(model) + 1 })
}

function askOf(model: Model, gateway: number, term: number): void {
  model.letters.push({
    gateway,
    term,
    up: ask(model.holders[gateway] as Holder, nowOf(model) * GATEWAY_CLOCK_RATE),
  })
}

function deliver(model: Model, letter: Letter, bounds: Bounds): void {
  const { gateway, term } = letter
  if ('up' in letter)
    return give(model, { bounds, term }, { kind: 'message', from: String(gateway), message: letter.up })
  const up = stepHolder(model.holders[gateway] as Holder, letter.down, nowOf(model) * GATEWAY_CLOCK_RATE)
  if (up !== undefined) model.letters.push({ gateway, term, up })
}

function give(model: Model, { bounds, term }: InTerm, input: CoordinatorInput): void {
  const { view } = model.terms[term - 1] as Model['terms'][number]
  for (const [id, seat] of view.seats)
    if (bounds.short.includes(Number(id))) seat.shortUntilMs = bounds.ticks + 1
  for (const { to, message } of stepCoordinator(view, input, nowOf(model)))
    model.letters.push({ gateway: Number(to), term, down: message })
}
