/**
 * Gathers the evidence for portable calls on a replica's main thread (docs/internals/portable-calls.md). From the first
 * call at a block without trusted rules on, it reads every master's report each second, so that a fact which any
 * replica's check has refuted is dropped here too. It passes the threads' checks to the masters, and owns the facts.
 */
import { LRUCache } from 'lru-cache'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import {
  type CheckRequest,
  PORTABLE_METHODS,
  type PortableReport,
  type ReportCursor,
} from '#ethereum/chain/call-profile.ts'
import type { Clock } from '#base/io/clock.ts'
import { Channel, type ChannelMailbox } from '#base/io/channel.ts'
import type { Scope } from '#base/lib/scope.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import type { ExecutionClientRpc } from '#replica/rpc/state-fetch/state-fetcher.ts'
import {
  type CheckList,
  type ConfirmerMethods,
  type EvidenceMethods,
  type EvidenceUpdate,
  type Fact,
  PROFILES_MAX,
  type SourcedProfile,
} from './evidence.ts'

const REPORT_INTERVAL_MS = 1_000
/** After this time without a report, a master's setting and fingerprint no longer count if another master responds. */
const SILENCE_MS = 10_000
/** Requests for reports in flight to one master. */
const REPORTS_MAX = 8
/** Callers choose the keys. A fact that samples have used is the last to go. */
const FACTS_MAX = 32_768
/** This bounds how long a change that leaves the fingerprint alone can last. */
const FACT_MS = 3_600_000
/** The checks that wait, in characters of their JSON, and the least that one counts for. */
const WAITING = { lengthMax: 32 * 1024 * 1024, lengthMin: 256 * 1024 }
/** Further confirmations wait, and further samples are dropped. */
const IN_FLIGHT_MAX = { confirmations: 2, samples: 4 }
/** While a master is `busy`, a confirmation is retried so often. A sample is not. */
const RETRY = { delayMs: 100, timesMax: 50 }

interface Master {
  readonly request: ExecutionClientRpc
  /** The hashes of the blocks that are being requested, and an empty text for a plain report. */
  readonly inFlight: Set<string>
  heardMs?: number
  cursor?: ReportCursor
  isOff?: boolean
  fingerprint?: string | undefined
  refuted?: readonly string[]
}

export interface ConfirmerDeps {
  readonly masters: () => readonly string[]
  /** Returns a function that sends requests to one master. */
  readonly connect: (address: string) => ExecutionClientRpc
  readonly clock: Clock
  readonly scope: Scope
}

type Thread = Channel<ConfirmerMethods, EvidenceMethods>

/** The owner of a replica's facts and profiles. It serves the requests of all RPC and compute threads. */
export class Confirmer {
  readonly #deps: ConfirmerDeps
  readonly #threads = new Set<Thread>()
  readonly #masters = new Map<string, Master>()
  readonly #profiles = new LRUCache<string, SourcedProfile>({ max: PROFILES_MAX })
  readonly #facts = new LRUCache<string, Fact>({
    max: FACTS_MAX,
    dispose: (fact, _name, reason) => reason !== 'set' && this.#dropped.push(fact),
  })
  readonly #room = new Semaphore(WAITING.lengthMax, { fairShare: true })
  readonly #turns = new Semaphore(IN_FLIGHT_MAX.confirmations)
  readonly #samples = new Semaphore(IN_FLIGHT_MAX.samples)
  /** The facts that the threads still have. */
  #dropped: Fact[] = []
  #refuted: ReadonlySet<string> = new Set()
  #fingerprints: readonly string[] | undefined = []
  #readUntilMs: number | undefined

  constructor(deps: ConfirmerDeps) {
    this.#deps = deps
  }

  /** Sends all that is known to a new thread, and serves its requests. Returns the function that removes it. */
  addThread(mailbox: ChannelMailbox): () => void {
    const thread: Thread = new Channel(mailbox)
    const [profiles, confirmed, refuted] = [
      [...this.#profiles.rvalues()] as SourcedProfile[],
      [...this.#facts.values()],
      [...this.#refuted],
    ]
    thread.notify('update', { fingerprints: this.#fingerprints, profiles, confirmed, refuted })
    thread.serve({
      check: (list) => void this.#enqueue(list),
      fetchProfile: (block) => this.#readReports(block),
    })
    this.#threads.add(thread)
    return () => this.#threads.delete(thread)
  }

  /** Reads reports until the threads have long been silent. While portable calls are off, only a report can end that. */
  #keepReading(): void {
    const { scope, clock } = this.#deps
    const isReading = this.#readUntilMs !== undefined
    this.#readUntilMs = clock.nowMs() + FACT_MS
    if (isReading || scope.signal.aborted) return
    scope.spawn('read reports on portable calls', async (signal) => {
      while (
        clock.nowMs() < Number(this.#readUntilMs) ||
        this.#facts.size > 0 ||
        this.#fingerprints === undefined
      ) {
        await clock.sleep(REPORT_INTERVAL_MS, signal)
        this.#readReports()
        if (this.#dropFacts(({ untilMs }) => untilMs < clock.nowMs())) this.#send({})
      }
      this.#readUntilMs = undefined
    })
  }

  #readReports(block?: BlockRef): void {
    if (block !== undefined) this.#keepReading()
    const addresses = this.#deps.masters()
    for (const address of this.#masters.keys())
      if (!addresses.includes(address)) this.#masters.delete(address)
    // A master probes for as long as it is asked, which is of no use while another has ended portable calls.
    const off = this.#responding().flatMap(([address, { isOff }]) => (isOff ? address : []))
    for (const address of off.length > 0 ? off : addresses) void this.#readReport(address, block)
  }

  #responding(): [address: string, Master][] {
    const sinceMs = this.#deps.clock.nowMs() - SILENCE_MS
    return [...this.#masters].filter(([, { heardMs = sinceMs }]) => heardMs > sinceMs)
  }

  async #readReport(address: string, block: BlockRef | undefined): Promise<void> {
    const master = this.#masters.get(address) ?? {
      request: this.#deps.connect(address),
      inFlight: new Set<string>(),
    }
    this.#masters.set(address, master)
    const { inFlight, cursor: after } = master
    const subject = block?.hash ?? ''
    if (inFlight.has(subject) || (block !== undefined && inFlight.size >= REPORTS_MAX)) return
    inFlight.add(subject)
    const report = (await master.request(PORTABLE_METHODS.report, [{ after, block }])) as
      | PortableReport
      | undefined
    inFlight.delete(subject)
    if (report === undefined) return
    master.heardMs = this.#deps.clock.nowMs()
    const { cursor, isOff, fingerprint = master.fingerprint, refuted = master.refuted } = report
    const isOvertaken = cursor.epoch === master.cursor?.epoch && cursor.sequence < master.cursor.sequence
    if (!isOvertaken) Object.assign(master, { cursor, isOff, fingerprint, refuted })
    const profiles = report.profiles.map((profile) => ({ ...profile, master: address }))
    for (const profile of profiles) this.#profiles.set(profile.block.hash, profile)
    const all = this.#responding().map(([, one]) => one)
    const before = this.#fingerprints?.join()
    this.#fingerprints = all.some((one) => one.isOff)
      ? undefined
      : all.flatMap((one) => one.fingerprint ?? [])
    if (report.refuted === undefined && this.#fingerprints?.join() === before)
      return profiles.length > 0 ? this.#send({ profiles }) : undefined
    this.#refuted = new Set([...this.#masters.values()].flatMap((one) => one.refuted ?? []))
    this.#dropFacts((fact) => !this.#isValid(fact))
    this.#send({ profiles, refuted: [...this.#refuted] })
  }

  async #enqueue(request: CheckList): Promise<void> {
    const { checks, caller, profile } = request
    this.#keepReading()
    const length = checks.reduce(
      (sum, { call, output }) => sum + String(call['data']).length + output.length,
      0,
    )
    const weight = Math.max(length, WAITING.lengthMin)
    const [first] = checks
    if (first?.kind === 'sample') {
      for (const key of [...first.facts, ...(first.callees ?? [])]) this.#facts.get(profile.fingerprint + key)
      if (!this.#samples.tryAcquire()) return
      await this.#check({ ...profile, check: first }, profile.master)
      return this.#samples.release()
    }
    if (!this.#room.tryAcquire(caller, weight)) return
    await this.#turns.acquire({ caller })
    await this.#confirm(request)
    this.#turns.release(caller)
    this.#room.release(caller, weight)
  }

  async #confirm({ checks, profile }: CheckList): Promise<void> {
    const { clock, scope } = this.#deps
    const { fingerprint, master } = profile
    for (const check of checks) {
      const isConfirmed = (): boolean => check.facts.every((key) => this.#facts.has(fingerprint + key))
      for (let tries = 0; !isConfirmed() && tries < RETRY.timesMax && !scope.signal.aborted; tries++) {
        const keys = await this.#check({ ...profile, check }, master)
        if (keys === 'busy') {
          await clock.sleep(RETRY.delayMs)
          continue
        }
        const facts = keys
          .map((key) => ({ fingerprint, key, untilMs: clock.nowMs() + FACT_MS }))
          .filter((fact) => this.#isValid(fact))
        for (const fact of facts) this.#facts.set(fingerprint + fact.key, fact)
        if (facts.length > 0) this.#send({ confirmed: facts })
        break
      }
      if (!isConfirmed()) return
    }
  }

  async #check(
    { block, fingerprint, check }: CheckRequest,
    address: string,
  ): Promise<readonly string[] | 'busy'> {
    const request: CheckRequest = { block, fingerprint, check }
    const result = await this.#masters.get(address)?.request(PORTABLE_METHODS.check, [request])
    return (result ?? []) as readonly string[] | 'busy'
  }

  #isValid({ fingerprint, key }: Fact): boolean {
    return this.#fingerprints?.includes(fingerprint) === true && !this.#refuted.has(key)
  }

  #dropFacts(isDropped: (fact: Fact) => boolean): boolean {
    for (const [name, fact] of this.#facts) if (isDropped(fact)) this.#facts.delete(name)
    return this.#dropped.length > 0
  }

  #send(change: Omit<EvidenceUpdate, 'fingerprints' | 'dropped'>): void {
    const update = { ...change, fingerprints: this.#fingerprints, dropped: this.#dropped }
    this.#dropped = []
    for (const thread of this.#threads) thread.notify('update', update)
  }
}
