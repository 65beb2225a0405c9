/**
 * The dial-back check, by which a member finds out that its peers cannot reach it at the address that it
 * advertises.
 *
 * Gossip itself does not notice, because it also runs over the connections that the member dials. So the
 * member asks its gossip neighbours, or its `--join` addresses while it has none, to dial that address and to
 * report who responded. Each request has its own connection, because the pooled ones are keyed by the very
 * address that is being checked.
 */
import * as v from 'valibot'
import { isLocal } from '#base/io/net/transport.ts'
import { anySignal } from '#base/lib/abort.ts'
import { toHex, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { decodeUtf8Lossy } from '#base/lib/utf8-lossy.ts'
import { dial, type DialDeps } from '#cluster/net/dial.ts'
import type { Caller, ServerInfo } from '#cluster/net/handshake-machine.ts'
import type { PeerConnection } from '#cluster/net/heartbeat.ts'
import { GOSSIP_VERSIONS } from '#cluster/net/versions.ts'
import type { Conditions } from '#base/telemetry/conditions.ts'
import { parseGossip, text } from '#cluster/gossip/codec/facts.ts'
import type { MembershipView } from '#cluster/gossip/membership/membership-view.ts'
import { ignoreFault } from '#cluster/gossip/net/requests.ts'

/**
 * Time until a peer is asked again, by the outcome of the last check. A first failure is checked again soon,
 * because it may be due to a lost packet or a pause.
 */
const AGAIN_MS = { reached: 60_000, failedOnce: 1_000, failed: 5_000, noResponse: 10_000 }
/** Time limit for one connection of a check. It is longer than the peer's own dial can take. */
const RESPONSE_TIMEOUT_MS = 15_000
/** Maximum number of concurrent dials on behalf of other members. Further requests get no response. */
const DIALS_MAX = 16
const TEXT_CHARACTERS_MAX = 600
const INSTANCE_ID_BYTES = 8

/** The schema of a response: `reached <identity of the process that responded>`, or `failed <error>`. */
const responseSchema = v.pipe(text(TEXT_CHARACTERS_MAX), v.regex(/^(reached|failed) /))

export interface DialBackDeps extends Pick<DialDeps, 'transport' | 'clock' | 'random'> {
  readonly secret: string | undefined
  readonly membership: MembershipView
  readonly conditions: Conditions<'member/unreachable'>
  /** Returns the addresses of the members to ask. */
  readonly candidates: () => readonly string[]
}

/** The state of the checks through one peer. */
interface Check {
  /** When to ask the peer again. */
  readonly dueMs: number
  /** How many times in a row the peer has failed to reach this member. */
  readonly failures: number
  readonly failure?: { readonly from: string; readonly error: string }
}

export class DialBack {
  readonly #deps: DialBackDeps
  readonly #instanceId: string

  readonly #checks = new Map<string, Check>()
  readonly #closing = new AbortController()
  #isAsking = false
  #dials = 0

  constructor(deps: DialBackDeps) {
    this.#deps = deps
    this.#instanceId = toHex(deps.random.bytes(INSTANCE_ID_BYTES))
  }

  /** Returns the identity that this process presents in the handshake: a random ID, its role and its name. */
  identity(): string {
    const { role, name } = this.#deps.membership.own.record
    return `${this.#instanceId} ${role} ${name}`
  }

  /** Returns who cannot reach this member and why, or undefined if no peer has failed twice in a row. */
  failure(): Check['failure'] {
    return [...this.#checks.values()].find(({ failures }) => failures > 1)?.failure
  }

  /**
   * Serves a connection that belongs to a check, and returns false for any other. A `dial-back` caller asks
   * this member to dial it, and a `probe` caller is a peer that dials back, for which the handshake is
   * enough.
   */
  accept(connection: PeerConnection, { role, name }: Caller): boolean {
    if (role !== 'dial-back' && role !== 'probe') return false

    connection.onMessage(() => connection.close(), 'borrowed', TEXT_CHARACTERS_MAX)
    if (role === 'dial-back') void this.#respond(connection, name)
    return true
  }

  /** Starts the most overdue check, unless one is already running. */
  tick(): void {
    if (this.#isAsking) return
    const { membership, clock, candidates } = this.#deps

    // If this member listens on a Unix socket, skip the peers on this machine, because they can always reach it.
    const wanted = candidates().filter((peer) => !(membership.self.startsWith('unix:') && isLocal(peer)))

    // Forget former candidates, except those with a failure, which are asked again until it clears.
    for (const [peer, { failures }] of this.#checks)
      if (failures === 0 && !wanted.includes(peer)) this.#checks.delete(peer)

    const dueMs = (peer: string): number => this.#checks.get(peer)?.dueMs ?? 0
    const [next] = [...wanted, ...this.#checks.keys()].sort((a, b) => dueMs(a) - dueMs(b))
    if (next !== undefined && dueMs(next) <= clock.nowMs()) void this.#check(next)
  }

  close(): void {
    this.#closing.abort()
  }

  /** Runs one check through `peer`, records the outcome, and updates the `member/unreachable` condition. */
  async #check(peer: string): Promise<void> {
    const { membership, clock, conditions } = this.#deps
    this.#isAsking = true
    const outcome = await this.#ask(peer).catch(ignoreFault)
    this.#isAsking = false
    if (this.#closing.signal.aborted) return

    if (outcome === undefined || outcome === 'reached') {
      this.#checks.set(peer, { dueMs: clock.nowMs() + AGAIN_MS[outcome ?? 'noResponse'], failures: 0 })
    } else {
      const failures = (this.#checks.get(peer)?.failures ?? 0) + 1
      const dueMs = clock.nowMs() + (failures === 1 ? AGAIN_MS.failedOnce : AGAIN_MS.failed)
      this.#checks.set(peer, { dueMs, failures, failure: outcome })
    }

    const failure = this.failure()
    conditions.set('member/unreachable', failure !== undefined, { address: membership.self, ...failure })
  }

  /**
   * Asks a peer to dial this member's advertised address, and returns `reached` or the reason for the
   * failure.
   *
   * @throws Fault if the peer does not respond
   */
  async #ask(peer: string): Promise<'reached' | NonNullable<Check['failure']>> {
    const { response, host } = await this.#call(peer, 'dial-back', async (connection, host) => ({
      host,
      response: await receiveOne(connection),
    }))
    const [, outcome, detail = ''] = /^(\w+) (.*)$/.exec(parseGossip(responseSchema, response)) ?? []
    const asked = identityOf(host)

    // The check passes if the peer reached this process. Also report no failure if the peer is this process itself,
    // under another address, because such a check proves nothing.
    const own = this.identity()
    if (detail === own || asked === own) return 'reached'

    const error =
      outcome === 'failed' ? detail : `another process responds at this address: ${nameIn(detail)}`
    return { from: `${nameIn(asked)} (${peer})`, error }
  }

  /** Dials `address` on behalf of the member that advertises it, and sends that member the outcome. */
  async #respond(connection: PeerConnection, address: string): Promise<void> {
    if (this.#dials >= DIALS_MAX) return connection.close()

    this.#dials++
    const probe = this.#call(address, 'probe', async (_, host) => `reached ${identityOf(host)}`)
    const response = await probe.catch((error: unknown) => {
      if (!(error instanceof Fault)) throw error
      return `failed ${error.message}`
    })
    this.#dials--

    if (!this.#closing.signal.aborted) connection.send(utf8(response.slice(0, TEXT_CHARACTERS_MAX)))
    connection.close()
  }

  /**
   * Opens a connection for the duration of `use`. It is left out of the table in which the process reports
   * the health of its connections.
   */
  async #call<T>(
    address: string,
    role: 'dial-back' | 'probe',
    use: (connection: PeerConnection, host: ServerInfo) => Promise<T>,
  ): Promise<T> {
    const { transport, clock, random, secret, membership } = this.#deps
    const { self: name, cluster } = membership
    const done = new AbortController()
    const timer = clock.after(RESPONSE_TIMEOUT_MS, () => done.abort())

    try {
      return await dial(
        { address, role, name, cluster, secret, service: 'gossip', versions: GOSSIP_VERSIONS },
        { transport, clock, random, take: use },
        anySignal(this.#closing.signal, done.signal),
      )
    } finally {
      timer.cancel()
      done.abort()
    }
  }
}

/** Resolves to the first message on a connection, as text. @throws Fault net/lost */
function receiveOne(connection: PeerConnection): Promise<string> {
  const { promise, resolve, reject } = Promise.withResolvers<string>()
  connection.onMessage((bytes) => resolve(decodeUtf8Lossy(bytes)), 'borrowed', 4 * TEXT_CHARACTERS_MAX)
  connection.onLost(() => reject(new Fault('net/lost', `${connection.peer} closed the connection`)))
  return promise
}

/** Returns the identity that a process presented in its handshake. @throws Fault member/malformed */
function identityOf({ about }: ServerInfo): string {
  return parseGossip(text(TEXT_CHARACTERS_MAX), decodeUtf8Lossy(about))
}

/** Returns the role and name in an identity, without the random ID. */
function nameIn(identity: string): string {
  return identity.slice(identity.indexOf(' ') + 1)
}
