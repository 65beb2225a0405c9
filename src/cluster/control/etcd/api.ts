/**
 * Low-level client of etcd's JSON API, with failover between members. The API encodes bytes as base64 and
 * 64-bit integers as strings, and omits empty fields.
 */
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import { afterGrace } from '#base/io/pauses.ts'
import type { PeerTable } from '#cluster/net/peers.ts'
import type { EtcdGateway } from '#cluster/control/etcd-gateway.ts'
import { type EtcdMember, EtcdMembers } from './members.ts'
import { type EtcdResponse, parseResponse } from './responses.ts'

/**
 * The minimum timeout of a call, as a multiple of the timeout for one round trip to the member. A call takes
 * one round trip to the member, and another from there to a quorum.
 */
const CALL_TIMEOUTS = 2

export interface EtcdDeps {
  readonly gateway: EtcdGateway
  readonly clock: Clock
  /**
   * If set, each etcd member is listed in this table, in which the process reports the health of its
   * connections.
   */
  readonly peers?: PeerTable | undefined
}

type Request = Parameters<EtcdGateway['post']>[1]

/** Sends calls to etcd. Any member accepts any call, so this client uses one member until it fails. */
export class EtcdApi {
  readonly #members: EtcdMembers
  readonly #deps: EtcdDeps

  constructor(
    { addresses, namespace }: { readonly addresses: readonly string[]; readonly namespace: string },
    deps: EtcdDeps,
  ) {
    this.#deps = deps

    // Probe with a serializable read, which the member serves locally, but rejects if it has no leader.
    const probe = {
      path: 'kv/range',
      body: { key: toEtcd(`${namespace}/`), serializable: true },
      needsLeader: true,
    }
    this.#members = new EtcdMembers(addresses, {
      ...deps,
      probe: (member, timeoutMs) => this.#callAt(member, probe, timeoutMs),
    })
  }

  /** Number of times that the member in use has failed. */
  get failovers(): number {
    return this.#members.failovers
  }

  /**
   * Makes one attempt at a call. A distant member gets more time than `timeoutMs`.
   *
   * @returns the response, or undefined if the call refers to a lease that has ended, or to a compacted revision.
   * @throws Fault net/*, control/no-leader, control/full, control/store-mismatch, control/etcd
   */
  async call(path: string, body: object, timeoutMs: number): Promise<EtcdResponse | undefined> {
    const member = this.#members.current()
    const { roundTrip } = member
    const neededMs = roundTrip.smoothedMs() === undefined ? 0 : CALL_TIMEOUTS * roundTrip.timeoutMs()
    const needsLeader = !('serializable' in body && body.serializable)

    try {
      return await this.#callAt(member, { path, body, needsLeader }, Math.max(timeoutMs, neededMs))
    } catch (error) {
      this.#members.failed(member)
      if (faultCode(error) === 'net/response-too-large')
        throw new Fault('control/too-many', 'the list is too long: use a longer prefix')
      throw error
    }
  }

  /** Yields the responses to a streaming call, until `stop` is aborted or the member goes down. */
  stream(path: string, body: object, stop: AbortController): AsyncGenerator<EtcdResponse | undefined> {
    return this.#post(this.#members.current(), { path, body, needsLeader: true }, stop)
  }

  close(): void {
    this.#members.close()
    this.#deps.gateway.close()
  }

  async #callAt(member: EtcdMember, request: Request, timeoutMs: number): Promise<EtcdResponse | undefined> {
    const stop = new AbortController()
    const timer = afterGrace(this.#deps.clock, timeoutMs, () => stop.abort())

    try {
      const responses: (EtcdResponse | undefined)[] = []
      for await (const response of this.#post(member, request, stop)) responses.push(response)
      if (responses.length === 0) throw new Fault('net/lost', 'etcd ended the call without a response')
      return responses[0]
    } finally {
      timer.cancel()
    }
  }

  async *#post(
    { address, requests }: EtcdMember,
    request: Request,
    stop: AbortController,
  ): AsyncGenerator<EtcdResponse | undefined> {
    requests.add(stop)
    try {
      for await (const document of this.#deps.gateway.post(address, request, stop.signal))
        yield parseResponse(document, address)
    } finally {
      requests.delete(stop)
    }
  }
}

/** Returns a string with one character for each UTF-8 byte of `text`, as `btoa` requires. */
const latin1 = (text: string): string =>
  /^[ -~]*$/.test(text) ? text : Array.from(utf8(text), (byte) => String.fromCharCode(byte)).join('')

/** Encodes a key or value as base64. */
export function toEtcd(text: string): string {
  return btoa(latin1(text))
}

/** Decodes a base64 key or value. @throws Fault control/etcd if it is not UTF-8 */
export function fromEtcd(base64 = ''): string {
  try {
    return fromUtf8(Uint8Array.from(atob(base64), (char) => char.charCodeAt(0)))
  } catch (cause) {
    throw new Fault(
      'control/etcd',
      "invalid UTF-8 in etcd: another program has written to Drover's keys",
      {},
      { cause },
    )
  }
}

/** Returns the etcd range of all keys with a prefix. Byte 255 never occurs in UTF-8, so it ends the range. */
export function rangeOf(prefix: string): { key: string; range_end: string } {
  return { key: toEtcd(prefix), range_end: btoa(`${latin1(prefix)}\xff`) }
}
