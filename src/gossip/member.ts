/**
 * A gossip member: the entry point through which a process joins the cluster's gossip network
 * (docs/gossip.md).
 *
 * A member starts with one known address and learns which other members exist, what they serve and which are
 * failing. `net/` handles connections and broadcasts, `membership/` holds the known facts, and `tasks/` keeps
 * them current. Any of this data may be stale, so nothing that needs consensus is sent through gossip.
 */
import { listenAtDoor } from '#net/listen.ts'
import { Fault } from '#lib/fault.ts'
import type { Clock, Timer } from '#io/clock.ts'
import { type Logger, logTrouble, type Trouble } from '#io/logger.ts'
import type { Meter } from '#io/meter.ts'
import type { Transport } from '#io/net/transport.ts'
import type { Random } from '#io/random.ts'
import type { Scope } from '#lib/scope.ts'
import { addressSchema, type Card, memberRecordSchema, parseGossip, type Pulse } from '#gossip/codec/facts.ts'
import type { Frame, FrameOf, News, Request } from '#gossip/codec/frames.ts'
import { OVERLAY_VERSIONS } from '#net/versions.ts'
import type { Answers } from './membership/answers.ts'
import { type Known, twinOf } from './membership/health.ts'
import { Knowledge } from './membership/knowledge.ts'
import { TICK_MS } from './limits.ts'
import { createMemberMetrics } from './metrics.ts'
import { createAsks, type Send } from './net/asks.ts'
import { Links } from './net/links.ts'
import { Overlay } from './net/overlay.ts'
import { createAdmitted } from '#gossip/tasks/admitted.ts'
import { AntiEntropy } from '#gossip/tasks/anti-entropy.ts'
import { genesisHashOf, giveGenesis } from '#gossip/tasks/genesis.ts'
import type { WorkParts } from '#gossip/tasks/parts.ts'
import { createQueries } from '#gossip/tasks/queries.ts'
import { Witness } from '#gossip/tasks/witness.ts'

const PULSE_EVERY_MS = 5_000

export interface MemberSettings {
  /** The listen address. Other members dial it, with the assigned port in place of 0. */
  readonly listen: string
  readonly contacts: readonly string[]
  readonly secret: string | undefined
  readonly card: Card
  /** Returns the current health report of this process. */
  readonly pulse?: (() => Pulse) | undefined
}

export interface MemberParts {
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
  parts: MemberParts,
  scope: Pick<Scope, 'defer'>,
): Promise<Member> {
  let member: Member | undefined
  const house = {
    name: settings.listen,
    get cluster() {
      return member?.knowledge.cluster
    },
    doors: { overlay: { versions: OVERLAY_VERSIONS, secret: settings.secret } },
    about: () => new Uint8Array(),
  }
  const listener = await listenAtDoor(settings.listen, house, {
    ...{ ...parts, logger: parts.log },
    take: (connection, { name }) => member?.links.take(connection, name, 'accepted'),
  })
  scope.defer(() => listener.close())
  house.name = parseGossip(addressSchema, listener.address)
  member = new Member({ ...settings, listen: house.name }, parts)
  scope.defer(() => member.leave())
  parts.log.info('gossip listener started', { address: house.name })
  return member
}

/**
 * Connects the gossip driver, the membership view and the background tasks of one process. Create it with
 * `startMember`.
 */
export class Member {
  readonly knowledge: Knowledge
  readonly links: Links
  readonly work: WorkParts
  readonly witness: Witness
  readonly #antiEntropy: AntiEntropy
  readonly #asks: ReturnType<typeof createAsks>
  readonly #queries: ReturnType<typeof createQueries>
  readonly #contacts: readonly string[]
  readonly #pulse: () => Pulse
  readonly #watchers: (() => void)[] = []
  /** The last rejection from each contact. */
  readonly #refusals = new Map<unknown, Fault>()
  readonly #twin: Trouble
  #shown: readonly Known[] = []
  #genesis = ''
  #timer: Timer

  constructor(
    { listen: self, contacts, secret, card, pulse = () => ({}) }: MemberSettings,
    parts: MemberParts,
  ) {
    const metrics = createMemberMetrics(parts.meter)
    const knowledge = (this.knowledge = new Knowledge(self, parseGossip(memberRecordSchema, card), parts))
    const send: Send = (peer, frame) => this.links.send(peer, frame)
    const { ask, isAwaited } = (this.#asks = createAsks(send, parts.clock))
    const own = {
      name: self,
      secret,
      get cluster() {
        return knowledge.cluster
      },
    }
    this.#contacts = contacts.filter((contact) => contact !== self)
    this.#pulse = pulse
    this.#twin = logTrouble(parts.log, {
      says: 'another member has the same --id: give each member a unique id',
      over: 'duplicate --id resolved',
    })
    this.links = new Links(own, {
      ...{ ...parts, isAwaited },
      onFrame: (peer, frame) => this.take(peer, frame),
      onLost: (peer, cause) => this.#onLost(peer, cause),
      onSent: (bytes) => metrics.sentBytes.add(bytes),
    })
    const overlay = new Overlay(self, {
      ...{ ...parts, links: this.links },
      contacts: () => this.#waysIn(),
      onNews: (news) => this.#onNews(news),
      onNeighbour: () => this.#onNeighbour(),
      onNeighbourLost: (peer) => void this.witness.probe(peer),
      onMissed: () => this.#antiEntropy.hurry(),
      onRefused: (fault) => this.#onRefused(fault),
    })
    this.work = {
      ...parts,
      knowledge,
      overlay,
      send,
      ask,
      metrics,
      admitted: createAdmitted({ ...parts, ask }),
    }
    this.witness = new Witness(this.#contacts, this.work)
    this.#antiEntropy = new AntiEntropy(this.work)
    this.#queries = createQueries(pulse, this.work)
    this.#timer = parts.clock.after(0, () => this.#tick())
  }

  /** Returns true while this member's view is about as current as its neighbours' views. */
  isLevel(): boolean {
    return this.#antiEntropy.isLevel()
  }

  /** Returns the error if every contact has rejected this member, in which case retrying will not help. */
  refusal(): Fault | undefined {
    return this.#refusals.size < this.#contacts.length || this.isLevel()
      ? undefined
      : [...this.#refusals.values()][0]
  }

  /** Calls `listener` immediately, within one tick of an urgent change, and about once a second. */
  watch(look: () => void): void {
    this.#watchers.push(look)
    look()
  }

  /** Updates this member's record and broadcasts it if it has changed. @throws Fault member/malformed */
  announce(change: Partial<Card>): void {
    const { card } = this.knowledge.own
    const next = parseGossip(memberRecordSchema, { ...card, ...change })
    if (JSON.stringify(next) !== JSON.stringify(card))
      this.work.overlay.broadcast({ kind: 'entry', entry: this.knowledge.tell('record', next) })
  }

  offerGenesis(text: string): void {
    this.#genesis = text
    this.announce({ genesis: genesisHashOf(text) })
  }

  /** Changes a soft setting on all members. @throws Fault member/setting */
  set(name: string, value: string): void {
    const setting = this.knowledge.settings.draft(name, value, this.work.clock.wallMs())
    this.work.overlay.broadcast({ kind: 'setting', setting })
  }

  /** Requests a current health report from all members. @throws Fault member/busy */
  query(timeoutMs: number): Promise<Answers> {
    return this.#queries.query(timeoutMs)
  }

  /** Handles a decoded frame from a peer. It never throws. */
  take(peer: string, frame: Frame): void {
    this.work.overlay.heard(peer)
    switch (frame.kind) {
      case 'vector':
      case 'delta':
      case 'behind':
        return this.#antiEntropy.take(peer, frame)
      case 'ask':
        return void this.#respond(peer, frame)
      case 'result':
      case 'refusal':
        return this.#asks.take(peer, frame)
      case 'answer':
        return this.#queries.onAnswer(peer, frame)
      default:
        return this.work.overlay.step({ ...frame, from: peer, to: this.knowledge.self })
    }
  }

  leave(): void {
    const { overlay, send } = this.work
    const entry = this.knowledge.tell('record', { ...this.knowledge.own.card, hasLeft: true })
    overlay.broadcast({ kind: 'entry', entry })
    // Lazy neighbours cannot graft from a process that has exited, so send the entry to all neighbours
    // directly.
    for (const peer of overlay.node.peers.active)
      send(peer, { kind: 'delta', entries: [entry], settings: [], wanted: [] })
    this.#timer.cancel()
    for (const part of [overlay, this.#queries, this.#asks, this.links]) part.close()
  }

  #tick(): void {
    const { knowledge, overlay, clock, metrics } = this.work
    this.#timer = clock.after(TICK_MS, () => this.#tick())
    const { report } = knowledge.own.facts
    if (report === undefined || knowledge.upMs() - report.version >= PULSE_EVERY_MS) this.#tellPulse()
    for (const part of [this.links, overlay, this.#antiEntropy, this.witness]) part.tick()
    if (knowledge.own.card.cluster !== knowledge.cluster) this.announce({ cluster: knowledge.cluster })
    if (knowledge.members() === this.#shown) return
    this.#shown = knowledge.members()
    metrics.neighbours.set(overlay.node.peers.active.length)
    for (const health of ['alive', 'failing', 'left'] as const)
      metrics.members.set(this.#shown.filter((one) => one.health === health).length, { health })
    const twin = twinOf(knowledge.own, knowledge.others('alive'))
    if (twin === undefined) this.#twin.over()
    else this.#twin.met({ id: twin.card.name, address: twin.owner })
    for (const look of this.#watchers) look()
  }

  /**
   * Updates this member's health report. If the member is marked failing, it broadcasts the report, which
   * voids the votes.
   */
  #tellPulse(): void {
    const { knowledge, overlay } = this.work
    const isAccused = this.#shown.some(
      ({ owner, health }) => owner === knowledge.self && health === 'failing',
    )
    const entry = knowledge.tell('report', this.#pulse())
    if (isAccused) overlay.broadcast({ kind: 'entry', entry })
  }

  /** Picks addresses to join through: one configured contact and one known member, both at random. */
  #waysIn(): string[] {
    const { knowledge, random } = this.work
    const owners = (health: Known['health']): string[] => knowledge.others(health).map(({ owner }) => owner)
    const seen = owners('alive').length > 0 ? owners('alive') : [...owners('failing'), ...knowledge.lost()]
    return [this.#contacts, seen].flatMap((all) => all[Math.floor(random.unit() * all.length)] ?? [])
  }

  /** Broadcasts this member's facts when it gains its first neighbour. */
  #onNeighbour(): void {
    const { knowledge, overlay, clock } = this.work
    if (overlay.node.peers.active.length > 1) return
    knowledge.tell('record', knowledge.own.card)
    for (const entry of knowledge.table.lackedBy([[knowledge.self, []]], 'named', clock.nowMs()))
      overlay.broadcast({ kind: 'entry', entry })
    this.#antiEntropy.hurry()
  }

  #onLost(peer: string, cause: unknown): void {
    this.#asks.lost(peer, cause)
    this.work.overlay.lost(peer)
  }

  #onRefused(fault: Fault): void {
    const { address } = fault.detail
    if (!this.#contacts.includes(String(address)) || this.#refusals.get(address)?.code === fault.code) return
    this.#refusals.set(address, fault)
    this.work.log.error('gossip contact rejected the join', { code: fault.code, error: fault.message })
  }

  #onNews(news: News): void {
    if (news.kind === 'query') this.#queries.onQuery(news)
    else
      this.knowledge.learn(news.kind === 'entry' ? { entries: [news.entry] } : { settings: [news.setting] })
  }

  async #respond(peer: string, { id, request }: FrameOf<'ask'>): Promise<void> {
    try {
      this.links.send(peer, { kind: 'result', id, result: (await this.#answer(peer, request)) ?? {} })
    } catch (thrown) {
      if (!(thrown instanceof Fault)) throw thrown
      this.links.send(peer, { kind: 'refusal', id, why: thrown.message })
    }
  }

  #answer(peer: string, request: Request): unknown {
    const { admitted } = this.work
    switch (request.kind) {
      case 'scan':
        return admitted.admit(request.work, 'scan', peer)
      case 'copy':
        return this.#antiEntropy.giveCopy(peer)
      case 'genesis':
        return giveGenesis({ ...request, peer }, this.#genesis, this.work)
      case 'stateSlot':
        return request.action === 'hold'
          ? admitted.admit('state', 'sync', peer)
          : admitted.release('state', peer)
      case 'report':
        return this.#pulse()
      case 'query':
        return this.query(request.timeoutMs).then((answers) => ({ answers: [...answers] }))
      case 'set':
        return this.set(request.name, request.value)
    }
  }
}
