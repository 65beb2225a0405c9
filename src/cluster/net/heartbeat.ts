/**
 * Heartbeats on an authenticated connection. Both ends send one in each interval unless they have just sent something
 * else, measure the round trip with pings, and notice when the peer falls silent. TCP cannot do this: its
 * keep-alive is inactive while data is unacknowledged, and Linux retransmits for 15 minutes.
 *
 * A heartbeat is a message of two bytes that begins with 0xff, which no service sends, so other messages pass without
 * a header or a copy. Any received byte is a sign of life, even in the middle of a long message. Silence is counted
 * in intervals rather than measured, so a pause of this process counts as one interval at most.
 */
import { Fault } from '#base/lib/fault.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import { onTick } from '#base/io/ticks.ts'
import type { Connection } from '#base/io/net/transport.ts'
import { afterGrace } from '#base/io/pauses.ts'
import type { Caller } from './handshake-machine.ts'
import type { PeerId, PeerTable } from './peers.ts'
import { RoundTrip, type RoundTripView } from './round-trip.ts'

export const HEARTBEAT_INTERVAL_MS = 500
/**
 * Interval between pings while the round trip is steady. While it is not, a ping is sent in every heartbeat
 * interval.
 */
const STEADY_PING_INTERVAL_MS = { inUse: 2_000, idle: 10_000 }
/** A connection is in use if it carries this many messages in one direction and interval. */
const IN_USE_MESSAGES_MIN = 5
/**
 * Silence after which the accepting end drops a *caller*, the end that has dialled. It is long, because the
 * accepting end cannot distinguish a dead caller from a paused one.
 */
export const CALLER_SILENCE_MS_MAX = 30_000
/**
 * Limit on the pings that a peer may send in one interval, where one is normal. It bounds the responses that
 * queue up for a peer that does not read them.
 */
const PINGS_PER_INTERVAL_MAX = 64
/**
 * Received bytes that count as progress of a long message. Heartbeats alone would take several minutes to
 * reach it.
 */
const PROGRESS_BYTES_MIN = 16 * 1024

/** The first byte of every heartbeat. */
const MARK = 0xff
const PING = Uint8Array.of(MARK, 0)
const PONG = Uint8Array.of(MARK, 1)
/** A heartbeat that needs no response. */
const KEEP_ALIVE = Uint8Array.of(MARK, 2)

/** An authenticated connection with heartbeats, which its handlers never see. */
export interface PeerConnection extends Connection {
  readonly roundTrip: RoundTripView
  /** Returns true if several heartbeats in a row are overdue. */
  isSilent(): boolean
  /** Returns how long nothing has arrived, in whole intervals. */
  silentMs(): number
}

export interface HeartbeatDeps {
  readonly clock: Clock
  /**
   * If set, the connection is listed in this table, in which the process reports the health of its
   * connections.
   */
  readonly peers?: PeerTable | undefined
}

/** Closes a silent connection, whose `onLost` handler then receives net/lost with this reason. */
export type GiveUp = (reason: string | Fault) => void

interface HeartbeatEvents {
  /**
   * Called at each interval while the peer is silent. `giveUp` ends the connection, with the reason as its
   * cause.
   */
  readonly onSilent: (connection: PeerConnection, giveUp: GiveUp) => void
  /** Called when something has arrived after an interval in which nothing did. */
  readonly onResumed?: () => void
  /** Called once, when the connection is closed or lost. */
  readonly onEnd?: () => void
}

/** Starts the heartbeats at the accepting end. A caller that stays silent is disconnected. */
export function acceptPeer(
  connection: Connection,
  caller: Caller,
  { clock, peers }: HeartbeatDeps,
): PeerConnection {
  const { service, role, name } = caller
  return startHeartbeats(
    connection,
    { direction: 'inbound', service, role, name, address: connection.peer },
    {
      clock,
      peers,
      onSilent(accepted, giveUp) {
        if (accepted.silentMs() >= CALLER_SILENCE_MS_MAX) giveUp('it is stopped or unreachable')
      },
    },
  )
}

/**
 * Calls `callback` after `delayMs`, to time out a request to a peer that is alive but does not respond. The
 * timer restarts as long as a long message is arriving.
 */
export function afterNoProgress(
  connection: Connection,
  { clock, delayMs }: { readonly clock: Clock; readonly delayMs: number },
  callback: () => void,
): Timer {
  const progress = (): number => connection.receivedBytes?.() ?? 0
  const start = (before: number): Timer =>
    afterGrace(clock, delayMs, () => {
      if (progress() - before < PROGRESS_BYTES_MIN) callback()
      else timer = start(progress())
    })

  let timer = start(progress())
  return { cancel: () => timer.cancel() }
}

/** Returns true if a message is a heartbeat rather than a message of the service. */
export function isHeartbeat(message: Uint8Array): boolean {
  return message.length === 2 && message[0] === MARK
}

/**
 * Starts the heartbeats on a connection that has just completed its handshake. Use only the returned
 * connection.
 */
export function startHeartbeats(
  raw: Connection,
  peer: PeerId,
  { clock, peers, onSilent, onResumed, onEnd }: HeartbeatDeps & HeartbeatEvents,
): PeerConnection {
  // Silence. `received()` is a counter that grows with every byte or message that arrives.
  let messages = 0
  const received = (): number => messages + (raw.receivedBytes?.() ?? 0)
  let receivedAtTick = received()
  let silentIntervals = 0

  // Traffic: the time of the last send, and the messages and pings of the current interval.
  let sentMs = 0
  const inInterval = { sent: 0, received: 0, pingsReceived: 0 }

  // This end's pings, of which at most one is in flight.
  const roundTrip = new RoundTrip()
  let pingTimer: Timer | undefined
  let pingSentMs: number | undefined
  /** The send time of the last ping that got its pong. Cleared when the next ping is scheduled. */
  let answeredPingMs: number | undefined

  // The end of the connection. `failure` is set only if this end gave up on a silent peer.
  let failure: Fault | undefined
  let lost: { readonly cause: unknown } | undefined
  let onLost: ((cause: unknown) => void) | undefined
  let isEnded = false

  const send: Connection['send'] = (...parts) => {
    sentMs = clock.nowMs()
    inInterval.sent++
    raw.send(...parts)
  }

  const ping = (): void => {
    pingSentMs = clock.nowMs()
    send(PING)
  }

  /** Schedules the next ping, if the last one has been answered and another is due. */
  const schedulePing = (): void => {
    if (answeredPingMs === undefined) return

    const ageMs = clock.nowMs() - answeredPingMs
    const isInUse = Math.max(inInterval.sent, inInterval.received) >= IN_USE_MESSAGES_MIN
    const steadyIntervalMs = isInUse ? STEADY_PING_INTERVAL_MS.inUse : STEADY_PING_INTERVAL_MS.idle
    if (roundTrip.isSteady() && ageMs + HEARTBEAT_INTERVAL_MS < steadyIntervalMs) return

    // Use a separate timer. A process runs all of its periodic work together at shared *ticks*, so a ping
    // that is sent at a tick would include that work in its round trip.
    answeredPingMs = undefined
    pingTimer = clock.after(HEARTBEAT_INTERVAL_MS - (ageMs % HEARTBEAT_INTERVAL_MS), ping)
  }

  /** Responds to a ping, or measures the round trip from a pong. */
  const takeHeartbeat = (kind: number | undefined): void => {
    if (kind === PING[1]) {
      inInterval.pingsReceived++
      if (inInterval.pingsReceived > PINGS_PER_INTERVAL_MAX)
        throw new Fault('net/protocol', `${raw.peer} sent too many pings`)
      send(PONG)
    } else if (kind === PONG[1] && pingSentMs !== undefined && !isEnded) {
      roundTrip.add(clock.nowMs() - pingSentMs)
      answeredPingMs = pingSentMs
      pingSentMs = undefined
      schedulePing()
    }
  }

  /** Ends an interval: counts silence, sends a keep-alive if needed, and reports a silent peer. */
  const tick = (): void => {
    timer = onTick(clock, HEARTBEAT_INTERVAL_MS, tick)

    const isQuiet = received() === receivedAtTick
    if (!isQuiet && silentIntervals > 0) onResumed?.()
    silentIntervals = isQuiet ? silentIntervals + 1 : 0
    receivedAtTick = received()

    schedulePing()
    inInterval.sent = 0
    inInterval.received = 0
    inInterval.pingsReceived = 0

    if (clock.nowMs() - sentMs >= HEARTBEAT_INTERVAL_MS / 2) send(KEEP_ALIVE)
    if (connection.isSilent()) onSilent(connection, giveUp)
  }

  const giveUp: GiveUp = (reason) => {
    const silence = `received nothing from ${peer.address} for ${connection.silentMs() / 1_000} s`
    const text = typeof reason === 'string' ? reason : reason.message
    const options = typeof reason === 'string' ? undefined : { cause: reason }
    failure = new Fault('net/lost', `${silence}: ${text}`, { address: peer.address }, options)
    connection.close('dropQueued')
  }

  const end = (): void => {
    if (isEnded) return
    isEnded = true
    timer.cancel()
    pingTimer?.cancel()
    unlist?.(failure)
    onEnd?.()
  }

  const connection: PeerConnection = {
    ...raw,
    send,
    roundTrip,
    silentMs: () => (received() === receivedAtTick ? silentIntervals * HEARTBEAT_INTERVAL_MS : 0),
    // Allow one interval for the peer's next heartbeat, and twice the timeout that its round trips suggest.
    isSilent: () => connection.silentMs() >= HEARTBEAT_INTERVAL_MS + 2 * roundTrip.timeoutMs(),
    onMessage(handler, bytes, bytesMax) {
      const onMessage = (message: Uint8Array): void => {
        messages++
        inInterval.received++
        if (isHeartbeat(message)) takeHeartbeat(message[1])
        else handler(message)
      }
      raw.onMessage(onMessage, bytes, bytesMax)
    },
    onLost(handler) {
      onLost = handler
      // If the connection is already lost, report that asynchronously.
      if (lost !== undefined) void Promise.resolve(lost).then(({ cause }) => handler(cause))
    },
    close(how) {
      end()
      raw.close(how)
    },
  }

  let timer = onTick(clock, HEARTBEAT_INTERVAL_MS, tick)
  const unlist = peers?.add(peer, connection)
  raw.onLost((cause) => {
    end()
    lost = { cause: failure ?? cause }
    onLost?.(lost.cause)
  })

  ping()
  return connection
}
