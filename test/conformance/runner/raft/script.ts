/**
 * Runs an interaction test against a Raft cluster, command by command, and prints the results in etcd's
 * notation.
 */
import { type MembershipChange, memberRoleOf } from '#cluster/control/raft/membership.ts'
import { propose } from '#cluster/control/raft/proposals.ts'
import type { Proposal } from '#cluster/control/raft/replication.ts'
import { type Case, operandsOf, valuesOf } from './cases.ts'
import { progressLines, parseRoleAssignments, ROLES, section } from './notation.ts'
import { type Envelope, envelopeOf, ScriptedMember } from './scripted-member.ts'

const ROUNDS_MAX = 10_000
const DROPPED = 'raft proposal dropped'

export class Script {
  readonly #members: ScriptedMember[] = []
  #inFlight: Envelope[] = []
  #level = 'debug'

  play(one: Case): string[] {
    const lines = this.#runWithOutput(one) ?? this.#act(one)
    const level = valuesOf(one, 'log-level')[0] ?? this.#level
    return level.toLowerCase() === 'none' ? lines.filter((line) => line === DROPPED) : lines
  }

  /** Runs a command that has output. Returns undefined for any other command. */
  #runWithOutput(one: Case): string[] | undefined {
    const [first, second = ''] = operandsOf(one)
    switch (one.verb) {
      case 'stabilize':
        return this.#stabilize(first === undefined ? this.#members : operandsOf(one).map(this.#member))
      case 'process-ready':
        return this.#each(one, 'handling Ready', (member) => {
          const lines = member.handleEffects()
          return lines.length > 0 ? lines : ['<empty Ready>']
        })
      case 'process-append-thread':
        return this.#each(one, 'processing append thread', (member) => member.work('append'))
      case 'process-apply-thread':
        return this.#each(one, 'processing apply thread', (member) => member.work('apply'))
      case 'deliver-msgs':
        return this.#deliverNamed(one)
      case 'propose':
      case 'propose-conf-change': {
        const proposal = one.verb === 'propose' ? { data: second } : changeOf(one)
        return typeof propose(this.#member(first).raft, proposal) === 'number' ? [] : [DROPPED]
      }
      case 'compact':
        this.#member(first).compact(Number(second))
        return this.#member(first).diskLines()
      case 'raft-log':
        return this.#member(first).diskLines()
      case 'raft-state':
        return this.#members.map(stateLine)
      case 'status': {
        const { role, membership, options } = this.#member(first).raft
        return role.kind === 'leader' ? progressLines(role.progress, membership, options) : []
      }
      case 'send-snapshot': {
        const { term, snapshot: mark } = this.#member(first).raft
        const envelope = envelopeOf({
          from: Number(first),
          to: Number(second),
          term,
          body: { kind: 'snapshot', mark },
        })
        this.#inFlight.push(envelope)
        return [envelope.text]
      }
    }
    return undefined
  }

  #act(one: Case): [] {
    const [first = valuesOf(one, 'from')[0], second = valuesOf(one, 'to')[0]] = operandsOf(one)
    const member = (): ScriptedMember => this.#member(first)
    const tick = (times: number): void => {
      for (let i = 0; i < times; i++) member().step({ kind: 'tick', chance: 0.99 })
    }
    const actions: Record<string, () => unknown> = {
      'log-level': () => (this.#level = first ?? ''),
      'add-nodes': () => {
        for (let i = 0; i < Number(first); i++)
          this.#members.push(
            new ScriptedMember(this.#members.length + 1, one, (envelope) => this.#inFlight.push(envelope)),
          )
      },
      campaign: () => member().step({ kind: 'campaign' }),
      'forget-leader': () => member().step({ kind: 'forgetLeader' }),
      'transfer-leadership': () => member().step({ kind: 'transfer', member: Number(second) }),
      'report-unreachable': () => member().step({ kind: 'unreachable', member: Number(second) }),
      'tick-heartbeat': () => tick(member().raft.options.heartbeatTicks),
      'tick-election': () => tick(member().raft.options.electionTicks),
      'set-randomized-election-timeout': () =>
        (member().raft.timeoutTicks = Number(valuesOf(one, 'timeout')[0])),
    }
    const action = actions[one.verb]
    if (action === undefined) throw new Error('unknown command')
    action()
    return []
  }

  #stabilize(members: readonly ScriptedMember[]): string[] {
    const lines: string[] = []
    for (let round = 0; round < ROUNDS_MAX; round++) {
      const before = lines.length
      const all = (title: string, act: (member: ScriptedMember) => string[]): void => {
        for (const member of members) lines.push(...section(`> ${member.id} ${title}`, act(member)))
      }
      all('handling Ready', (member) => member.handleEffects())
      all('receiving messages', ({ id }) => this.#take(({ to }) => to === id).map(this.#deliver))
      for (const thread of ['append', 'apply'] as const)
        all(`processing ${thread} thread`, (member) =>
          member.jobs[thread].slice().flatMap(() => member.work(thread)),
        )
      if (lines.length === before) return lines
    }
    throw new Error('the cluster did not stabilize')
  }

  #deliverNamed(one: Case): string[] {
    const [type] = valuesOf(one, 'type')
    const isFor = (id: string, { to, text }: Envelope): boolean =>
      to === Number(id) && (type === undefined || text.split(' ')[1] === type)
    const lines = one.words.flatMap(({ name, values }) => {
      if (name !== 'drop') return this.#take((envelope) => isFor(name, envelope)).map(this.#deliver)
      const dropped = values.flatMap((id) =>
        this.#take((envelope) => isFor(id, envelope) && !envelope.isLocal),
      )
      return dropped.map(({ text }) => `dropped: ${text}`)
    })
    return lines.length > 0 ? lines : ['no messages']
  }

  #each(one: Case, title: string, act: (member: ScriptedMember) => string[]): string[] {
    const members = operandsOf(one).map(this.#member)
    return members.flatMap((member) =>
      members.length > 1 ? [`> ${member.id} ${title}`, ...act(member)] : act(member),
    )
  }

  #take(isWanted: (envelope: Envelope) => boolean): Envelope[] {
    const taken = this.#inFlight.filter(isWanted)
    this.#inFlight = this.#inFlight.filter((envelope) => !isWanted(envelope))
    return taken
  }

  readonly #deliver = ({ to, event, text }: Envelope): string => {
    this.#member(to).step(event)
    return text
  }

  readonly #member = (id: string | number | undefined): ScriptedMember => {
    const member = this.#members[Number(id) - 1]
    if (member === undefined) throw new Error(`there is no member ${id}`)
    return member
  }
}

function stateLine({ id, raft: { role, membership, term, leader } }: ScriptedMember): string {
  const memberRole = memberRoleOf(membership, id) === 'voter' ? 'Voter' : 'Non-Voter'
  return `${id}: ${ROLES[role.kind]} (${memberRole}) Term:${term} Lead:${leader}`
}

function changeOf(one: Case): Proposal {
  const count = one.input.match(/\S+/g)?.length ?? 0
  const ways: Record<string, MembershipChange['transition']> = { explicit: 'enter', implicit: 'through' }
  const transition =
    ways[valuesOf(one, 'transition')[0] ?? ''] ?? (['leave', 'direct'] as const)[count] ?? 'through'
  const type = valuesOf(one, 'v1')[0] === 'true' ? 'EntryConfChange' : 'EntryConfChangeV2'
  return {
    data: `${type} ${one.input}`.trim(),
    change: { transition, assignments: parseRoleAssignments(one.input) },
  }
}
