/**
 * Abstract model of the head switch protocol around the production coordinator and lease holder state
 * machines, used for exhaustive search and random walks.
 *
 * It assumes what `authority-model.ts` checks: that a term begins after the authority of all earlier terms has
 * ended, and that it knows a time by which that was.
 *
 * Time is an integer, and messages are delivered in any order. Crashes, pauses, partitions and message loss
 * need no actions of their own: the affected process or message is simply never chosen.
 *
 * The feed has block n at position n. The node may be ahead of it, and a coordinator may propose a head of either at any time.
 *
 * After each action, every gateway serves every request that it is allowed to, for every possible arrival
 * time, and notifies its subscribers of its head. It is a violation to serve a head older than one that was
 * served before the request arrived, or to lease a head above the ceiling of a voter.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import {
  type Coordinator,
  type CoordinatorInput,
  createCoordinator,
  lastKnown,
  type Ledger,
  stepCoordinator,
} from '#gateway/head/leases/coordinator.ts'
import {
  requestLease,
  bind,
  ceilingOf,
  createHolder,
  type Holder,
  stepHolder,
} from '#gateway/head/leases/holder.ts'
import {
  compareRounds,
  type GroupHead,
  type ToCoordinator,
  type ToHolder,
} from '#gateway/head/leases/messages.ts'
import {
  beginRead,
  beginWrite,
  createMemory,
  type PlantedFault,
  published,
  type SharedMemory,
  stepMain,
  stepWorker,
} from './memory-model.ts'
import type { Action as AnyAction, Spec } from './spec.ts'

/** Gateway clocks run at the slowest rate that the protocol allows. */
const GATEWAY_CLOCK_RATE = 0.96

export interface Bounds {
  readonly gateways: number
  /** Number of gateways that start with a lease from the first term. */
  readonly leased: number
  /** Gateways that receive only zero-length leases. */
  readonly zeroLease: readonly number[]
  /** The voters at the start of each term. The coordinator is none of the gateways. */
  readonly voters: readonly number[]
  /** Total number of voters that are added or removed. */
  readonly voterChanges: number
  readonly terms: number
  readonly heads: number
  /** Lets coordinators propose node heads. */
  readonly followsNode: boolean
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
  /** Gives the first gateway a main thread and a worker, whose steps are single loads and stores (memory-model.ts). */
  readonly hasThreads: boolean
  readonly plantedFault?: PlantedFault
}

type Envelope = { readonly gateway: number; readonly term: number } & (
  | { readonly up: ToCoordinator }
  | { readonly down: ToHolder }
)

interface Voters {
  readonly ids: readonly string[]
  /** The step in which they last changed. */
  readonly step: number
}

interface Model {
  /** The highest block served up to the end of each tick. The last element is the current tick. */
  served: number[]
  feedEnd: number
  /** The node's block, which is never below the end of the feed. */
  nodeEnd: number
  stored: Ledger
  storedVoters: Voters
  /** A pending write of the last term. */
  writingVoters: Voters | undefined
  /** The coordinator of each term, with its ceiling or the node's block at the start of that term. */
  terms: { readonly view: Coordinator; readonly end: number }[]
  holders: Holder[]
  /** The first gateway's shared memory, with `hasThreads`. */
  memory?: SharedMemory
  /** A violation that the last action has found. */
  violation?: string | undefined
  messages: Envelope[]
  requests: number
  reopenings: number
  voterChanges: number
}

type Action = AnyAction<Model>

/** Returns the specification of the head switch within these bounds. */
export function headSwitchSpec(bounds: Bounds): Spec<Model> {
  return {
    create: () => createModel(bounds),
    copy: copyOf,
    actions: (model) => actionsOf(model, bounds),
    act: (model, action) => act(model, action, bounds),
    // The random walks cover the effects of past coordinators.
    essence: ({ messages, violation: _violation, ...model }) => [
      { ...model, terms: model.terms.at(-1) },
      messages,
    ],
    terms: (model) => model.terms.length,
  }
}

const GENESIS = { number: 0, hash: '0x' as BlockHash }

function headAt(position: number): GroupHead {
  const block = { number: position, hash: '0x' as BlockHash }
  return { feed: '', position, head: block, safe: GENESIS, finalized: GENESIS }
}

const nowOf = (model: Model): number => model.served.length - 1
const endedMsOf = (model: Model): number => model.terms.at(-1)?.view.authorityUntilMs ?? 0

function createModel(bounds: Bounds): Model {
  const members = Array.from({ length: bounds.leased }, (_, i) => String(i))
  const holders = Array.from({ length: bounds.gateways }, createHolder)
  const model: Model = {
    served: [0],
    feedEnd: 0,
    nodeEnd: 0,
    stored: { members, floor: headAt(0) },
    storedVoters: { ids: [], step: 0 },
    writingVoters: undefined,
    terms: [],
    holders,
    messages: [],
    requests: 0,
    reopenings: 0,
    voterChanges: 0,
  }
  if (members.length > 0) elect(model, bounds)
  for (const gateway of members.keys()) sendLeaseRequest(model, gateway, 1)
  for (let envelope = model.messages.shift(); envelope; envelope = model.messages.shift())
    deliver(model, envelope, bounds)
  if (bounds.hasThreads) model.memory = createMemory(holders[0] as Holder)
  return model
}

function copyOf(model: Model): Model {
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
function act(model: Model, { apply }: Action, bounds: Bounds): string | undefined {
  apply(model)
  if (bounds.isCoarse) coarsen(model, bounds)
  const { served, memory, violation, messages } = model
  if (violation !== undefined) return violation

  // With threads, a gateway serves what its main thread has published.
  const holders = model.holders.map((holder, i) =>
    i === 0 && memory ? { ...holder, ...published(memory) } : holder,
  )
  messages.length = Math.min(messages.length, bounds.inFlight)
  served[nowOf(model)] = Math.max(...served, ...holders.map(({ head }) => head?.head.number ?? 0))
  for (const [gateway, holder] of holders.entries())
    for (const [tick, before] of served.entries()) {
      const index = bind(holder, tick * GATEWAY_CLOCK_RATE)?.head.number ?? before
      if (index < before)
        return `gateway ${gateway} serves a request from tick ${tick} at block ${index}, after block ${before} was served`
    }
  const phase = model.terms.at(-1)?.view.phase
  const leased = phase === undefined || phase.kind === 'takeover' ? 0 : phase.served.head.number
  const passed = holders.findIndex(
    (_, gateway) => (ceilingAt(model, gateway)?.head.number ?? leased) < leased,
  )
  return passed < 0 ? undefined : `block ${leased} is leased, above the ceiling of gateway ${passed}`
}

/** Returns the ceiling with which a gateway would start the next term. */
function ceilingAt(
  { holders, terms, storedVoters: { ids, step } }: Model,
  gateway: number,
): GroupHead | undefined {
  if (!ids.includes(String(gateway))) return undefined
  return ceilingOf(holders[gateway] as Holder, { term: terms.length, step })
}

function coarsen(model: Model, bounds: Bounds): void {
  const term = model.terms.length
  const view = model.terms.at(-1)?.view
  if (term === bounds.terms) giveAuthority(model, { bounds, term })
  if (model.writingVoters !== undefined) {
    model.storedVoters = model.writingVoters
    confirmVoters(model, { bounds, term })
  }
  if (view !== undefined) stepTerm(model, { bounds, term }, { kind: 'read' })
  while (view?.writing !== undefined) {
    model.stored = view.writing
    stepTerm(model, { bounds, term }, { kind: 'recorded' })
    stepTerm(model, { bounds, term }, { kind: 'read' })
  }
  model.messages = model.messages.filter((envelope) =>
    'up' in envelope
      ? envelope.term === term
      : compareRounds(envelope.down.round, (model.holders[envelope.gateway] as Holder).round) >= 0,
  )
}

function actionsOf(model: Model, bounds: Bounds): Action[] {
  const actions: Action[] = []
  const add: Add = (actor, what, apply) => void actions.push({ actor, what, apply })
  const term = model.terms.length
  if (nowOf(model) < bounds.ticks) add('time', 'passes', (next) => next.served.push(0))
  if (term < bounds.terms && nowOf(model) >= endedMsOf(model)) {
    add('store', 'begins a term', (next) => elect(next, bounds))
    for (const [gateway, holder] of model.holders.entries()) {
      const held = bind(holder, endedMsOf(model) * GATEWAY_CLOCK_RATE)
      if (held !== undefined)
        add('store', `begins a term at the lease of gateway ${gateway}`, (next) =>
          elect(next, bounds, { held }),
        )
      const ceiling = ceilingAt(model, gateway)
      if (ceiling !== undefined)
        add('store', `begins a term with the ceiling of gateway ${gateway}`, (next) =>
          elect(next, bounds, { ceiling }),
        )
    }
  }
  for (let old = Math.max(1, bounds.isCoarse ? term : term - 1); old <= term; old++) {
    addCoordinatorActions(model, { bounds, term: old }, add)
    for (const [gateway, { round }] of model.holders.entries())
      if (model.requests < bounds.requests && round.term <= old && !isWriting(model, gateway))
        add(`gateway ${gateway}`, `requests a lease from coordinator ${old}`, (next) => {
          next.requests++
          sendLeaseRequest(next, gateway, old)
        })
  }
  if (model.memory !== undefined) addThreadActions(model.memory, bounds, add)
  for (const [i, envelope] of model.messages.entries()) {
    if ('down' in envelope && isWriting(model, envelope.gateway)) continue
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

/** Returns true while a gateway's main thread is in the middle of a write, and so handles nothing else. */
function isWriting({ memory }: Model, gateway: number): boolean {
  return gateway === 0 && memory !== undefined && memory.steps.length > 0
}

function addThreadActions(memory: SharedMemory, { plantedFault }: Bounds, add: Add): void {
  const [step] = memory.steps
  if (step !== undefined)
    add('gateway 0', typeof step === 'string' ? `stores ${step}` : `sends ${step.up.kind}`, (next) => {
      const [after, reply] = stepMain(memory, next.holders[0] as Holder, plantedFault)
      next.memory = after
      if (reply !== undefined) next.messages.push({ gateway: 0, ...reply })
    })

  if (memory.read === undefined)
    add('worker', 'accepts a request', (next) => {
      next.memory = beginRead(memory, nowOf(next) * GATEWAY_CLOCK_RATE, Math.max(...next.served))
    })
  else
    add('worker', `loads ${memory.read.next}`, (next) => {
      const [after, violation] = stepWorker(memory, plantedFault)
      next.memory = after
      next.violation = violation
    })
}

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
      next.nodeEnd = Math.max(next.nodeEnd, index)
      stepTerm(next, at, { kind: 'ready', head: headAt(index), isEnd: index >= end })
    })
  if (bounds.followsNode) addNodeActions(model, at, add)
  if (view.phase.kind === 'closing' && model.reopenings < bounds.reopenings)
    add(actor, 'times out', (next) => {
      next.reopenings++
      stepTerm(next, at, { kind: 'tick', timeoutTicks: 1 })
    })
  if (term < model.terms.length) return
  if (view.authorityUntilMs < nowOf(model) + 1)
    add(actor, 'gets authority', (next) => giveAuthority(next, at))
  addVoterActions(model, at, add)
  const { writing } = view
  if (writing === undefined && !bounds.isCoarse)
    add(actor, 'reads the store', (next) => stepTerm(next, at, { kind: 'read' }))
  if (writing === model.stored)
    add('store', 'confirms the write', (next) => stepTerm(next, at, { kind: 'recorded' }))
  else if (writing !== undefined)
    add('store', `writes the members ${writing.members.join()}`, (next) => (next.stored = writing))
}

/** A node head continues from the position of the last head that the coordinator knows of. */
function addNodeActions(model: Model, at: InTerm, add: Add): void {
  const { view, end } = model.terms[at.term - 1] as Model['terms'][number]
  const known = lastKnown(view)
  const from = Math.max(known.head.number, view.ready?.head.number ?? 0) + 1
  for (let number = from; number <= Math.min(model.nodeEnd + 1, at.bounds.heads); number++)
    add(`coordinator ${at.term}`, `sees node head ${number}`, (next) => {
      next.nodeEnd = Math.max(next.nodeEnd, number)
      const head = { ...headAt(number), position: known.position, step: number }
      stepTerm(next, at, { kind: 'ready', head, isEnd: number >= end })
    })
}

function addVoterActions(model: Model, at: InTerm, add: Add): void {
  const { bounds, term } = at
  const { view } = model.terms[term - 1] as Model['terms'][number]
  const { storedVoters, writingVoters } = model
  const actor = `coordinator ${term}`
  if (writingVoters === storedVoters) add('store', 'confirms the voters', (next) => confirmVoters(next, at))
  else if (writingVoters !== undefined)
    add(
      'store',
      `writes the voters ${writingVoters.ids.join()}`,
      (next) => (next.storedVoters = writingVoters),
    )
  if (writingVoters !== undefined || model.voterChanges >= bounds.voterChanges) return
  for (const id of Array.from(model.holders.keys(), String)) {
    const isVoter = view.voters.includes(id)
    const ids = isVoter ? view.voters.filter((other) => other !== id) : [...view.voters, id].sort()
    add(actor, `${isVoter ? 'removes' : 'adds'} voter ${id}`, (next) => {
      next.voterChanges++
      next.writingVoters = { ids, step: view.round.step }
      stepTerm(next, at, {
        kind: 'authority',
        untilMs: view.authorityUntilMs,
        voters: isVoter ? view.voters : ids,
      })
    })
    if (!bounds.isCoarse && (view.gateways.get(id)?.shortUntilMs ?? 0) > bounds.ticks + 1)
      add(actor, `ends the probation of gateway ${id}`, (next) =>
        Object.assign(next.terms[term - 1]?.view.gateways.get(id) ?? {}, { shortUntilMs: -Infinity }),
      )
  }
}

function confirmVoters(model: Model, at: InTerm): void {
  model.writingVoters = undefined
  stepTerm(model, at, { kind: 'authority', untilMs: endedMsOf(model), voters: model.storedVoters.ids })
}

function giveAuthority(model: Model, at: InTerm, voters = model.terms.at(-1)?.view.voters ?? []): void {
  stepTerm(model, at, { kind: 'authority', untilMs: nowOf(model) + 1, voters })
}

function elect(
  model: Model,
  bounds: Bounds,
  { held, ceiling }: { held?: GroupHead; ceiling?: GroupHead } = {},
): void {
  const term = model.terms.length + 1
  const view = createCoordinator(
    { ...model.stored, term, leaseMsMax: bounds.leaseTicks },
    bounds.leaseTicks,
    { endedMs: endedMsOf(model), held, nowMs: nowOf(model) },
  )
  model.terms.push({ view, end: ceiling?.head.number ?? model.nodeEnd })
  model.storedVoters = { ids: bounds.voters.map(String), step: 0 }
  model.writingVoters = undefined
  giveAuthority(model, { bounds, term }, model.storedVoters.ids)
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
  if (gateway === 0 && model.memory !== undefined)
    model.memory = beginWrite(model.memory, up && { term, up }, bounds.plantedFault)
  else if (up !== undefined) model.messages.push({ gateway, term, up })
}

function stepTerm(model: Model, { bounds, term }: InTerm, input: CoordinatorInput): void {
  const { view } = model.terms[term - 1] as Model['terms'][number]
  for (const [id, state] of view.gateways)
    if (bounds.zeroLease.includes(Number(id))) state.shortUntilMs = bounds.ticks + 1
  for (const { to, message } of stepCoordinator(view, input, nowOf(model)))
    model.messages.push({ gateway: Number(to), term, down: message })
}
