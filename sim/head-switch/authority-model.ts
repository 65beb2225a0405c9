/**
 * Abstract model of the coordinator's authority around the production state machines (`head/leases/authority.ts`).
 *
 * Time is an integer. Messages and writes take effect in any order, or never, and a writer may give up on a write that
 * takes effect later. Gateways claim terms and remove voters whenever the rules allow it, so the result holds for any
 * policy and any timers. A restarted gateway keeps its name, and what it had saved before its last write, withdrawal
 * or transfer. It may lose that too, unless it has withdrawn.
 *
 * It is a violation if a term has authority once a later one is in the store, or if a new term underestimates when the
 * authority of the earlier ones ended.
 */
import {
  acceptTransfer,
  type Authority,
  authorityUntilMs,
  type Candidate,
  changeVoters,
  claimTerm,
  type Commitments,
  commitmentsOf,
  confirmVoters,
  createAuthority,
  createCandidate,
  descendsFrom,
  type Election,
  givePromise,
  observeElection,
  possibleVoters,
  recordPromise,
  recordWithdrawal,
  restoreCommitments,
  stepDown,
  transferTo,
  unrecordedTransfer,
  withdraw,
} from '#gateway/head/leases/authority.ts'
import { durableIdOf, type Peer, type TermPromise, type Withdrawal } from '#gateway/head/leases/messages.ts'
import type { Action, Spec } from './spec.ts'

/** A coordinator's clock runs at the slowest rate that the protocol allows. */
const COORDINATOR_CLOCK_RATE = 0.96
const PROMISE_TICKS = 1
const IN_FLIGHT_MAX = 8

export interface AuthorityBounds {
  readonly gateways: number
  /** Number of gateways that are voters in the first term, which gateway 0 coordinates. */
  readonly voters: number
  /** The gateways that reach the store. */
  readonly storeUsers: readonly number[]
  readonly ticks: number
  readonly heartbeats: number
  readonly writes: number
  readonly restarts: number
  /** Total number of withdrawals and transfers. */
  readonly departures: number
  readonly hasDuplicates: boolean
}

interface Gateway {
  readonly candidate: Candidate
  lead: Authority | undefined
  saved: Commitments & { readonly lead?: Election | undefined }
  /** The write that it is waiting for, and whether that has taken effect. */
  awaited: { readonly write: Write; readonly isDone: boolean } | undefined
}

interface Write {
  readonly kind: 'write'
  readonly from: number
  readonly revision: number
  readonly record: Election
  /** Set if the write starts a term. */
  readonly endedTick?: number
}

type Message =
  | Write
  | { readonly kind: 'transfer'; readonly from: number; readonly to: number; readonly record: Election }
  | (Withdrawal & { readonly from: Peer; readonly to: number })
  | {
      readonly kind: 'heartbeat'
      readonly from: number
      readonly to: number
      readonly term: number
      readonly sentMs: number
    }
  | { readonly kind: 'promise'; readonly from: Peer; readonly to: number; readonly promise: TermPromise }

interface Model {
  now: number
  stored: Election & { readonly revision: number }
  /** The last tick in which a coordinator had authority. */
  authorityTick: number
  gateways: Gateway[]
  messages: Message[]
  heartbeats: number
  writes: number
  restarts: number
  departures: number
  violation: string | undefined
}

type Add = (what: string, apply: (model: Model) => void) => void

/** Returns the specification of the coordinator's authority within these bounds. */
export function authoritySpec(bounds: AuthorityBounds): Spec<Model> {
  return {
    create: () => createModel(bounds),
    copy: copyOf,
    actions: (model) => actionsOf(model, bounds),
    act,
    essence: ({ messages, ...model }) => [model, messages],
    terms: ({ stored }) => Math.floor(stored.term),
  }
}

function startGateway(durableId: string, incarnation: number, now: number): Gateway {
  const self = { id: `${durableId}.${incarnation}`, address: `${durableId}:${incarnation}` }
  const candidate = createCandidate(self, PROMISE_TICKS, now)
  return { candidate, lead: undefined, saved: { term: 0 }, awaited: undefined }
}

function save(gateway: Gateway): void {
  const { candidate, lead } = gateway
  gateway.saved = {
    ...commitmentsOf(candidate),
    lead: lead && { term: lead.term, voters: possibleVoters(lead) },
  }
}

function restart(model: Model, i: number): void {
  const { candidate, saved } = gatewayOf(model, i)
  const gateway = { ...startGateway(durableIdOf(candidate.self.id), ++model.restarts, model.now), saved }
  model.gateways[i] = gateway
  restoreCommitments(gateway.candidate, saved)
  if (saved.lead) takeOver(gateway, transferTo(gateway.candidate.self, saved.lead), model.now)
}

function takeOver(gateway: Gateway, record: Election, now: number): void {
  if (!acceptTransfer(gateway.candidate, record, now)) return
  gateway.lead = createAuthority(gateway.candidate.self.id, record)
  gateway.awaited = undefined
  save(gateway)
}

function endTerm(gateway: Gateway, now: number): void {
  if (gateway.lead !== undefined) stepDown(gateway.candidate, now)
  gateway.lead = undefined
}

const gatewayOf = (model: Model, index: number): Gateway => model.gateways[index] as Gateway

function createModel(bounds: AuthorityBounds): Model {
  const gateways = Array.from({ length: bounds.gateways }, (_, i) => startGateway(`${i}/0`, 0, 0))
  const voters = gateways.slice(0, bounds.voters).map(({ candidate }) => candidate.self)
  const stored = { term: 1, holder: voters[0], voters, revision: 1 }
  const counts = { heartbeats: 0, writes: 0, restarts: 0, departures: 0 }
  const model = { now: 0, stored, authorityTick: 0, gateways, messages: [], ...counts, violation: undefined }
  const first = gatewayOf(model, 0)
  first.lead = createAuthority(first.candidate.self.id, stored)
  observeElection(first.candidate, stored, 0)
  save(first)
  return model
}

function copyOf(model: Model): Model {
  const gateways = model.gateways.map(({ candidate, lead, saved, awaited }) => ({
    saved,
    candidate: { ...candidate },
    lead: lead && { ...lead, promises: new Map(lead.promises) },
    awaited,
  }))
  return { ...model, gateways, messages: [...model.messages] }
}

function act(model: Model, { apply }: Action<Model>): string | undefined {
  apply(model)
  if (model.messages.length > IN_FLIGHT_MAX) model.messages.shift()
  let acting = 0
  for (const { lead } of model.gateways) {
    if (lead === undefined || model.now * COORDINATOR_CLOCK_RATE >= authorityUntilMs(lead)) continue
    if (++acting > 1) return 'two coordinators have authority'
    if (!descendsFrom(lead.term, model.stored.term))
      return `term ${lead.term} has authority during term ${model.stored.term}`
    model.authorityTick = model.now
  }
  return model.violation
}

function actionsOf(model: Model, bounds: AuthorityBounds): Action<Model>[] {
  const actions: Action<Model>[] = []
  const by =
    (actor: string): Add =>
    (what, apply) =>
      void actions.push({ actor, what, apply })
  if (model.now < bounds.ticks) by('time')('passes', (next) => next.now++)
  for (const [i, { lead, awaited }] of model.gateways.entries()) {
    const add = by(`gateway ${i}`)
    if (model.restarts < bounds.restarts) addRestarts(model, i, add)
    if (model.departures < bounds.departures) addDepartures(model, i, add)
    if (awaited?.isDone)
      add('learns that its write succeeded', (next) => confirm(gatewayOf(next, i), next.now))
    if (bounds.storeUsers.includes(i) && model.writes < bounds.writes)
      addStoreActions(model, i, by(`store client ${i}`))
    for (const to of model.gateways.keys())
      if (lead !== undefined && to !== i && model.heartbeats < bounds.heartbeats)
        add(`sends a heartbeat to gateway ${to}`, (next) => {
          const sentMs = next.now * COORDINATOR_CLOCK_RATE
          next.heartbeats++
          next.messages.push({ kind: 'heartbeat', from: i, to, term: lead.term, sentMs })
        })
  }
  for (const [i, message] of model.messages.entries()) {
    const [actor, what] = describe(message)
    by(actor)(what, (next) => deliver(next, next.messages.splice(i, 1)[0] as Message))
    if (bounds.hasDuplicates) by('network')(`repeats: ${actor} ${what}`, (next) => deliver(next, message))
  }
  return actions
}

function addRestarts(model: Model, i: number, add: Add): void {
  add('restarts', (next) => restart(next, i))
  if (gatewayOf(model, i).saved.withdrawn === undefined)
    add(
      'restarts without its disk',
      (next) => (next.gateways[i] = startGateway(`${i}/${++next.restarts}`, 0, next.now)),
    )
}

function addDepartures({ gateways }: Model, i: number, add: Add): void {
  const { lead } = gateways[i] as Gateway
  for (const [to, other] of gateways.entries()) {
    const term = other.lead?.term
    if (lead === undefined && term !== undefined)
      add(`withdraws from term ${term}`, (model) => {
        const gateway = gatewayOf(model, i)
        const withdrawal = withdraw(gateway.candidate, term)
        model.departures++
        save(gateway)
        if (withdrawal) model.messages.push({ ...withdrawal, from: gateway.candidate.self, to })
      })
    if (lead !== undefined && to !== i)
      add(`transfers its term to gateway ${to}`, (model) => {
        const gateway = gatewayOf(model, i)
        const record = transferTo(other.candidate.self, { term: lead.term, voters: possibleVoters(lead) })
        model.departures++
        endTerm(gateway, model.now)
        acceptTransfer(gateway.candidate, record, model.now)
        save(gateway)
        for (const each of gateways.keys())
          if (each !== i) model.messages.push({ kind: 'transfer', from: i, to: each, record })
      })
  }
}

function describe(message: Message): [actor: string, what: string] {
  if (message.kind === 'write') {
    const { term, voters } = message.record
    return [
      'store',
      `receives term ${term} with voters ${voters.map(({ id }) => id).join()} from gateway ${message.from}`,
    ]
  }
  const from = typeof message.from === 'number' ? message.from : message.from.id
  return [`gateway ${message.to}`, `receives a ${message.kind} from gateway ${from}`]
}

/** Each action begins with a read of the store, which also gives up on an earlier write. */
function addStoreActions({ stored, gateways }: Model, i: number, add: Add): void {
  const { candidate, lead } = gateways[i] as Gateway
  const isLeading = lead !== undefined && descendsFrom(lead.term, stored.term)
  const isHolder =
    isLeading || (stored.holder?.id === candidate.self.id && stored.term >= candidate.known.term)
  const afterRead = (what: string, work: (model: Model, gateway: Gateway) => void): void =>
    add(what, (model) => {
      const gateway = gatewayOf(model, i)
      gateway.awaited = undefined
      if (!isLeading) endTerm(gateway, model.now)
      observeElection(gateway.candidate, stored, model.now)
      work(model, gateway)
    })
  const write = (model: Model, change: Pick<Write, 'record' | 'endedTick'>): void => {
    const sent = { kind: 'write', from: i, revision: stored.revision, ...change } as const
    model.writes++
    save(gatewayOf(model, i))
    model.messages.push(sent)
    gatewayOf(model, i).awaited = { write: sent, isDone: false }
  }
  const others = stored.voters.filter(({ id }) => id !== candidate.self.id)
  if (isHolder)
    afterRead('resigns', (model, gateway) => {
      endTerm(gateway, model.now)
      write(model, { record: { term: stored.term, voters: others } })
    })
  if (isLeading) {
    for (const removed of [[], ...others.map(({ id }) => [id])])
      afterRead(removed.length > 0 ? `removes voter ${removed}` : 'adds voters', (model, gateway) => {
        const authority = gateway.lead as Authority
        changeVoters(authority, removed, model.now * COORDINATOR_CLOCK_RATE)
        const { term, voters, writing = voters } = authority
        if (
          authority.writing ||
          term !== stored.term ||
          JSON.stringify(voters) !== JSON.stringify(stored.voters)
        )
          write(model, { record: { term, holder: candidate.self, voters: writing } })
      })
    return
  }
  afterRead('reads', () => {})
  if (isHolder) return
  const transfer = unrecordedTransfer(candidate, stored)
  if (transfer)
    afterRead('records a transfer', (model, gateway) => {
      write(model, { record: transfer })
      gateway.awaited = undefined // the result changes nothing for the writer
    })
  const everyone = gateways.map((gateway) => gateway.candidate.self)
  for (const voters of [[candidate.self], everyone])
    afterRead(`claims a term with ${voters.length} voters`, (model, gateway) => {
      const endedTick = claimTerm(gateway.candidate, stored, model.now)
      const record = { term: Math.floor(stored.term) + 1, holder: candidate.self, voters }
      if (endedTick !== undefined) write(model, { record, endedTick })
    })
}

function confirm(gateway: Gateway, now: number): void {
  const { record, endedTick } = (gateway.awaited as NonNullable<Gateway['awaited']>).write
  gateway.awaited = undefined
  if (endedTick === undefined) return gateway.lead && confirmVoters(gateway.lead)
  observeElection(gateway.candidate, { ...record, revision: -1 }, now)
  gateway.lead = createAuthority(gateway.candidate.self.id, record)
  save(gateway)
}

function deliver(model: Model, message: Message): void {
  if (message.kind === 'write') return applyWrite(model, message)
  const { candidate, lead } = gatewayOf(model, message.to)
  if (message.kind === 'transfer') return takeOver(gatewayOf(model, message.to), message.record, model.now)
  if (message.kind === 'withdrawal') return lead && recordWithdrawal(lead, message.from, message)
  if (message.kind === 'promise') return lead && recordPromise(lead, message.from, message.promise)
  const promise = givePromise(candidate, { ...message, forMs: PROMISE_TICKS }, model.now)
  if (promise !== undefined)
    model.messages.push({ kind: 'promise', from: candidate.self, to: message.from, promise })
}

function applyWrite(model: Model, write: Write): void {
  const { revision, record, endedTick = Infinity, from } = write
  if (revision !== model.stored.revision) return
  model.stored = { term: record.term, holder: record.holder, voters: record.voters, revision: revision + 1 }
  const gateway = gatewayOf(model, from)
  if (gateway.awaited?.write === write) gateway.awaited = { write, isDone: true }
  if (endedTick < model.authorityTick)
    model.violation = `term ${record.term} assumes that authority ended in tick ${endedTick}, but it lasted until tick ${model.authorityTick}`
}
