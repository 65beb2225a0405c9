/**
 * Gathers the *evidence* for portable calls on a replica's main thread (docs/internals/portable-calls.md).
 * Evidence is the call profile of each block, and *facts*: behaviours that a node has confirmed, such as the
 * output of a precompile. Both hold for one *fingerprint*, which identifies the EVM behaviour of a node.
 *
 * The RPC and compute threads request two kinds of *checks*, which this class passes to the masters. A
 * *confirmation* asks the node to confirm facts. A *sample* repeats a served call at the node. One that
 * differs goes on to refuter.ts. A fact fails only if no node confirms it.
 *
 * Each master keeps its evidence, and returns what is new as a *report*. This class reads every master's
 * report each second, so that a fact confirmed for any replica is known here too.
 *
 * It reads the reports whenever the head has no trusted rules, even before the first call. Masters probe
 * blocks only while their reports are requested, and a block that they have skipped cannot be probed once the
 * node has pruned it.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import {
  type CallCheck,
  type CallProfile,
  type CheckRequest,
  type Confirmation,
  FACT_MS,
  type Fact,
  PORTABLE_METHODS,
  PORTABLE_VERSION,
  type PortableReport,
  type ReportCursor,
  type ReportRequest,
  type SampleOutcome,
} from '#ethereum/chain/call-profile.ts'
import type { Clock } from '#base/io/clock.ts'
import { Channel, type ChannelMailbox } from '#base/io/channel.ts'
import { waitForTick } from '#base/io/ticks.ts'
import type { Scope } from '#base/lib/scope.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import type { Rerun } from '#cluster/link/findings/refutation.ts'
import { SYNC_FINDINGS, syncFindings } from '#cluster/link/findings/sync.ts'
import type { ExecutionClientRpc } from '#replica/rpc/state-fetch/state-fetcher.ts'
import {
  type CheckList,
  type ConfirmerMethods,
  type EvidenceMethods,
  type RerunRequest,
  type SampleRequest,
  WAIT_MS,
} from './evidence.ts'
import { Knowledge, type KnowledgeUpdate } from './knowledge.ts'
import { Refuter, type SampleAt } from './refuter.ts'

const REPORT_INTERVAL_MS = 1_000
/**
 * After this time without a report from a master, its fingerprint and whether it has turned portable calls
 * off are ignored, provided that another master responds.
 */
const SILENCE_MS = 10_000
/** The most requests for reports in flight to one master. */
const REPORTS_MAX = 8
/**
 * The most checks in flight. Further checks are dropped: the call then goes to the node, and a later call
 * requests the check again.
 */
const IN_FLIGHT_MAX = { confirmations: 16, samples: 4 }
/** How long a call that is to be run again waits for a thread, which runs it along with a caller's. */
const RERUN_MS = 10_000
/** How long a fact fails if one node has contradicted it, and another has given no clear response. */
const UNDECIDED_MS = 10_000

/** The connection to one master, and the state from its latest report. */
interface Master {
  readonly request: ExecutionClientRpc
  /**
   * The block hashes of the report requests in flight. An empty string stands for a request without a block.
   */
  readonly inFlight: Set<string>
  /** When the master last responded with a report. */
  respondedMs?: number
  /** The position up to which the master's reports have been read. Its `epoch` changes when the master restarts. */
  cursor?: ReportCursor
  /** True if the master has turned portable calls off. */
  isOff?: boolean
  fingerprint?: string | undefined
  isSyncing?: boolean
  /** The keys that the master reports as refuted. */
  refuted?: readonly string[] | undefined
  /** The epoch in which the master was last sent the profiles that it had lost by restarting. */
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
  readonly #refuter: Refuter
  readonly #threads = new Set<Thread>()
  readonly #masters = new Map<string, Master>()
  readonly #confirmations = new Semaphore(IN_FLIGHT_MAX.confirmations, { fairShare: true })
  readonly #samples = new Semaphore(IN_FLIGHT_MAX.samples)
  /** The requests for which calls may be waiting. */
  readonly #pending = new Set<Promise<void>>()
  /** The calls that wait for a thread to run them, by id. */
  readonly #reruns = new Map<
    number,
    { readonly call: RerunRequest; readonly end: (sampled?: SampleAt) => void }
  >()
  #nextRerunId = 0
  /** When a thread last requested a profile or a sample. */
  #usedMs = Number.NEGATIVE_INFINITY

  constructor(deps: ConfirmerDeps) {
    this.#deps = deps
    this.#knowledge = new Knowledge(deps.clock)
    this.#refuter = new Refuter({
      ...deps,
      repeat: (sampled) => this.#repeat(sampled),
      rerun: (call) => this.#rerun(call),
    })
    this.#refuter.findings.watch(() => this.#syncFindings())
    deps.scope.defer(() => this.#reruns.forEach(({ end }) => end()))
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
      sample: (request) => void this.#sample(request),
      reran: ({ id, block, sampled }) => this.#reruns.get(id)?.end(sampled && { ...sampled, block }),
      confirm: (list) => this.#track(this.#confirm(list)),
      settled: () => this.#settled(),
    })
    this.#threads.add(thread)
    return () => this.#threads.delete(thread)
  }

  async #followReports(signal: AbortSignal): Promise<void> {
    const { clock, hasNoRules } = this.#deps
    for (; !signal.aborted; await waitForTick(clock, REPORT_INTERVAL_MS, signal)) {
      // Read reports while the head has no trusted rules, and in two more cases. One is for a fact's lifetime
      // after the last use, because calls at older blocks may need evidence although the head has rules. The
      // other is while portable calls are off (`fingerprints` is undefined), because only a report can turn
      // them on again.
      const isInUse = clock.nowMs() < this.#usedMs + FACT_MS || this.#knowledge.fingerprints === undefined
      if (!isInUse && !hasNoRules()) continue

      this.#readReports()
      this.#syncFindings()
    }
  }

  /** Exchanges the findings with each master, which then reports their keys as refuted. */
  #syncFindings(): void {
    for (const master of this.#masters.values()) {
      if (master.isSyncing) continue

      master.isSyncing = true
      void syncFindings('portable', this.#refuter.findings, (request) =>
        master.request(SYNC_FINDINGS, [request]),
      ).finally(() => {
        master.isSyncing = false
      })
    }
  }

  /** Requests the masters' reports, along with the profile of `block` if it is given. */
  #readReports(block?: BlockRef): void {
    const addresses = this.#deps.masters()
    for (const address of this.#masters.keys())
      if (!addresses.includes(address)) this.#masters.delete(address)

    // If any masters have turned portable calls off, ask only them. A request would make the other masters
    // probe their nodes for profiles that no call uses.
    const off = this.#responding()
      .filter(([, { isOff }]) => isOff)
      .map(([address]) => address)
    for (const address of off.length > 0 ? off : addresses) {
      const reading = this.#readReport(address, block)
      if (block !== undefined) this.#track(reading)
    }
  }

  /** Lists the masters that have responded within `SILENCE_MS`. */
  #responding(): [address: string, Master][] {
    const sinceMs = this.#deps.clock.nowMs() - SILENCE_MS
    return [...this.#masters].filter(([, { respondedMs = sinceMs }]) => respondedMs > sinceMs)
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

    // From a master with another version of portable calls, use only the cursor and whether they are turned
    // off, because the profiles and facts may have another meaning.
    const { cursor, isOff } = report
    const usable: PortableReport =
      report.version === PORTABLE_VERSION ? report : { cursor, isOff, profiles: [] }
    const lost = this.#lostBy(master, usable)
    this.#applyReport(address, master, usable)

    // Tell the threads if the requested block will never get a profile.
    if (block !== undefined && usable.isUnprobeable)
      this.#send({ fingerprints: this.#knowledge.fingerprints, unprobeable: block.hash })

    // Send a restarted master the profiles that it has lost.
    if (lost.length > 0)
      await master.request(PORTABLE_METHODS.report, [
        { ...request, after: cursor, block: undefined, restored: lost },
      ])
  }

  /**
   * Returns the profiles that this replica has but a master's report lacks. It does so once after each start
   * of that master, and otherwise returns none.
   */
  #lostBy(master: Master, { cursor, fingerprint, profiles }: PortableReport): CallProfile[] {
    if (fingerprint === undefined || master.restoredEpoch === cursor.epoch) return []
    master.restoredEpoch = cursor.epoch

    const reported = new Set(profiles.map(({ block }) => block.hash))
    return this.#knowledge.profilesWith(fingerprint).filter(({ block }) => !reported.has(block.hash))
  }

  /** Records a master's report, and sends any news in it to the threads. */
  #applyReport(address: string, master: Master, report: PortableReport): void {
    const { cursor, isOff, fingerprint = master.fingerprint, refuted = master.refuted } = report

    // Several requests may be in flight, so a report can be older than one that has already been applied.
    const isStale = cursor.epoch === master.cursor?.epoch && cursor.sequence < master.cursor.sequence
    if (!isStale) Object.assign(master, { cursor, isOff, fingerprint, refuted })
    master.respondedMs = this.#deps.clock.nowMs()

    const responding = this.#responding().map(([, one]) => one)
    const isEnded = responding.some((one) => one.isOff)
    const fingerprints = isEnded ? undefined : responding.flatMap((one) => one.fingerprint ?? [])
    const profiles = report.profiles.map((profile) => ({ ...profile, master: address }))

    // Leave out the failed facts, because a report speaks for one node only.
    const confirmed = isStale ? [] : (report.facts ?? []).filter(({ isConfirmed }) => isConfirmed)
    const facts = confirmed.map((fact) => ({ ...fact, fingerprint: String(fingerprint) }))

    // Do not wake the threads if the report has nothing new, which is the usual case.
    const isSame =
      fingerprints?.join() === this.#knowledge.fingerprints?.join() && report.refuted === undefined
    if (isSame && profiles.length + facts.length === 0) return

    const allRefuted = responding.flatMap((one) => one.refuted ?? [])
    this.#send({ fingerprints, profiles, facts, ...(!isSame && { refuted: allRefuted }) })
  }

  async #sample({ profile, caller, sample, callees }: SampleRequest): Promise<void> {
    this.#usedMs = this.#deps.clock.nowMs()
    if (!this.#samples.tryAcquire()) return

    const outcome = (await this.#check(sample, { profile, caller: undefined })) as SampleOutcome | undefined
    this.#samples.release()
    if (outcome?.kind === 'different')
      this.#refuter.examine({ sample, callees, block: profile.block }, caller)
  }

  /** Repeats a sample at every master whose node has a profile. Returns the outcomes at the healthy nodes. */
  async #repeat({ sample: check, block }: SampleAt): Promise<Map<string, SampleOutcome>> {
    const outcomes = new Map<string, SampleOutcome>()
    const repeatAt = async ([address, { fingerprint, request }]: [string, Master]): Promise<void> => {
      if (fingerprint === undefined) return

      const params: CheckRequest = { block, fingerprint, check, isRecheck: true }
      const outcome = (await request(PORTABLE_METHODS.check, [params])) as SampleOutcome | undefined
      if (outcome?.kind !== 'unhealthy') outcomes.set(address, outcome?.kind ? outcome : { kind: 'unclear' })
    }

    await Promise.all(this.#responding().map(repeatAt))
    return outcomes
  }

  /** Asks all threads to run a call, and resolves to the sample of the first that does. */
  #rerun(call: Rerun): Promise<SampleAt | undefined> {
    const id = this.#nextRerunId++
    const publish = (): void => {
      const calls = [...this.#reruns.values()].map((one) => one.call)
      for (const thread of this.#threads) thread.notify('reruns', [...calls])
    }

    return new Promise((resolve) => {
      const end = (sampled?: SampleAt): void => {
        timer.cancel()
        this.#reruns.delete(id)
        publish()
        resolve(sampled)
      }
      const timer = this.#deps.clock.after(RERUN_MS, end)
      this.#reruns.set(id, { call: { ...call, id }, end })
      publish()
    })
  }

  /** Runs the checks in order, and stops at the first that does not confirm all its facts. */
  async #confirm(list: CheckList): Promise<void> {
    const { profile, caller } = list
    if (!this.#confirmations.tryAcquire(caller)) return

    for (const check of list.checks) {
      const known = await this.#confirmAtAny(check, list)
      const facts = known.map((fact) => ({ ...fact, fingerprint: profile.fingerprint }))
      if (facts.length > 0) this.#send({ fingerprints: this.#knowledge.fingerprints, facts })

      // If the node has refused the sender, examine the check like a sample.
      const { sender } = check
      if (facts.some(({ key, isConfirmed }) => key === sender && !isConfirmed)) {
        const sample = { ...check, kind: 'sample', sender, recipient: '', parts: undefined } as const
        this.#refuter.examine({ sample, callees: [], block: profile.block }, caller)
      }

      const confirmed = new Set(facts.filter(({ isConfirmed }) => isConfirmed).map(({ key }) => key))
      if (!check.facts.every((key) => confirmed.has(key))) break
    }
    this.#confirmations.release(caller)
  }

  /** Runs a confirmation at the master that made the profile, and at the others for as long as a fact fails. */
  async #confirmAtAny(check: Confirmation, { profile, caller }: CheckList): Promise<Fact[]> {
    const confirmAt = async (site: CheckList['profile']): Promise<Map<string, Fact>> => {
      const outcome = await this.#check(check, { profile: site, caller })
      const facts: readonly Fact[] = Array.isArray(outcome) ? outcome : []
      return new Map(facts.map((fact) => [fact.key, fact]))
    }

    const known = await confirmAt(profile)
    for (const [master, { fingerprint }] of this.#responding()) {
      const failed = check.facts.flatMap((key) => known.get(key) ?? []).filter((fact) => !fact.isConfirmed)
      if (failed.length === 0) break
      if (master === profile.master || fingerprint === undefined) continue

      const theirs = await confirmAt({ block: profile.block, fingerprint, master })
      for (const fact of failed) {
        const { isConfirmed = false, ttlMs = UNDECIDED_MS } = theirs.get(fact.key) ?? {}
        known.set(fact.key, {
          ...fact,
          isConfirmed,
          ttlMs: isConfirmed ? ttlMs : Math.min(ttlMs, fact.ttlMs),
        })
      }
    }
    return [...known.values()]
  }

  /** Sends a check to the master that made the profile. Returns its result, or undefined if the request fails. */
  async #check(check: CallCheck, { profile, caller }: Omit<CheckList, 'checks'>): Promise<unknown> {
    const request: CheckRequest = { block: profile.block, fingerprint: profile.fingerprint, check, caller }
    return this.#masters.get(profile.master)?.request(PORTABLE_METHODS.check, [request])
  }

  /** Keeps a request in `#pending` until it ends. */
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
