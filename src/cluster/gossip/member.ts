/**
 * A gossip member: the entry point through which a process joins the cluster's gossip network
 * (docs/internals/gossip.md).
 *
 * A member starts with one known address, a *contact*, and learns which other members exist, what they serve
 * and which are failing. It stays connected to a few *neighbours*, which relay broadcasts, and sends them
 * messages (*frames*) at each periodic *tick*.
 *
 * Each member publishes versioned *facts* about itself: its *record* (name, role and services), a health
 * report, and *failure votes* against members that it cannot reach. An *entry* carries one member's facts.
 * `net/` handles connections and broadcasts, `membership/` holds the known facts, and `tasks/` keeps them
 * current. Any of this data may be stale, so nothing that needs consensus is sent through gossip.
 */
import { type ListenAt, listenForServices } from '#cluster/net/listen.ts'
import { type Conditions, createConditions } from '#base/telemetry/conditions.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import { type Logger, createProblemLog, type ProblemLog } from '#base/io/logger.ts'
import type { Meter } from '#base/io/meter.ts'
import type { Transport } from '#base/io/net/transport.ts'
import type { Random } from '#base/io/random.ts'
import type { Scope } from '#base/lib/scope.ts'
import {
  addressSchema,
  type MemberRecord,
  memberRecordSchema,
  parseGossip,
  type HealthReport,
} from '#cluster/gossip/codec/facts.ts'
import type { Frame, FrameOf, BroadcastPayload, Request } from '#cluster/gossip/codec/frames.ts'
import { GOSSIP_VERSIONS } from '#cluster/net/versions.ts'
import type { QueryResponses } from './membership/query-results.ts'
import { type KnownMember, findDuplicate } from './membership/health.ts'
import { MembershipView } from './membership/membership-view.ts'
import { createMemberMetrics, GOSSIP_CONDITIONS } from './metrics.ts'
import { createRequestTracker, type Send } from './net/requests.ts'
import { Contacts, type ExpandContact } from './net/contacts.ts'
import { Links } from './net/links.ts'
import { GossipDriver } from './net/driver.ts'
import { createAdmissionControl } from '#cluster/gossip/tasks/admission-control.ts'
import { AntiEntropy } from '#cluster/gossip/tasks/anti-entropy.ts'
import { DialBack } from '#cluster/gossip/tasks/dial-back.ts'
import { genesisHashOf, serveGenesis } from '#cluster/gossip/tasks/genesis.ts'
import type { TaskDeps } from '#cluster/gossip/tasks/deps.ts'
import { createQueries } from '#cluster/gossip/tasks/queries.ts'
import { FailureDetector } from '#cluster/gossip/tasks/failure-detector.ts'

/** How often a member updates its own health report. */
const REPORT_INTERVAL_MS = 5_000
/**
 * How long a member keeps ticking at the regular rate after a change of the membership, before it may *idle*,
 * which means to tick less often.
 */
const ACTIVE_MS = 2_000

export interface MemberSettings {
  /** The port to listen on. Its advertised address identifies the member. */
  readonly listen: ListenAt
  /** The addresses through which to join (`--join`). */
  readonly contacts: readonly string[]
  readonly expandContact?: ExpandContact | undefined
  readonly secret: string | undefined
  readonly record: MemberRecord
  /** Returns the current health report of this process. */
  readonly healthReport?: (() => HealthReport) | undefined
}

export interface MemberDeps {
  readonly transport: Transport
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly meter: Meter
}

/**
 * Starts a gossip member and resolves once it is listening. It joins in the background, and leaves when
 * `scope` closes.
 *
 * @throws Fault handshake/secret-required, net/port-in-use, net/listen-failed, member/malformed
 */
export async function startMember(
  settings: MemberSettings,
  deps: MemberDeps,
  scope: Pick<Scope, 'defer'>,
): Promise<Member> {
  // The member is created after the listener, because it needs the address that the listener advertises.
  let member: Member | undefined
  const identity = {
    name: typeof settings.listen === 'string' ? settings.listen : settings.listen.address,
    get cluster() {
      return member?.membership.cluster
    },
    services: { gossip: { versions: GOSSIP_VERSIONS, secret: settings.secret } },
    about: () => utf8(member?.dialBack.identity() ?? ''),
  }

  const listener = await listenForServices(settings.listen, identity, {
    ...deps,
    logger: deps.log,
    take(connection, caller) {
      // Keep the connection as a gossip link, unless it only serves to check that an address is reachable.
      if (member === undefined || member.dialBack.accept(connection, caller)) return
      member.links.add(connection, caller, 'accepted')
    },
  })
  scope.defer(() => listener.close())

  identity.name = parseGossip(addressSchema, listener.address)
  member = new Member({ ...settings, listen: identity.name }, deps)
  scope.defer(() => member.leave())
  return member
}

/**
 * Connects the gossip driver, the membership view and the background tasks of one process. Create it with
 * `startMember`.
 */
export class Member {
  readonly membership: MembershipView
  readonly links: Links
  readonly taskDeps: TaskDeps
  /** Probes peers, and votes against those that it cannot reach. */
  readonly failureDetector: FailureDetector
  /** Asks peers to dial this member, to check that its advertised address is reachable. */
  readonly dialBack: DialBack

  readonly #conditions: Conditions<(typeof GOSSIP_CONDITIONS)[number]>
  /** Regularly exchanges facts with a neighbour, which makes up for missed broadcasts. */
  readonly #antiEntropy: AntiEntropy
  readonly #requests: ReturnType<typeof createRequestTracker>
  readonly #queries: ReturnType<typeof createQueries>
  readonly #contacts: Contacts
  readonly #healthReport: () => HealthReport
  readonly #duplicateId: ProblemLog

  readonly #watchers: (() => void)[] = []
  /** The last rejection from each contact. */
  readonly #rejections = new Map<unknown, Fault>()
  /** The list of members for which the watchers were last called. */
  #lastMembers: readonly KnownMember[] = []
  /** Reads the genesis file that this member offers. */
  #genesis = (): string => ''

  /** The timer of the next tick. */
  #timer: Timer
  /** True while the membership is stable, which allows ticks at the slower idle rate. */
  #isIdle = false
  /** The time before which the member does not idle. */
  #activeUntilMs = 0

  constructor(
    {
      listen: self,
      contacts,
      expandContact,
      secret,
      record,
      healthReport = () => ({}),
    }: MemberSettings & { readonly listen: string },
    deps: MemberDeps,
  ) {
    const metrics = createMemberMetrics(deps.meter)
    const membership = new MembershipView(self, parseGossip(memberRecordSchema, record), deps)
    this.membership = membership
    this.#contacts = new Contacts(self, contacts, { clock: deps.clock, expand: expandContact })
    this.#healthReport = healthReport
    this.#duplicateId = createProblemLog(deps.log, {
      message: 'another member has the same --id: give each member a unique id',
      resolved: 'duplicate --id resolved',
    })

    // Set up the connections, and the protocols that run over them.
    const send: Send = (peer, frame) => this.links.send(peer, frame)
    this.#requests = createRequestTracker(send, deps.clock)
    const { sendRequest, isAwaited } = this.#requests
    const identity = {
      name: self,
      secret,
      get cluster() {
        return membership.cluster
      },
    }
    this.links = new Links(identity, {
      ...deps,
      isAwaited,
      isExpected: (address) => this.#isExpected(address),
      onFrame: (peer, frame) => this.onFrame(peer, frame),
      onLost: (peer, cause) => this.#onLost(peer, cause),
      onSent: (bytes) => metrics.sentBytes.add(bytes),
    })
    const gossip = new GossipDriver(self, {
      ...deps,
      links: this.links,
      contacts: () => this.#joinAddresses(),
      onReached: (address, peer) => this.#contacts.noteReached(address, peer),
      onBroadcast: (payload) => this.#onBroadcast(payload),
      onNeighbour: () => this.#onNeighbour(),
      onNeighbourLost: (peer) => {
        this.#wake()
        void this.failureDetector.probe(peer)
      },
      onMissed: () => this.#antiEntropy.expedite(),
      onRejected: (fault) => this.#onRejected(fault),
    })

    // Set up the background tasks.
    this.taskDeps = {
      ...deps,
      membership,
      gossip,
      send,
      sendRequest,
      metrics,
      admission: createAdmissionControl({ ...deps, sendRequest }),
    }
    this.failureDetector = new FailureDetector(this.#contacts, this.taskDeps)
    this.#conditions = createConditions(GOSSIP_CONDITIONS, { log: deps.log, gauge: metrics.condition })
    this.dialBack = new DialBack({
      ...deps,
      secret,
      membership,
      conditions: this.#conditions,
      candidates: () => (this.#isIsolated() ? this.#contacts.all() : gossip.node.peers.active),
    })
    this.#antiEntropy = new AntiEntropy(this.taskDeps)
    this.#queries = createQueries(healthReport, this.taskDeps)

    this.#wake()
    this.#timer = deps.clock.after(0, () => this.#tick())
  }

  /** Returns true while this member's view is about as current as its neighbours' views. */
  isSynced(): boolean {
    return this.#antiEntropy.isSynced()
  }

  /** Returns the codes of this member's active health conditions. */
  conditions(): readonly ConditionCode[] {
    return this.#conditions.all()
  }

  /** Returns the error if every contact has rejected this member, in which case retrying will not help. */
  rejection(): Fault | undefined {
    const haveAllRejected = this.#rejections.size >= this.#contacts.all().length
    if (!haveAllRejected || this.isSynced()) return undefined
    return [...this.#rejections.values()][0]
  }

  /**
   * Calls `listener` immediately, within one tick of a change to a record, a vote or a setting, and about
   * once a second.
   */
  watch(listener: () => void): void {
    this.#watchers.push(listener)
    listener()
  }

  /** Updates this member's record and broadcasts it if it has changed. @throws Fault member/malformed */
  announce(change: Partial<MemberRecord>): void {
    const { record } = this.membership.own
    const next = parseGossip(memberRecordSchema, { ...record, ...change })
    if (JSON.stringify(next) !== JSON.stringify(record))
      this.taskDeps.gossip.broadcast({ kind: 'entry', entry: this.membership.setFact('record', next) })
  }

  /**
   * Offers the genesis file to other members. `read` returns its text, which may be too large to keep in
   * memory.
   */
  offerGenesis(read: () => string): void {
    this.#genesis = read
    this.announce({ genesis: genesisHashOf(read()) })
  }

  /** Changes a gossip setting on all members. @throws Fault member/setting */
  set(name: string, value: string): void {
    const setting = this.membership.settings.draft(name, value, this.taskDeps.clock.wallMs())
    this.taskDeps.gossip.broadcast({ kind: 'setting', setting })
  }

  /** Requests a current health report from all members. @throws Fault member/busy */
  query(timeoutMs: number): Promise<QueryResponses> {
    return this.#queries.query(timeoutMs)
  }

  /** Handles a decoded frame from a peer. It never throws. */
  onFrame(peer: string, frame: Frame): void {
    this.taskDeps.gossip.markActive(peer)

    switch (frame.kind) {
      case 'vector':
      case 'delta':
      case 'behind':
        this.#antiEntropy.onFrame(peer, frame)
        if (!this.#antiEntropy.isIdle()) this.#wake()
        return
      case 'request':
        void this.#respond(peer, frame)
        return
      case 'result':
      case 'rejection':
        return this.#requests.onResponse(peer, frame)
      case 'queryResponse':
        return this.#queries.onResponse(peer, frame)
      default:
        return this.taskDeps.gossip.step({ ...frame, from: peer, to: this.membership.self })
    }
  }

  /** Announces that this member has left, then stops its tasks and closes its connections. */
  leave(): void {
    const { gossip, send } = this.taskDeps
    const entry = this.membership.setFact('record', { ...this.membership.own.record, hasLeft: true })
    gossip.broadcast({ kind: 'entry', entry })

    // Also send the entry to every neighbour directly. A broadcast gives some neighbours only its id, and
    // they could not request the content from a process that has exited.
    for (const peer of gossip.node.peers.active)
      send(peer, { kind: 'delta', entries: [entry], settings: [], wanted: [] })

    this.#timer.cancel()
    this.#isIdle = false
    for (const part of [gossip, this.#queries, this.#requests, this.links, this.dialBack]) part.close()
  }

  /** Prevents idling for `ACTIVE_MS`, and resumes regular ticks if the member was idle. */
  #wake(): void {
    this.#activeUntilMs = this.taskDeps.clock.nowMs() + ACTIVE_MS
    if (!this.#isIdle) return

    // Tick at once, because a keep-alive may already be due at the regular rate.
    this.#isIdle = false
    this.#timer.cancel()
    this.#timer = this.taskDeps.clock.after(0, () => this.#tick())
  }

  /** Decides whether the member may idle, and schedules its next tick. */
  #schedule(): void {
    const { gossip, clock } = this.taskDeps
    this.#isIdle = this.#isSettled() && this.failureDetector.isIdle() && clock.nowMs() >= this.#activeUntilMs
    this.#timer.cancel()
    this.#timer = gossip.schedule(this.#isIdle, () => this.#tick())
  }

  /**
   * Returns true if the member is in sync with its neighbours and has no extra exchange of facts scheduled,
   * or if it is isolated and knows nobody to join.
   */
  #isSettled(): boolean {
    if (!this.#isIsolated()) return this.#antiEntropy.isIdle()
    return this.#contacts.all().length === 0 && this.membership.table.rows.size === 1
  }

  /** Runs the periodic work of all parts, and schedules the next tick. */
  #tick(): void {
    const { membership, gossip } = this.taskDeps
    const ticks = gossip.ticksPassed()

    const { report } = membership.own.facts
    const isReportDue = report === undefined || membership.upMs() - report.version >= REPORT_INTERVAL_MS
    if (isReportDue) this.#publishReport()

    this.#contacts.tick(this.#isIsolated() ? 'isolated' : 'joined')
    for (const part of [this.links, gossip, this.#antiEntropy, this.failureDetector, this.dialBack])
      part.tick(ticks)
    this.#schedule()

    // Announce the cluster's name if this member has learnt it since it started.
    if (membership.own.record.cluster !== membership.cluster) this.announce({ cluster: membership.cluster })
    if (membership.members() !== this.#lastMembers) this.#onMembersChanged()
  }

  /** Updates the metrics, checks whether another member has the same `--id`, and calls the watchers. */
  #onMembersChanged(): void {
    const { membership, gossip, metrics } = this.taskDeps
    this.#lastMembers = membership.members()

    metrics.neighbours.set(gossip.node.peers.active.length)
    for (const health of ['alive', 'failing', 'left'] as const)
      metrics.members.set(this.#lastMembers.filter((member) => member.health === health).length, { health })

    const duplicate = findDuplicate(membership.own, membership.others('alive'))
    if (duplicate === undefined) this.#duplicateId.resolved()
    else this.#duplicateId.report({ id: duplicate.record.name, address: duplicate.owner })

    for (const listener of this.#watchers) listener()
  }

  /**
   * Updates this member's health report. If the member is marked failing, it also broadcasts the report,
   * because a newer fact voids the failure votes against it.
   */
  #publishReport(): void {
    const { membership, gossip } = this.taskDeps
    const isSuspected = this.#lastMembers.some(
      ({ owner, health }) => owner === membership.self && health === 'failing',
    )
    const entry = membership.setFact('report', this.#healthReport())
    if (isSuspected) gossip.broadcast({ kind: 'entry', entry })
  }

  #isIsolated(): boolean {
    return this.taskDeps.gossip.node.peers.active.length === 0
  }

  /**
   * Returns true if a member should be running at the address, because it is a contact or belongs to a member
   * that has not left. Other addresses, such as a member's old one, are dialled only in case a member is
   * still there.
   */
  #isExpected(address: string): boolean {
    return (
      this.#contacts.all().includes(address) ||
      this.membership.members().some(({ owner, health }) => owner === address && health !== 'left')
    )
  }

  /**
   * Picks addresses to join through: one configured contact and one known member, both at random. The member
   * is a live one if there is any, and otherwise a failing or forgotten one.
   */
  #joinAddresses(): string[] {
    const { membership, random } = this.taskDeps
    const owners = (health: KnownMember['health']): string[] =>
      membership.others(health).map(({ owner }) => owner)
    const pickOne = (addresses: readonly string[]): string | undefined =>
      addresses[Math.floor(random.unit() * addresses.length)]

    const alive = owners('alive')
    const known = alive.length > 0 ? alive : [...owners('failing'), ...membership.lost()]
    return [pickOne(this.#contacts.all()), pickOne(known)].filter((address) => address !== undefined)
  }

  /** Broadcasts this member's facts when it gains its first neighbour. */
  #onNeighbour(): void {
    this.#wake()
    const { membership, gossip, clock } = this.taskDeps
    if (gossip.node.peers.active.length > 1) return

    // Give the record a new version, so that peers see it as recent. Then select all of this member's facts,
    // as those that a peer would lack if it had no version of any.
    membership.setFact('record', membership.own.record)
    const ownEntries = membership.table.missingFrom([[membership.self, []]], 'named', clock.nowMs())
    for (const entry of ownEntries) gossip.broadcast({ kind: 'entry', entry })
    this.#antiEntropy.expedite()
  }

  #onLost(peer: string, cause: unknown): void {
    this.#requests.lost(peer, cause)
    this.taskDeps.gossip.lost(peer)
  }

  /** Records and logs a rejection by a configured contact, unless the contact last gave the same reason. */
  #onRejected(fault: Fault): void {
    const { address } = fault.detail
    const isContact = this.#contacts.all().includes(String(address))
    if (!isContact || this.#rejections.get(address)?.code === fault.code) return

    this.#rejections.set(address, fault)
    this.taskDeps.log.error('gossip contact rejected the join', { code: fault.code, error: fault.message })
  }

  #onBroadcast(payload: BroadcastPayload): void {
    this.#wake()
    if (payload.kind === 'query') this.#queries.onQuery(payload)
    else if (payload.kind === 'entry') this.membership.merge({ entries: [payload.entry] })
    else this.membership.merge({ settings: [payload.setting] })
  }

  /** Serves a peer's request, and sends the result, or a rejection if it fails with a Fault. */
  async #respond(peer: string, { id, request }: FrameOf<'request'>): Promise<void> {
    try {
      const result = await this.#handleRequest(peer, request)
      this.links.send(peer, { kind: 'result', id, result: result ?? {} })
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      this.links.send(peer, { kind: 'rejection', id, reason: error.message })
    }
  }

  #handleRequest(peer: string, request: Request): unknown {
    const { admission } = this.taskDeps
    switch (request.kind) {
      case 'scan':
        return admission.admit(request.work, 'scan', peer)
      case 'fullSync':
        return this.#antiEntropy.serveFullSync(peer)
      case 'genesis':
        return serveGenesis({ ...request, peer }, this.#genesis, this.taskDeps)
      case 'stateSlot':
        if (request.action === 'hold') return admission.admit('state', 'sync', peer)
        return admission.release('state', peer)
      case 'report':
        return this.#healthReport()
      case 'query':
        return this.query(request.timeoutMs).then((responses) => ({ responses: [...responses] }))
      case 'set':
        return this.set(request.name, request.value)
    }
  }
}
