/**
 * Low-level client of etcd's JSON API, with failover between members. The API encodes bytes as base64 and
 * 64-bit integers as strings, and omits empty fields.
 */
import { fromUtf8, utf8 } from '#lib/bytes.ts'
import { Fault, faultCode } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { EtcdGateway } from '#control/etcd-gateway.ts'

export interface EtcdKeyValue {
  readonly key: string
  readonly value?: string
  readonly mod_revision: string
}

/** The fields that Drover reads, across all response types. */
export interface EtcdResponse {
  readonly header?: { readonly revision: string }
  readonly kvs?: readonly EtcdKeyValue[]
  readonly responses?: readonly { readonly response_range?: EtcdResponse }[]
  readonly TTL?: string
  readonly events?: readonly { readonly type?: 'DELETE'; readonly kv: EtcdKeyValue }[]
  readonly created?: boolean
  readonly canceled?: boolean
  readonly compact_revision?: string
}

/** gRPC status codes. */
export const [NOT_FOUND, UNAVAILABLE] = [5, 14]
const EXHAUSTED = 8
const [CANCELLED, UNKNOWN, DEADLINE, INTERNAL] = [1, 2, 4, 13]
const TRANSIENT_CODES = [CANCELLED, UNKNOWN, DEADLINE, EXHAUSTED, INTERNAL, UNAVAILABLE]

/** Any etcd member accepts any call, so this client sticks to one member until it fails. */
export class EtcdApi {
  readonly #addresses: readonly string[]
  readonly #deps: { readonly gateway: EtcdGateway; readonly clock: Clock }
  #failovers = 0
  #isClosed = false

  constructor(addresses: readonly string[], deps: { readonly gateway: EtcdGateway; readonly clock: Clock }) {
    this.#addresses = addresses
    this.#deps = deps
  }

  /** Number of times that the client has moved on to the next member. */
  get failovers(): number {
    return this.#failovers
  }

  /**
   * Makes one attempt at a call.
   *
   * @returns the response, or undefined if the call refers to a lease that has ended.
   * @throws Fault net/*, control/no-leader, control/full, control/etcd
   */
  async call(path: string, body: object, timeoutMs: number): Promise<EtcdResponse | undefined> {
    const [stop, failovers] = [new AbortController(), this.#failovers]
    const timer = this.#deps.clock.after(timeoutMs, () => stop.abort())
    try {
      const responses: (EtcdResponse | undefined)[] = []
      for await (const response of this.stream(path, body, stop.signal)) responses.push(response)
      if (responses.length === 0) throw new Fault('net/lost', 'etcd ended the call without a response')
      return responses[0]
    } catch (error) {
      if (failovers === this.#failovers) this.#failovers++
      if (faultCode(error) === 'net/response-too-large')
        throw new Fault('control/too-many', 'the list is too long: use a longer prefix')
      throw error
    } finally {
      timer.cancel()
    }
  }

  async *stream(path: string, body: object, signal: AbortSignal): AsyncGenerator<EtcdResponse | undefined> {
    if (this.#isClosed) throw new Fault('scope/closed', 'control store client is closed')
    const address = this.#addresses[this.#failovers % this.#addresses.length] as string
    for await (const document of this.#deps.gateway.post(address, { path, body }, signal))
      yield parseResponse(document, address)
  }

  close(): void {
    this.#isClosed = true
    this.#deps.gateway.close()
  }
}

/** Unwraps a response document. Streams wrap responses in `result` and errors in `error`. */
function parseResponse(document: unknown, address: string): EtcdResponse | undefined {
  const wrapped = (document ?? {}) as { result?: object; error?: object }
  const response: EtcdResponse & { code?: number; message?: string } =
    wrapped.result ?? wrapped.error ?? wrapped
  if (response.header !== undefined) return response
  const { code = 0, message = 'unexpected response, expected the format of etcd 3.6' } = response
  if (code === NOT_FOUND && message.includes('lease')) return undefined
  const description = `etcd at ${address} returned an error: ${message}`
  if (message.includes('space exceeded')) throw new Fault('control/full', description)
  throw TRANSIENT_CODES.includes(code)
    ? new Fault('control/no-leader', description)
    : new Fault('control/etcd', description)
}

const latin1 = (text: string): string =>
  /^[ -~]*$/.test(text) ? text : Array.from(utf8(text), (byte) => String.fromCharCode(byte)).join('')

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
