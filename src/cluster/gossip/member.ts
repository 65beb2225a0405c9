/**
 * A gossip member: the entry point through which a process joins the cluster's gossip network
 * (docs/internals/gossip.md).
 *
 * A member starts with one known address and learns which other members exist, what they serve and which are
 * failing. `net/` handles connections and broadcasts, `membership/` holds the known facts, and `tasks/` keeps
 * them current. Any of this data may be stale, so nothing that needs consensus is sent through gossip.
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

const REPORT_INTERVAL_MS = 5_000
/** Regular ticks go on for this long after a change of the membership. */
const ACTIVE_MS = 2_000

export interface MemberSettings {
  /** The port's advertised address identifies the member. */
  readonly listen: ListenAt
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
    take: (connection, caller) =>
      member?.dialBack.accept(connection, caller) || member?.links.add(connection, caller, 'accepted'),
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
  readonly failureDetector: FailureDetector
  readonly dialBack: DialBack
  readonly #conditions: Conditions<(typeof GOSSIP_CONDITIONS)[number]>
  readonly #antiEntropy: AntiEntropy
  readonly #requests: ReturnType<typeof createRequestTracker>
  readonly #queries: ReturnType<typeof createQueries>
  readonly #contacts: Contacts
  readonly #healthReport: () => HealthReport
  readonly #watchers: (() => void)[] = []
  /** The last rejection from each contact. */
  readonly #rejections = new Map<unknown, Fault>()
  readonly #duplicateId: ProblemLog
  #lastMembers: readonly KnownMember[] = []
  #genesis = (): string => ''
  #timer: Timer
  #isIdle = false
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
    const membership = (this.membership = new MembershipView(
      self,
      parseGossip(memberRecordSchema, record),
      deps,
    ))
    const send: Send = (peer, frame) => this.links.send(peer, frame)
    const { sendRequest, isAwaited } = (this.#requests = createRequestTracker(send, deps.clock))
    const own = {
      name: self,
      secret,
      get cluster() {
        return membership.cluster
      },
    }
    this.#contacts = new Contacts(self, contacts, { clock: deps.clock, expand: expandContact })
    this.#healthReport = healthReport
    this.#duplicateId = createProblemLog(deps.log, {
      message: 'another member has the same --id: give each member a unique id',
      resolved: 'duplicate --id resolved',
    })
    this.links = new Links(own, {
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
    return this.#rejections.size < this.#contacts.all().length || this.isSynced()
      ? undefined
      : [...this.#rejections.values()][0]
  }

  /** Calls `listener` immediately, within one tick of an urgent change, and about once a second. */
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

  /** Offers the genesis file to other members. `read` returns its text, which may be too large to keep. */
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
        return this.#antiEntropy.isIdle() ? undefined : this.#wake()
      case 'request':
        return void this.#respond(peer, frame)
      case 'result':
      case 'rejection':
        return this.#requests.onResponse(peer, frame)
      case 'queryResponse':
        return this.#queries.onResponse(peer, frame)
      default:
        return this.taskDeps.gossip.step({ ...frame, from: peer, to: this.membership.self })
    }
  }

  leave(): void {
    const { gossip, send } = this.taskDeps
    const entry = this.membership.setFact('record', { ...this.membership.own.record, hasLeft: true })
    gossip.broadcast({ kind: 'entry', entry })
    // Lazy neighbours cannot graft from a process that has exited, so send the entry to all neighbours
    // directly.
    for (const peer of gossip.node.peers.active)
      send(peer, { kind: 'delta', entries: [entry], settings: [], wanted: [] })
    this.#timer.cancel()
    this.#isIdle = false
    for (const part of [gossip, this.#queries, this.#requests, this.links, this.dialBack]) part.close()
  }

  /** Resumes regular ticks. */
  #wake(): void {
    this.#activeUntilMs = this.taskDeps.clock.nowMs() + ACTIVE_MS
    if (!this.#isIdle) return
    this.#isIdle = false
    this.#timer.cancel()
    this.#timer = this.taskDeps.clock.after(0, () => this.#tick()) // a keep-alive may be due
  }

  #schedule(): void {
    const { membership, gossip, clock } = this.taskDeps
    const isSettled = this.#isIsolated()
      ? this.#contacts.all().length === 0 && membership.table.rows.size === 1
      : this.#antiEntropy.isIdle()
    this.#isIdle = isSettled && this.failureDetector.isIdle() && clock.nowMs() >= this.#activeUntilMs
    this.#timer.cancel()
    this.#timer = gossip.schedule(this.#isIdle, () => this.#tick())
  }

  #tick(): void {
    const { membership, gossip, metrics } = this.taskDeps
    const ticks = gossip.ticksPassed()
    const { report } = membership.own.facts
    if (report === undefined || membership.upMs() - report.version >= REPORT_INTERVAL_MS)
      this.#publishReport()
    this.#contacts.tick(this.#isIsolated() ? 'isolated' : 'joined')
    for (const part of [this.links, gossip, this.#antiEntropy, this.failureDetector, this.dialBack])
      part.tick(ticks)
    this.#schedule()
    if (membership.own.record.cluster !== membership.cluster) this.announce({ cluster: membership.cluster })
    if (membership.members() === this.#lastMembers) return
    this.#lastMembers = membership.members()
    metrics.neighbours.set(gossip.node.peers.active.length)
    for (const health of ['alive', 'failing', 'left'] as const)
      metrics.members.set(this.#lastMembers.filter((one) => one.health === health).length, { health })
    const duplicate = findDuplicate(membership.own, membership.others('alive'))
    if (duplicate === undefined) this.#duplicateId.resolved()
    else this.#duplicateId.report({ id: duplicate.record.name, address: duplicate.owner })
    for (const listener of this.#watchers) listener()
  }

  /**
   * Updates this member's health report. If the member is marked failing, it broadcasts the report, which
   * voids the votes.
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

  /** Returns false for an address that is only dialled in case a member is still there, such as a member's old one. */
  #isExpected(address: string): boolean {
    return (
      this.#contacts.all().includes(address) ||
      this.membership.members().some(({ owner, health }) => owner === address && health !== 'left')
    )
  }

  /** Picks addresses to join through: one configured contact and one known member, both at random. */
  #joinAddresses(): string[] {
    const { membership, random } = this.taskDeps
    const owners = (health: KnownMember['health']): string[] =>
      membership.others(health).map(({ owner }) => owner)
    const seen = owners('alive').length > 0 ? owners('alive') : [...owners('failing'), ...membership.lost()]
    return [this.#contacts.all(), seen].flatMap((all) => all[Math.floor(random.unit() * all.length)] ?? [])
  }

  /** Broadcasts this member's facts when it gains its first neighbour. */
  #onNeighbour(): void {
    this.#wake()
    const { membership, gossip, clock } = this.taskDeps
    if (gossip.node.peers.active.length > 1) return
    membership.setFact('record', membership.own.record)
    for (const entry of membership.table.missingFrom([[membership.self, []]], 'named', clock.nowMs()))
      gossip.broadcast({ kind: 'entry', entry })
    this.#antiEntropy.expedite()
  }

  #onLost(peer: string, cause: unknown): void {
    this.#requests.lost(peer, cause)
    this.taskDeps.gossip.lost(peer)
  }

  #onRejected(fault: Fault): void {
    const { address } = fault.detail
    if (!this.#contacts.all().includes(String(address)) || this.#rejections.get(address)?.code === fault.code)
      return
    this.#rejections.set(address, fault)
    this.taskDeps.log.error('gossip contact rejected the join', { code: fault.code, error: fault.message })
  }

  #onBroadcast(payload: BroadcastPayload): void {
    this.#wake()
    if (payload.kind === 'query') this.#queries.onQuery(payload)
    else
      this.membership.merge(
        payload.kind === 'entry' ? { entries: [payload.entry] } : { settings: [payload.setting] },
      )
  }

  async #respond(peer: string, { id, request }: FrameOf<'request'>): Promise<void> {
    try {
      this.links.send(peer, { kind: 'result', id, result: (await this.#handleRequest(peer, request)) ?? {} })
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
        return request.action === 'hold'
          ? admission.admit('state', 'sync', peer)
          : admission.release('state', peer)
      case 'report':
        return this.#healthReport()
      case 'query':
        return this.query(request.timeoutMs).then((responses) => ({ responses: [...responses] }))
      case 'set':
        return this.set(request.name, request.value)
    }
  }
}
