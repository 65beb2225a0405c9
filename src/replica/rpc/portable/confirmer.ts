/**
 * Gathers the evidence for portable calls on a replica's main thread (docs/internals/portable-calls.md). It passes the
 * threads' checks to the masters, and reads every master's report each second, so that what any replica's check has shown
 * holds here too.
 *
 * It reads them whenever the head has no trusted rules, even before the first call. Masters probe only while they are
 * asked, and a block that they have skipped cannot be probed once the node has pruned it.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import {
  type CallCheck,
  type CallProfile,
  type CheckRequest,
  FACT_MS,
  type Fact,
  PORTABLE_METHODS,
  PORTABLE_VERSION,
  type PortableReport,
  type ReportCursor,
  type ReportRequest,
} from '#ethereum/chain/call-profile.ts'
import type { Clock } from '#base/io/clock.ts'
import { Channel, type ChannelMailbox } from '#base/io/channel.ts'
import { waitForTick } from '#base/io/ticks.ts'
import type { Scope } from '#base/lib/scope.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import type { ExecutionClientRpc } from '#replica/rpc/state-fetch/state-fetcher.ts'
import { type CheckList, type ConfirmerMethods, type EvidenceMethods, WAIT_MS } from './evidence.ts'
import { Knowledge, type KnowledgeUpdate } from './knowledge.ts'

const REPORT_INTERVAL_MS = 1_000
/** After this time without a report, a master's setting and fingerprint no longer count if another master responds. */
const SILENCE_MS = 10_000
/** Requests for reports in flight to one master. */
const REPORTS_MAX = 8
/** Further checks are dropped. A call then goes to the node, and a later one brings its check again. */
const IN_FLIGHT_MAX = { confirmations: 16, samples: 4 }

interface Master {
  readonly request: ExecutionClientRpc
  /** The hashes of the blocks that are being requested, and an empty text for a plain report. */
  readonly inFlight: Set<string>
  heardMs?: number
  cursor?: ReportCursor
  isOff?: boolean
  fingerprint?: string | undefined
  refuted?: readonly string[] | undefined
  /** The epoch in which it has been given the profiles that it has lost by a restart. */
  restoredEpoch?: string
}

export interface ConfirmerDeps {
  readonly masters: () => readonly string[]
  /** Returns a function that sends requests to one master. */
  readonly connect: (address: string) => ExecutionClientRpc
  /** Returns true if the replica's head has no trusted rules. */
  readonly hasNoRules: () => boolean
  readonly clock: Clock
  readonly scope: Scope
}

type Thread = Channel<ConfirmerMethods, EvidenceMethods>

/** Connects all RPC and compute threads of a replica to the masters. */
export class Confirmer {
  readonly #deps: ConfirmerDeps
  readonly #knowledge: Knowledge
  readonly #threads = new Set<Thread>()
  readonly #masters = new Map<string, Master>()
  readonly #confirmations = new Semaphore(IN_FLIGHT_MAX.confirmations, { fairShare: true })
  readonly #samples = new Semaphore(IN_FLIGHT_MAX.samples)
  /** The requests for which calls may be waiting. */
  readonly #pending = new Set<Promise<void>>()
  #usedMs = Number.NEGATIVE_INFINITY

  constructor(deps: ConfirmerDeps) {
    this.#deps = deps
    this.#knowledge = new Knowledge(deps.clock)
    deps.scope.spawn('read reports on portable calls', (signal) => this.#followReports(signal))
  }

  /** Sends all that is known to a new thread, and serves its requests. Returns the function that removes it. */
  addThread(mailbox: ChannelMailbox): () => void {
    const thread: Thread = new Channel(mailbox)
    thread.notify('update', this.#knowledge.snapshot())
    thread.serve({
      fetchProfile: (block) => {
        this.#usedMs = this.#deps.clock.nowMs()
        this.#readReports(block)
      },
      sample: (list) => void this.#sample(list),
      confirm: (list) => this.#track(this.#confirm(list)),
      settled: () => this.#settled(),
    })
    this.#threads.add(thread)
    return () => this.#threads.delete(thread)
  }

  async #followReports(signal: AbortSignal): Promise<void> {
    const { clock, hasNoRules } = this.#deps
    for (; !signal.aborted; await waitForTick(clock, REPORT_INTERVAL_MS, signal)) {
      // Calls at older blocks may need evidence although the head has rules. Only a report can turn them on again.
      const isInUse = clock.nowMs() < this.#usedMs + FACT_MS || this.#knowledge.fingerprints === undefined
      if (isInUse || hasNoRules()) this.#readReports()
    }
  }

  #readReports(block?: BlockRef): void {
    const addresses = this.#deps.masters()
    for (const address of this.#masters.keys())
      if (!addresses.includes(address)) this.#masters.delete(address)

    // A master probes for as long as it is asked, which is of no use while another has ended portable calls.
    const off = this.#responding().flatMap(([address, { isOff }]) => (isOff ? address : []))
    for (const address of off.length > 0 ? off : addresses) {
      const reading = this.#readReport(address, block)
      if (block !== undefined) this.#track(reading)
    }
  }

  #responding(): [address: string, Master][] {
    const sinceMs = this.#deps.clock.nowMs() - SILENCE_MS
    return [...this.#masters].filter(([, { heardMs = sinceMs }]) => heardMs > sinceMs)
  }

  async #readReport(address: string, block: BlockRef | undefined): Promise<void> {
    const master = this.#masters.get(address) ?? { request: this.#deps.connect(address), inFlight: new Set() }
    this.#masters.set(address, master)

    const { inFlight } = master
    const subject = block?.hash ?? ''
    if (inFlight.has(subject) || (block !== undefined && inFlight.size >= REPORTS_MAX)) return

    const request: ReportRequest = { version: PORTABLE_VERSION, after: master.cursor, block }
    inFlight.add(subject)
    const report = (await master.request(PORTABLE_METHODS.report, [request])) as PortableReport | undefined
    inFlight.delete(subject)
    if (report === undefined) return

    // Of a master of another release, only the setting means the same.
    const { cursor, isOff } = report
    const usable: PortableReport =
      report.version === PORTABLE_VERSION ? report : { cursor, isOff, profiles: [] }
    const lost = this.#lostBy(master, usable)
    this.#applyReport(address, master, usable)

    if (block !== undefined && usable.isUnprobeable)
      this.#send({ fingerprints: this.#knowledge.fingerprints, unprobeable: block.hash })
    if (lost.length > 0)
      await master.request(PORTABLE_METHODS.report, [
        { ...request, after: cursor, block: undefined, restored: lost },
      ])
  }

  /** Returns the profiles that are known here but were not in a master's report, once after each of its starts. */
  #lostBy(master: Master, { cursor, fingerprint, profiles }: PortableReport): CallProfile[] {
    if (fingerprint === undefined || master.restoredEpoch === cursor.epoch) return []
    master.restoredEpoch = cursor.epoch

    const reported = new Set(profiles.map(({ block }) => block.hash))
    return this.#knowledge.profilesWith(fingerprint).filter(({ block }) => !reported.has(block.hash))
  }

  #applyReport(address: string, master: Master, report: PortableReport): void {
    const { cursor, isOff, fingerprint = master.fingerprint, refuted = master.refuted } = report
    const isOvertaken = cursor.epoch === master.cursor?.epoch && cursor.sequence < master.cursor.sequence
    if (!isOvertaken) Object.assign(master, { cursor, isOff, fingerprint, refuted })
    master.heardMs = this.#deps.clock.nowMs()

    const responding = this.#responding().map(([, one]) => one)
    const isEnded = responding.some((one) => one.isOff)
    const fingerprints = isEnded ? undefined : responding.flatMap((one) => one.fingerprint ?? [])
    const profiles = report.profiles.map((profile) => ({ ...profile, master: address }))
    const facts = isOvertaken
      ? []
      : (report.facts ?? []).map((fact) => ({ ...fact, fingerprint: String(fingerprint) }))

    // Most reports have nothing new, and need not wake the threads.
    const isSame =
      fingerprints?.join() === this.#knowledge.fingerprints?.join() && report.refuted === undefined
    if (isSame && profiles.length + facts.length === 0) return

    const allRefuted = [...this.#masters.values()].flatMap((one) => one.refuted ?? [])
    this.#send({ fingerprints, profiles, facts, ...(!isSame && { refuted: allRefuted }) })
  }

  async #sample({ profile, checks: [check] }: CheckList): Promise<void> {
    this.#usedMs = this.#deps.clock.nowMs()
    if (check === undefined || !this.#samples.tryAcquire()) return

    await this.#check(check, { profile, caller: undefined })
    this.#samples.release()
  }

  /** Makes the checks in order, for as long as they confirm their facts. */
  async #confirm(list: CheckList): Promise<void> {
    const { profile, caller } = list
    if (!this.#confirmations.tryAcquire(caller)) return

    for (const check of list.checks) {
      const outcome = await this.#check(check, list)
      const facts = outcome.map((fact) => ({ ...fact, fingerprint: profile.fingerprint }))
      if (facts.length > 0) this.#send({ fingerprints: this.#knowledge.fingerprints, facts })

      const confirmed = new Set(facts.flatMap(({ key, isConfirmed }) => (isConfirmed ? key : [])))
      if (check.kind !== 'confirmation' || !check.facts.every((key) => confirmed.has(key))) break
    }
    this.#confirmations.release(caller)
  }

  async #check(check: CallCheck, { profile, caller }: Omit<CheckList, 'checks'>): Promise<readonly Fact[]> {
    const request: CheckRequest = { block: profile.block, fingerprint: profile.fingerprint, check, caller }
    const result = await this.#masters.get(profile.master)?.request(PORTABLE_METHODS.check, [request])
    return Array.isArray(result) ? result : []
  }

  #track(request: Promise<void>): void {
    const tracked = request.finally(() => this.#pending.delete(tracked))
    this.#pending.add(tracked)
  }

  /** Resolves when the requests that are now in flight have ended, or after `WAIT_MS`. */
  async #settled(): Promise<void> {
    const { promise: timeout, resolve } = Promise.withResolvers<void>()
    const timer = this.#deps.clock.after(WAIT_MS, resolve)
    await Promise.race([Promise.all(this.#pending), timeout])
    timer.cancel()
  }

  #send(update: KnowledgeUpdate): void {
    this.#knowledge.apply(update)
    for (const thread of this.#threads) thread.notify('update', update)
  }
}
