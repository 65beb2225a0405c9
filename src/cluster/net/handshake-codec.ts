/**
 * The wire format of the handshake between the processes of a cluster (docs/internals/handshake.md).
 *
 * There are four messages. The *caller*, which has dialled, sends a hello that names a *service*, one of the
 * protocols that the port offers. The server sends a challenge, the caller a proof, and the server a welcome
 * with its own proof. Both ends thereby prove that they know the cluster secret without sending it. Either
 * end may send a rejection instead of its next message.
 *
 * Each message is a kind byte followed by length-prefixed fields, so a transcript is unambiguous.
 */
import { concatBytes, fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { HELLO_VERSION, HANDSHAKE_VERSIONS, isWithin, rangeText, type Versions } from './versions.ts'

export const NONCE_BYTES = 32
const MAC_BYTES = 32
const NAME_BYTES_MAX = 255

export interface Hello {
  readonly kind: 'hello'
  /** The caller's role, such as `master`, `replica`, `gateway` or `operator`. */
  readonly role: string
  /** The caller's name, for logs. */
  readonly name: string
  /** The caller's cluster, or an empty string if it does not know it yet. */
  readonly cluster: string
  readonly service: string
  readonly versions: Versions
  readonly nonce: Uint8Array
}

export interface Welcome {
  readonly kind: 'welcome'
  readonly mac: Uint8Array
  readonly name: string
  /** The server's cluster, or an empty string if it does not know it yet. */
  readonly cluster: string
  /** The first message of the service's own protocol. */
  readonly about: Uint8Array
}

export type HandshakeMessage =
  | Hello
  /** `version` is the newest one that both ends support. */
  | { readonly kind: 'challenge'; readonly version: number; readonly nonce: Uint8Array }
  | { readonly kind: 'proof'; readonly mac: Uint8Array }
  | Welcome
  | { readonly kind: 'rejected'; readonly code: string; readonly message: string }

const KINDS = ['hello', 'challenge', 'proof', 'welcome', 'rejected'] as const
const MAGIC = 'drover'

export function encodeHandshake(message: HandshakeMessage): Uint8Array {
  const kind = Uint8Array.of(KINDS.indexOf(message.kind))
  return concatBytes(kind, ...fieldsOf(message).flatMap((field) => [u16(field.length), field]))
}

function fieldsOf(message: HandshakeMessage): readonly Uint8Array[] {
  switch (message.kind) {
    case 'hello': {
      const { role, name, cluster, service, versions, nonce } = message
      const texts = [role, name, cluster, service].map(utf8)
      return [utf8(MAGIC), u16(HELLO_VERSION), ...texts, u16(versions.from), u16(versions.to), nonce]
    }
    case 'challenge':
      return [u16(message.version), message.nonce]
    case 'proof':
      return [message.mac]
    case 'welcome':
      return [message.mac, utf8(message.name), utf8(message.cluster), message.about]
    case 'rejected':
      return [utf8(message.code), utf8(message.message)]
  }
}

/**
 * Decodes one handshake message.
 *
 * @throws Fault handshake/protocol, handshake/version
 */
export function decodeHandshake(bytes: Uint8Array): HandshakeMessage {
  const fields = new Fields(bytes)
  const message = messageFrom(fields, KINDS[bytes[0] ?? KINDS.length])
  fields.end()
  return message
}

function messageFrom(fields: Fields, kind: HandshakeMessage['kind'] | undefined): HandshakeMessage {
  switch (kind) {
    case 'hello':
      return helloFrom(fields)
    case 'challenge':
      return { kind, version: fields.number(), nonce: fields.exactly(NONCE_BYTES) }
    case 'proof':
      return { kind, mac: fields.exactly(MAC_BYTES) }
    case 'welcome': {
      const mac = fields.exactly(MAC_BYTES)
      return { kind, mac, name: fields.name(), cluster: fields.name(), about: fields.next() }
    }
    case 'rejected':
      return { kind, code: fields.name(), message: decodePeerText(fields.next()) }
    default:
      throw malformed()
  }
}

function helloFrom(fields: Fields): Hello {
  if (fields.name() !== MAGIC) throw malformed()
  const theirs = fields.number()
  if (!isWithin(theirs, HANDSHAKE_VERSIONS))
    throw new Fault(
      'handshake/version',
      `the caller uses handshake version ${theirs}, but the server supports ${rangeText(HANDSHAKE_VERSIONS)}: upgrade the older one`,
      { theirs, ours: HANDSHAKE_VERSIONS },
    )

  return {
    kind: 'hello',
    role: fields.name(),
    name: fields.name(),
    cluster: fields.name(),
    service: fields.name(),
    versions: { from: fields.number(), to: fields.number() },
    nonce: fields.exactly(NONCE_BYTES),
  }
}

/**
 * Computes the MAC with which one end proves that it knows the secret.
 *
 * The key has a fixed length and comes first, which makes a sound MAC from a sponge hash. The side's name
 * prevents reflecting a proof back to its sender. The transcript contains both nonces, so a proof cannot be
 * replayed in another session.
 *
 * @param side who proves it: the handshake's caller, its server (`host`), or an operator who signs an HTTP
 * request
 * @param transcript all messages before this proof, then the fields that it authenticates
 */
export function proofOf(
  side: 'caller' | 'host' | 'operator',
  secret: string | undefined,
  transcript: readonly Uint8Array[],
): Uint8Array {
  const key = keccak256(utf8(`drover handshake\n${secretsIn(secret)[0]}`))
  return keccak256(concatBytes(key, utf8(side), ...transcript))
}

/**
 * Splits a configured secret into its lines. During a rotation there are several: a caller proves the first,
 * and a server accepts any of them.
 */
export function secretsIn(text = ''): string[] {
  const secrets = text.split(/\s*\n\s*/).filter((line) => line !== '')
  return secrets.length > 0 ? secrets : [text]
}

/** Compares two proofs in constant time. */
export function isSameProof(a: Uint8Array, b: Uint8Array): boolean {
  let difference = a.length ^ b.length
  for (let i = 0; i < MAC_BYTES; i++) difference |= (a[i] ?? 0) ^ (b[i] ?? 0)
  return difference === 0
}

function u16(value: number): Uint8Array {
  return Uint8Array.of(value >>> 8, value & 0xff)
}

export function malformed(): Fault {
  return new Fault(
    'handshake/protocol',
    'invalid handshake: the peer is not a Drover process of a compatible release. Check the address and both releases',
  )
}

/**
 * Decodes text from an untrusted peer.
 *
 * @throws Fault handshake/protocol if the bytes are not UTF-8, or contain control characters that could manipulate
 *   a terminal that displays the log
 */
export function decodePeerText(bytes: Uint8Array): string {
  let text: string
  try {
    text = fromUtf8(bytes)
  } catch {
    throw malformed()
  }
  if (/\p{Cc}/u.test(text)) throw malformed()
  return text
}

/** Reads the fields of one message in order. */
class Fields {
  readonly #bytes: Uint8Array
  #at = 1

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes
  }

  /** Returns a copy of the next field, which is preceded by its length as a big-endian u16. */
  next(): Uint8Array {
    const high = this.#bytes[this.#at]
    const low = this.#bytes[this.#at + 1]
    if (high === undefined || low === undefined) throw malformed()

    const from = this.#at + 2
    this.#at = from + ((high << 8) | low)
    if (this.#at > this.#bytes.length) throw malformed()
    return this.#bytes.slice(from, this.#at)
  }

  exactly(length: number): Uint8Array {
    const field = this.next()
    if (field.length !== length) throw malformed()
    return field
  }

  number(): number {
    const [high = 0, low = 0] = this.exactly(2)
    return (high << 8) | low
  }

  name(): string {
    const field = this.next()
    if (field.length > NAME_BYTES_MAX) throw malformed()
    return decodePeerText(field)
  }

  /** Checks that no bytes follow the last field. */
  end(): void {
    if (this.#at !== this.#bytes.length) throw malformed()
  }
}
