/**
 * A maintenance lease permits one node to stall, for example while it compacts its database. This file
 * decides which node gets one (docs/internals/fork-choice.md; P6 in docs/internals/promises.md).
 *
 * A master requests a lease with a feed record, and every reader derives the same decision at that record,
 * without clocks or messages between masters. Leases count nodes, not masters, because all masters of one
 * node stall together. A lease is granted if no other lease is open and enough other nodes are serving at
 * the head. It ends with its release, with the holder's next `serving` heartbeat (even after a restart), or
 * by an operator's command. It never expires.
 */
import type { FeedRecord, MaintenanceLease, Phase } from '#cluster/feed/records/records.ts'
import { DOWN_AFTER_HEARTBEATS } from './head-selection.ts'

/**
 * A node more than this many blocks behind the highest head does not count as serving. With short block
 * times, a heartbeat may be this old.
 */
const BEHIND_MAX = 3
/** Maximum number of tracked masters, and of remembered lease decisions. The oldest are evicted first. */
const KEPT_MAX = 64
/**
 * A master is forgotten once it has been silent while another has sent this many heartbeats. At one heartbeat
 * per second, that is a day. It is less if blocks are under two seconds apart, because a master then sends
 * two heartbeats per block. Time without any master, or without the feed, does not count.
 */
export const FORGOTTEN_AFTER_HEARTBEATS = 86_400

/** A lease that was granted, and has not ended yet. */
export interface OpenLease {
  readonly id: bigint
  /** The id of the master that requested the lease. */
  readonly holder: string
  /** The id of the node under maintenance. */
  readonly client: string
  readonly reason: string
  /** The feed position of the request. */
  readonly position: number
  /** Number of other nodes that must serve during the lease. */
  readonly others: number
  /** How long the lease may last before an alarm is raised. It stays open after that. */
  readonly alarmAfterMs: number
}

export type LeaseEffect =
  | { readonly kind: 'granted'; readonly lease: OpenLease }
  | { readonly kind: 'rejected'; readonly id: bigint; readonly holder: string; readonly reason: string }
  | { readonly kind: 'ended'; readonly lease: OpenLease; readonly by: 'release' | 'serving' | 'operator' }
  /** Fewer other nodes serve than the open lease requires. */
  | { readonly kind: 'tooFewClients'; readonly lease: OpenLease; readonly serving: number }

/** What a master's records have reported so far. */
interface Master {
  /** The id of its node. */
  client: string
  phase: Phase | undefined
  head: number
  lastPosition: number
  /** Positions of its last three heartbeats, ascending. */
  lastHeartbeats: number[]
  /**
   * Logical time of its latest record. That time counts the heartbeats of the master that sends them fastest.
   */
  seenAt: number
}

/** The whole state, as plain data. */
export interface LeasesState {
  readonly masters: readonly (readonly [string, Readonly<Master>])[]
  readonly open: readonly OpenLease[]
  /** The open leases for which an alarm was raised because too few nodes serve. */
  readonly alone: readonly bigint[]
  /** The ids of the latest requests that were granted or rejected, oldest first. */
  readonly judged: readonly bigint[]
}

/**
 * Tracks the masters and open maintenance leases of a feed, and decides each lease request deterministically.
 */
export class Leases {
  readonly #masters = new Map<string, Master>()
  readonly #open = new Map<bigint, OpenLease>()
  /** Open leases for which an alarm was raised because too few nodes serve. */
  readonly #alone = new Set<bigint>()
  /** The ids of the latest requests that were granted or rejected, oldest first. */
  readonly #judged: bigint[] = []

  /** @param state the state of an earlier instance; undefined at the beginning of a feed */
  constructor(state?: LeasesState) {
    for (const [id, master] of state?.masters ?? []) this.#masters.set(id, { ...master })
    for (const lease of state?.open ?? []) this.#open.set(lease.id, lease)
    for (const id of state?.alone ?? []) this.#alone.add(id)
    this.#judged.push(...(state?.judged ?? []))
  }

  state(): LeasesState {
    return {
      masters: [...this.#masters].map(([id, master]) => [id, { ...master }]),
      open: this.open(),
      alone: [...this.#alone],
      judged: [...this.#judged],
    }
  }

  /**
   * Processes a record. The caller must leave out the records of a master's earlier runs.
   *
   * @param highest number of the cluster's head
   */
  step(position: number, record: FeedRecord, highest: number): LeaseEffect[] {
    const { producer: id, body } = record
    const master = this.#master(id)
    master.lastPosition = position
    this.#advanceTime(master, body.kind === 'heartbeat' ? 1 : 0)

    switch (body.kind) {
      case 'heartbeat':
        master.phase = body.phase
        master.client = body.client.id
        master.head = body.head.number
        master.lastHeartbeats = [...master.lastHeartbeats.slice(1 - DOWN_AFTER_HEARTBEATS), position]
        break
      case 'headEvent':
        master.head = body.head.number
        break
      case 'maintenanceLease':
        master.client = body.client
        break
    }

    return [...this.#effectsOf(position, record, highest), ...this.#checkRedundancy(highest)]
  }

  /** Returns false for a master that has never written a record, or that has been forgotten. */
  knows(id: string): boolean {
    return this.#masters.has(id)
  }

  open(): readonly OpenLease[] {
    return [...this.#open.values()]
  }

  /**
   * Returns, for each master, why its node is not serving at the head. `reason` is undefined if it is
   * serving.
   */
  clientStatuses(
    highest: number,
  ): { readonly master: string; readonly client: string; readonly reason: string | undefined }[] {
    return [...this.#masters].map(([id, master]) => ({
      master: id,
      client: master.client,
      reason: this.#notServingReason(id, master, highest),
    }))
  }

  /**
   * Returns why the master `holder` may not have a lease for its node `client` now, or undefined if it may.
   *
   * @param others the number of other nodes that must be serving
   */
  rejectionReason(holder: string, client: string, others: number, highest: number): string | undefined {
    const [open] = this.open()
    if (open !== undefined)
      return `${open.holder} is under maintenance since position ${open.position} (${open.reason}): try again when that maintenance has ended`
    if (this.#otherServingClients(client, highest).size >= others) return undefined

    const absent = this.clientStatuses(highest)
      .filter((one) => one.master !== holder && one.client !== client && one.reason !== undefined)
      .map(({ master, reason }) => `${master} ${reason}`)
    return absent.length === 0
      ? `no other node is available: ${others} must keep serving during the maintenance`
      : `${absent.join('; ')}: try again later`
  }

  /** Decides a request, or ends the leases that a release or a heartbeat ends. */
  #effectsOf(position: number, { producer, body }: FeedRecord, highest: number): LeaseEffect[] {
    switch (body.kind) {
      case 'maintenanceLease':
        return this.#decide(position, producer, body, highest)
      case 'maintenanceRelease': {
        const lease = this.#open.get(body.lease)
        if (lease === undefined) return []
        return [this.#end(lease, lease.holder === producer ? 'release' : 'operator')]
      }
      case 'heartbeat':
        if (body.phase !== 'serving') return []
        return this.open()
          .filter(({ holder }) => holder === producer)
          .map((lease) => this.#end(lease, 'serving'))
      default:
        return []
    }
  }

  /** Grants or rejects a request for a lease. */
  #decide(position: number, holder: string, request: MaintenanceLease, highest: number): LeaseEffect[] {
    const { lease: id, client, reason, others, alarmAfterMs, override } = request

    // Ignore a repeated request, because a master retries an append whose outcome is unknown.
    if (this.#judged.includes(id)) return []
    this.#judged.push(id)
    if (this.#judged.length > KEPT_MAX) this.#judged.shift()

    // An operator can force a lease with `override`.
    const explanation = override ? undefined : this.rejectionReason(holder, client, others, highest)
    if (explanation !== undefined) return [{ kind: 'rejected', id, holder, reason: explanation }]

    const lease = { id, holder, client, reason, position, others, alarmAfterMs }
    this.#open.set(id, lease)
    return [{ kind: 'granted', lease }]
  }

  /** Returns the other nodes that are serving at the head and are not under maintenance. */
  #otherServingClients(client: string, highest: number): Set<string> {
    const stalled = new Set([client, ...this.open().map((lease) => lease.client)])
    const serving = [...this.#masters].filter(
      ([id, master]) =>
        this.#notServingReason(id, master, highest) === undefined && !stalled.has(master.client),
    )
    return new Set(serving.map(([, master]) => master.client))
  }

  #notServingReason(id: string, master: Master, highest: number): string | undefined {
    if (this.#isSilent(id, master)) return 'is unresponsive'
    if (master.phase !== 'serving')
      return master.phase === undefined ? 'has sent no heartbeat yet' : `is ${master.phase}`
    const behind = highest - master.head
    return behind > BEHIND_MAX ? `is ${behind} blocks behind` : undefined
  }

  /** Checks whether another master has sent three heartbeats since this master's latest record. */
  #isSilent(id: string, { lastPosition }: Master): boolean {
    return [...this.#masters].some(
      ([other, { lastHeartbeats }]) =>
        other !== id &&
        lastHeartbeats.length === DOWN_AFTER_HEARTBEATS &&
        (lastHeartbeats[0] as number) > lastPosition,
    )
  }

  /** Raises an alarm, once per occurrence, for each open lease during which too few other nodes are serving. */
  #checkRedundancy(highest: number): LeaseEffect[] {
    const effects: LeaseEffect[] = []
    for (const lease of this.#open.values()) {
      const serving = this.#otherServingClients(lease.client, highest).size
      if (serving >= lease.others) {
        this.#alone.delete(lease.id)
      } else if (!this.#alone.has(lease.id)) {
        this.#alone.add(lease.id)
        effects.push({ kind: 'tooFewClients', lease, serving })
      }
    }
    return effects
  }

  #end(lease: OpenLease, by: 'release' | 'serving' | 'operator'): LeaseEffect {
    this.#open.delete(lease.id)
    this.#alone.delete(lease.id)
    return { kind: 'ended', lease, by }
  }

  /** Brings a master's logical time up to date, and forgets the masters that have been silent for too long. */
  #advanceTime(master: Master, heartbeats: number): void {
    master.seenAt += heartbeats
    for (const { seenAt } of this.#masters.values()) master.seenAt = Math.max(master.seenAt, seenAt)

    for (const [id, { seenAt }] of this.#masters)
      if (master.seenAt - seenAt > FORGOTTEN_AFTER_HEARTBEATS) this.#masters.delete(id)
  }

  /** Returns the entry of a master, and adds one if necessary. At the limit, the master silent longest is evicted. */
  #master(id: string): Master {
    const known = this.#masters.get(id)
    if (known !== undefined) return known

    if (this.#masters.size >= KEPT_MAX) {
      const byAge = [...this.#masters].toSorted(([, a], [, b]) => a.lastPosition - b.lastPosition)
      const [oldestId] = byAge[0] as [string, Master]
      this.#masters.delete(oldestId)
    }

    const master: Master = {
      client: id,
      phase: undefined,
      head: 0,
      lastPosition: 0,
      lastHeartbeats: [],
      seenAt: 0,
    }
    this.#masters.set(id, master)
    return master
  }
}
