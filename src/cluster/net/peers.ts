/**
 * The table of peers: whom this thread is connected to, and whom it has recently failed to reach. The connection
 * manager (`dial.ts`, `heartbeat.ts`) fills it, and the cluster's status is assembled from it.
 */
import type { Fault } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { RoundTripView } from './round-trip.ts'

/** Limit on the rows in the table. Further peers are connected, but not listed. */
const ROWS_MAX = 1_024
/** A peer without a connection is forgotten this long after the last attempt to reach it. */
const FORGET_AFTER_MS = 30_000
/** Rows of another thread are dropped if it has not reported for this long. */
const INCLUDED_MS_MAX = 10_000

export interface PeerId {
  readonly direction: 'outbound' | 'inbound'
  readonly service: string
  readonly role: string
  /** Undefined until the first handshake. */
  readonly name: string | undefined
  /** The address that was dialled, or the remote address of an accepted socket. */
  readonly address: string
}

export interface PeerStatus extends PeerId {
  /**
   * The state of the connection. `silent` means that heartbeats are overdue, but the peer may only be paused.
   */
  readonly state: 'connected' | 'silent' | 'unreachable'
  /** When this state began, in wall-clock time. */
  readonly sinceMs: number
  readonly roundTripMs: number | undefined
  /** The most recent failure, even if the peer has been reached since. */
  readonly lastError: string | undefined
  /** When the last attempt to reach an unreachable peer failed, in wall-clock time. */
  readonly lastErrorMs?: number | undefined
}

/** The order of the states, best first. */
const RANK = { connected: 0, silent: 1, unreachable: 2 } satisfies Record<PeerStatus['state'], number>

interface ListedConnection {
  readonly roundTrip: RoundTripView
  isSilent(): boolean
  silentMs(): number
}

interface Row {
  peer: PeerId
  readonly connections: Set<ListedConnection>
  /**
   * True if the last attempt or connection failed. A peer that has no connection is listed only then, and not
   * after an orderly close.
   */
  isUnreachable: boolean
  sinceMs: number
  updatedMs: number
  lastError: string | undefined
  lastErrorMs?: number
}

/**
 * Holds one row for each service and dialled address, and one for each service and name of a peer that has
 * dialled in.
 */
export class PeerTable {
  readonly #clock: Clock
  readonly #rows = new Map<string, Row>()
  /** The rows that other threads or workers have reported, by source. */
  readonly #included = new Map<string, { readonly rows: readonly PeerStatus[]; readonly atMs: number }>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Returns all rows. If several threads report the same peer, the row with the best state is used. */
  list(): PeerStatus[] {
    this.#expire()
    const own = [...this.#rows.values()].flatMap((row) => this.#statusOf(row) ?? [])
    const included = [...this.#included.values()].flatMap(({ rows }) => rows)

    const merged = new Map<string, PeerStatus>()
    for (const row of [...own, ...included]) {
      const other = merged.get(keyOf(row))
      if (other === undefined || RANK[row.state] < RANK[other.state]) merged.set(keyOf(row), row)
    }
    return [...merged.values()]
  }

  /** Sets the rows of another thread or worker of this member. */
  include(source: string, rows: readonly PeerStatus[]): void {
    this.#expire()
    this.#included.set(source, { rows, atMs: this.#clock.nowMs() })
  }

  /**
   * Lists a connection, and returns the function that removes it again. Pass that function a Fault if the
   * peer has died, so that it is listed as unreachable.
   */
  add(peer: PeerId, connection: ListedConnection): (failure?: Fault) => void {
    const row = this.#rowOf(peer)
    if (row.connections.size === 0) row.sinceMs = this.#clock.wallMs()
    row.connections.add(connection)
    row.peer = peer
    row.isUnreachable = false

    return (failure) => {
      row.connections.delete(connection)
      row.updatedMs = this.#clock.nowMs()
      if (failure !== undefined) this.#fail(row, failure, connection.silentMs())
    }
  }

  /** Records a failed attempt to connect. */
  fail(peer: PeerId, failure: Fault): void {
    this.#fail(this.#rowOf(peer), failure, 0)
  }

  /** Removes a peer that is no longer wanted, unless it is still connected. */
  forget(peer: PeerId): void {
    if (this.#rows.get(keyOf(peer))?.connections.size === 0) this.#rows.delete(keyOf(peer))
  }

  /** Records a failure. A peer that has no connection left becomes unreachable, as of `agoMs` ago. */
  #fail(row: Row, { message }: Fault, agoMs: number): void {
    row.lastError = message
    row.lastErrorMs = this.#clock.wallMs()
    row.updatedMs = this.#clock.nowMs()

    if (row.connections.size > 0 || row.isUnreachable) return
    row.isUnreachable = true
    row.sinceMs = this.#clock.wallMs() - agoMs
  }

  /**
   * Returns a peer's row, creating it if necessary. If the table is full, a new row is returned without being
   * listed.
   */
  #rowOf(peer: PeerId): Row {
    const known = this.#rows.get(keyOf(peer))
    if (known !== undefined) return known

    const row: Row = {
      peer,
      connections: new Set(),
      isUnreachable: false,
      sinceMs: 0,
      updatedMs: 0,
      lastError: undefined,
    }

    if (this.#rows.size >= ROWS_MAX) this.#expire()
    if (this.#rows.size < ROWS_MAX) this.#rows.set(keyOf(peer), row)
    return row
  }

  #expire(): void {
    const beforeMs = this.#clock.nowMs() - FORGET_AFTER_MS
    for (const [key, row] of this.#rows)
      if (row.connections.size === 0 && row.updatedMs < beforeMs) this.#rows.delete(key)

    for (const [source, { atMs }] of this.#included)
      if (this.#clock.nowMs() - atMs > INCLUDED_MS_MAX) this.#included.delete(source)
  }

  /** Returns the status of a row's least silent connection, or undefined if the row should not be listed. */
  #statusOf({
    peer,
    connections,
    isUnreachable,
    sinceMs,
    lastError,
    lastErrorMs,
  }: Row): PeerStatus | undefined {
    const [best] = [...connections].sort((a, b) => a.silentMs() - b.silentMs())
    const status = { ...peer, sinceMs, lastError, roundTripMs: best?.roundTrip.smoothedMs() }

    if (best === undefined)
      return isUnreachable ? { ...status, lastErrorMs, state: 'unreachable' } : undefined
    if (!best.isSilent()) return { ...status, state: 'connected' }
    return { ...status, state: 'silent', sinceMs: this.#clock.wallMs() - best.silentMs() }
  }
}

function keyOf({ direction, service, name, address }: PeerId): string {
  return `${direction} ${service} ${direction === 'outbound' ? address : name}`
}
