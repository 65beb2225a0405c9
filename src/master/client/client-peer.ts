/**
 * The master's snap/1 connection to the P2P port of its own node, whose address it takes from
 * `admin_nodeInfo`. The connection is opened by the first request. It is closed when idle, because it occupies a
 * peer slot and receives the node's transaction broadcasts.
 */
import type { RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { CHECK_FILTERS, dialClient, refusalIn } from '#ethereum/devp2p/dial-client.ts'
import { ownEnode } from '#ethereum/devp2p/enode.ts'
import { dialSnap, type OwnChain, type SnapRequester } from '#ethereum/devp2p/peer.ts'
import { anySignal } from '#base/lib/abort.ts'
import { Backoff } from '#base/lib/backoff.ts'
import { Fault } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { PeerDialer } from '#base/io/net/peer.ts'
import type { ExecutionClient } from './client.ts'
import { trustPeer } from './trust-peer.ts'

/** The connection closes after this time without a request. */
const IDLE_MS = 120_000
/**
 * The backoff after a failed dial, during which requests fail at once. geth accepts one connection in 30 s
 * from a public address, but rejected attempts do not extend that time, so the backoff can be shorter.
 */
const REDIAL = { minMs: 500, maxMs: 8_000 }

/** The advice that is appended to an error's message. `OPEN_THE_PORT` is the default. */
const REMEDIES: Readonly<Partial<Record<FaultCode, string>>> = {
  'peer/address': 'Run a node that has a P2P port, and connect to it over IPC or enable its admin API',
  'peer/full': 'Free a peer slot, or let the master call admin_addTrustedPeer',
  'peer/no-snap': "Enable the node's snap server, if it has one",
}
const OPEN_THE_PORT = 'Let the master reach that port: check the firewall and published ports'
/** The advice if the node has closed the connection during the handshake. */
const STOP_FILTERING = `Let the master call admin_addTrustedPeer, or ${CHECK_FILTERS}`

export interface ClientPeerOptions {
  readonly dialer: PeerDialer
  /** The host at which the master reaches the node. It is tried before the host that the node advertises. */
  readonly clientHost: string
  /** Makes a failed dial final. */
  readonly dialsOnce?: boolean
}

interface ClientPeerDeps {
  readonly clock: Clock
  readonly log: Logger
  readonly peer?: ClientPeerOptions | undefined
}

interface Connection {
  readonly opened: Promise<SnapRequester>
  readonly closed: AbortController
  /** Whether a request on this connection has received a response. */
  hasWorked: boolean
}

/** Sends snap requests to the node, and dials it when there is no connection. */
export class ClientPeer {
  readonly #client: ExecutionClient
  readonly #deps: ClientPeerDeps
  readonly #lifetime: AbortSignal
  readonly #backoff = new Backoff(REDIAL)

  #connection: Connection | undefined
  #firstDial: Promise<unknown> | undefined
  /** The last failure, which requests throw again until `untilMs`. */
  #failure: { readonly fault: Fault; readonly untilMs: number } | undefined
  #idle: Timer | undefined

  constructor(client: ExecutionClient, deps: ClientPeerDeps, lifetime: AbortSignal) {
    this.#client = client
    this.#deps = deps
    this.#lifetime = lifetime
  }

  /** The outcome of the first dial, with the errors of `dialSnap`. It is undefined before the first request. */
  get firstDial(): Promise<unknown> | undefined {
    return this.#firstDial
  }

  /**
   * Sends a snap request. If a connection that used to work is lost, as after a restart of the node, the request is
   * repeated on a new one.
   *
   * @param header the block to announce as the latest, if a connection must be opened
   * @throws Fault peer/*, whose message says what to do; and the errors of ExecutionClient.request
   */
  async request(
    header: OwnChain['header'],
    what: Parameters<SnapRequester>[0],
    fields: readonly RlpItem[],
  ): ReturnType<SnapRequester> {
    for (let attempt = 1; ; attempt++) {
      const connection = this.#connect(header)
      try {
        const response = await (await connection.opened)(what, fields)
        connection.hasWorked = true
        this.#backoff.reset()
        return response
      } catch (error) {
        const isCurrent = this.#connection === connection
        if (isCurrent) this.#connection = undefined
        connection.closed.abort()

        if (!(error instanceof Fault) || !/^(peer|chain)\//.test(error.code)) throw error
        if (connection.hasWorked && attempt === 1) continue

        // Remember the failure, so that further requests do not dial until the backoff has passed.
        const fault = withRemedy(error)
        if (isCurrent) {
          const pauseMs = this.#deps.peer?.dialsOnce ? Number.POSITIVE_INFINITY : this.#backoff.nextMs()
          this.#failure = { fault, untilMs: this.#deps.clock.nowMs() + pauseMs }
        }
        throw fault
      }
    }
  }

  /** Returns the current connection, or dials a new one, and restarts the idle timer. */
  #connect(header: OwnChain['header']): Connection {
    const { clock } = this.#deps
    this.#lifetime.throwIfAborted()

    if (this.#connection === undefined) {
      if (this.#failure !== undefined && clock.nowMs() < this.#failure.untilMs) throw this.#failure.fault

      const closed = new AbortController()
      const signal = anySignal(this.#lifetime, closed.signal)
      signal.addEventListener('abort', () => this.#idle?.cancel())
      this.#connection = { opened: this.#dial(header, signal), closed, hasWorked: false }
      this.#firstDial ??= this.#connection.opened
    }

    this.#idle?.cancel()
    this.#idle = clock.after(IDLE_MS, () => {
      this.#connection?.closed.abort()
      this.#connection = undefined
    })
    return this.#connection
  }

  async #dial(header: OwnChain['header'], signal: AbortSignal): Promise<SnapRequester> {
    const { clock, log, peer } = this.#deps

    const info = peer && (await this.#client.request('admin_nodeInfo', []))
    const enode =
      info && 'result' in info ? (info.result as { readonly enode?: unknown } | null)?.enode : undefined

    if (peer === undefined || typeof enode !== 'string')
      throw new Fault(
        'peer/address',
        'its address is unknown, because the node does not serve admin_nodeInfo',
      )

    return dialClient(enode, peer.clientHost, {
      dial: async (address) => {
        // Do not compare the genesis, because the node's key already identifies it.
        const sendRequest = await dialSnap(address, { dialer: peer.dialer, clock, chain: { header } }, signal)
        log.info('connected to P2P port of node', { address: `${address.host}:${address.port}` })
        return sendRequest
      },
      admit: async ({ localHost }) => {
        const own = ownEnode(peer.dialer.id, localHost)
        const rejected = await trustPeer(this.#client, own)
        if (rejected !== undefined)
          throw new Fault('peer/full', `it has no free peer slot, and rejects ${rejected}`)

        log.info('node has refused a P2P connection; added this master as a trusted peer', { enode: own })
      },
    })
  }
}

/** Wraps a fault in a `peer/` fault whose message says what the operator should do. */
function withRemedy(cause: Fault): Fault {
  const code: FaultCode = cause.code.startsWith('peer/') ? cause.code : 'peer/protocol'
  const remedy = REMEDIES[code] ?? (refusalIn(cause) ? STOP_FILTERING : OPEN_THE_PORT)
  const message = `the node's P2P port is not available: ${cause.message}. ${remedy}`
  return new Fault(code, message, cause.detail, { cause })
}
