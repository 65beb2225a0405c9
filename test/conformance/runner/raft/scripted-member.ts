/**
 * Drives the production Raft state machine step by step. The script decides when it handles effects, writes
 * and applies.
 */
import { type Effects, takeEffects } from '#cluster/control/raft/effects.ts'
import { NO_MEMBERS } from '#cluster/control/raft/membership.ts'
import type { Entry, Message } from '#cluster/control/raft/messages.ts'
import { type RaftEvent, step } from '#cluster/control/raft/raft.ts'
import { createRaft, type Raft, type RaftOptions } from '#cluster/control/raft/state.ts'
import { type Case, valuesOf } from './cases.ts'
import {
  effectsLines,
  entriesText,
  entryText,
  listText,
  messageText,
  receiptText,
  ROLES,
  section,
  writeText,
} from './notation.ts'

export interface Envelope {
  readonly to: number
  readonly text: string
  readonly event: RaftEvent
  /** True for a message from a member to itself, which is never dropped. */
  readonly isLocal: boolean
}

interface Job {
  readonly text: string
  readonly responses: readonly Envelope[]
  work(): void
}

export function envelopeOf(message: Message): Envelope {
  const { from, to } = message
  return { to, text: messageText(message), event: { kind: 'received', message }, isLocal: from === to }
}

export class ScriptedMember {
  readonly id: number
  readonly raft: Raft
  readonly jobs: Record<'append' | 'apply', Job[]> = { append: [], apply: [] }
  readonly #post: (envelope: Envelope) => void
  #disk: readonly Entry[] = []
  #shownRole: string

  constructor(id: number, added: Case, post: (envelope: Envelope) => void) {
    const numbers = (name: string): number[] =>
      valuesOf(added, name)
        .map(Number)
        .sort((a, b) => a - b)
    const [index = 0] = numbers('index')
    const membership = { ...NO_MEMBERS, voters: numbers('voters'), learners: numbers('learners') }
    const snapshot = { index, term: Math.min(index, 1), membership }
    this.id = id
    this.raft = createRaft(optionsOf(id, added), {
      hardState: { term: 0, vote: 0, commit: 0 },
      snapshot,
      entries: [],
    })
    this.#post = post
    this.#shownRole = this.#role()
  }

  step(event: RaftEvent): void {
    step(this.raft, event, 0)
    // The suite's state machine has a snapshot of every applied entry.
    if (event.kind === 'applied') this.compact(0)
  }

  compact(dropUpTo: number): void {
    const { log, membership } = this.raft
    this.step({ kind: 'snapshotted', mark: { ...log.idAt(log.applied), membership }, dropUpTo })
    this.#disk = this.#disk.filter(({ index }) => index > dropUpTo)
  }

  diskLines(): string[] {
    const { baseIndex } = this.raft.log
    if (this.#disk.length > 0) return this.#disk.map(entryText)
    return [`log is empty: first index=${baseIndex + 1}, last index=${baseIndex}`]
  }

  /** Handles the pending effects and returns their output lines, or none if there was nothing to do. */
  handleEffects(): string[] {
    const lines = this.#role() === this.#shownRole ? [] : [this.#role()]
    this.#shownRole = this.#role()
    const effects = takeEffects(this.raft)
    if (effects !== undefined)
      lines.push(...effectsLines(effects), ...section('Messages:', this.#carryOut(effects)))
    if (effects !== undefined && lines.length === 0) return ['<empty Ready>']
    return section(`Ready MustSync=${effects?.mustSync ?? false}:`, lines)
  }

  work(thread: 'append' | 'apply'): string[] {
    const job = this.jobs[thread].shift()
    if (job === undefined) return [`no ${thread} work to perform`]
    job.work()
    job.responses.forEach(this.#post)
    return ['Processing:', job.text, 'Responses:', ...job.responses.map(({ text }) => text)]
  }

  #carryOut(effects: Effects): string[] {
    const write = this.#writeJob(effects)
    const apply = this.#applyJob(effects)
    const sent = effects.send.map(envelopeOf)
    const queued: string[] = []
    if (this.raft.options.storage === 'background') {
      this.jobs.append.push(...write)
      this.jobs.apply.push(...apply)
      for (const { text, responses } of [...write, ...apply])
        queued.push(
          text +
            listText(
              'Responses',
              responses.map((response) => response.text),
            ),
        )
    } else {
      for (const job of write) job.work()
      for (const envelope of [...apply, ...write].flatMap(({ responses }) => responses)) {
        if (envelope.isLocal) this.step(envelope.event)
        else sent.push(envelope)
      }
    }
    sent.forEach(this.#post)
    return [...sent.map(({ text }) => text), ...queued]
  }

  #writeJob(effects: Effects): Job[] {
    const { entries, install, hardState, afterSync, receipt } = effects
    const responses = afterSync.map(envelopeOf)
    if (receipt)
      responses.push({ to: this.id, text: receiptText(this.id, receipt), event: receipt, isLocal: true })
    const work = (): void => {
      const replaced = install ? 0 : (entries[0]?.index ?? Infinity)
      this.#disk = [...this.#disk.filter(({ index }) => index < replaced), ...entries]
    }
    return hardState || responses.length > 0 ? [{ text: writeText(this.id, effects), responses, work }] : []
  }

  #applyJob({ apply }: Effects): Job[] {
    const index = apply.at(-1)?.index
    if (index === undefined) return []
    const what = `Term:0 Log:0/0${entriesText(apply)}`
    const text = `ApplyThread->${this.id} MsgStorageApplyResp ${what}`
    const responses: Envelope[] = [{ to: this.id, text, event: { kind: 'applied', index }, isLocal: true }]
    return [{ text: `${this.id}->ApplyThread MsgStorageApply ${what}`, responses, work() {} }]
  }

  #role(): string {
    return `Lead:${this.raft.leader} State:${ROLES[this.raft.role.kind]}`
  }
}

function optionsOf(id: number, added: Case): RaftOptions {
  const isOn = (name: string): boolean => valuesOf(added, name)[0] === 'true'
  const limit = (name: string): number => Number(valuesOf(added, name)[0] ?? Infinity)
  return {
    id,
    electionTicks: 3,
    heartbeatTicks: 1,
    hasPreVote: isOn('prevote'),
    checksQuorum: isOn('checkquorum'),
    leaseMs: valuesOf(added, 'read-only')[0] === 'lease-based' ? 1 : 0,
    inFlightAppendsMax: limit('inflight'),
    inFlightBytesMax: Infinity,
    appendBytesMax: Infinity,
    applyBytesMax: limit('max-committed-size-per-ready'),
    uncommittedBytesMax: Infinity,
    waitingReadsMax: Infinity,
    storage: isOn('async-storage-writes') ? 'background' : 'inline',
    removedLeader: isOn('step-down-on-removal') ? 'stepsDown' : 'stays',
    changesCheckedBy: isOn('disable-conf-change-validation') ? 'driver' : 'machine',
  }
}
