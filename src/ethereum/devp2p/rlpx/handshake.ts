/** The initiator's side of the RLPx handshake (devp2p, rlpx.md, "Initial Handshake"; EIP-8). */
import {
  createCipheriv,
  createECDH,
  createHash,
  createHmac,
  type ECDH,
  randomBytes,
  timingSafeEqual,
} from 'node:crypto'
import { signAsync } from '@noble/secp256k1'
import { concatBytes } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'

/** An incremental Keccak-256 hasher that accepts more input after `digest`. Node.js does not provide one. */
export interface IncrementalHash {
  update(data: Uint8Array): this
  digest(): Uint8Array
}

/** The keys of a session, and the MAC state of each direction. */
export interface Secrets {
  readonly aes: Uint8Array
  readonly mac: Uint8Array
  readonly egress: IncrementalHash
  readonly ingress: IncrementalHash
}

/** A byte stream to the peer. `read` resolves with exactly `length` bytes. */
export interface Wire {
  write(bytes: Uint8Array): void
  read(length: number): Promise<Buffer>
}

/** The prefix of an uncompressed public key. A node ID is such a key without it. */
const UNCOMPRESSED = Uint8Array.of(4)
const VERSION = 4
/** EIP-8 requires at least this much padding, to distinguish the message from the older format. */
const PADDING_BYTES = 100
/** An ECIES message is: public key ‖ initialisation vector ‖ ciphertext ‖ tag. */
const KEY_BYTES = 65
const IV_BYTES = 16
const TAG_BYTES = 32

/** Creates a secp256k1 key pair from `secret`, or a random one. */
export function keyPair(secret: Uint8Array = randomBytes(32)): ECDH {
  const pair = createECDH('secp256k1')
  pair.setPrivateKey(secret)
  return pair
}

/**
 * Sends `auth`, reads `ack` and derives the session secrets.
 * @throws Fault peer/protocol, and the Faults of `wire`
 */
export async function initiateHandshake(
  { own, remoteId }: { readonly own: ECDH; readonly remoteId: Uint8Array },
  wire: Wire,
  keccak: () => IncrementalHash,
): Promise<Secrets> {
  const ephemeral = randomBytes(32)
  const nonce = randomBytes(32)
  const signed = await signAsync(xor(sharedSecret(own, remoteId), nonce), ephemeral, {
    prehash: false,
    format: 'recovered',
  })

  // Encode the RLP of [r ‖ s ‖ recovery id, public key, nonce, version] by hand, because all lengths are
  // fixed.
  const body = concatBytes(
    ...[Uint8Array.of(0xf8, 167, 0xb8, 65), signed.subarray(1), signed.subarray(0, 1)],
    ...[Uint8Array.of(0xb8, 64), own.getPublicKey().subarray(1)],
    ...[Uint8Array.of(0xa0), nonce, Uint8Array.of(VERSION)],
  )

  const auth = encrypt(concatBytes(body, randomBytes(PADDING_BYTES)), remoteId)
  wire.write(auth)

  const size = await wire.read(2)
  const ack = await wire.read(size.readUInt16BE())
  const remote = readAck(decrypt(ack, size, own))
  const sent = { auth, ack: concatBytes(size, ack), initiatorNonce: nonce, recipientNonce: remote.nonce }
  return secretsOf(sharedSecret(keyPair(ephemeral), remote.ephemeralId), sent, keccak)
}

/** Derives the initiator's session secrets from the secret of the ephemeral keys. */
export function secretsOf(
  agreed: Uint8Array,
  sent: Readonly<Record<'auth' | 'ack' | 'initiatorNonce' | 'recipientNonce', Uint8Array>>,
  keccak: () => IncrementalHash,
): Secrets {
  const hash = (a: Uint8Array, b: Uint8Array): Uint8Array => keccak().update(a).update(b).digest()
  const aes = hash(agreed, hash(agreed, hash(sent.recipientNonce, sent.initiatorNonce)))
  const mac = hash(agreed, aes)
  return {
    aes,
    mac,
    egress: keccak().update(xor(mac, sent.recipientNonce)).update(sent.auth),
    ingress: keccak().update(xor(mac, sent.initiatorNonce)).update(sent.ack),
  }
}

/** Parses an `ack` body: the RLP of [public key, nonce, version, …], followed by padding. */
function readAck(body: Uint8Array): { readonly ephemeralId: Uint8Array; readonly nonce: Uint8Array } {
  // Skip the list's header. Then expect a 64-byte string (0xb8, 64) and a 32-byte string (0xa0).
  const items = body.subarray(body[0] === 0xf8 ? 2 : 3)
  const isWellFormed = items.length >= 99 && items[0] === 0xb8 && items[1] === 64 && items[66] === 0xa0
  if (!isWellFormed) throw protocolFault('malformed handshake')
  return { ephemeralId: items.subarray(2, 66), nonce: items.subarray(67, 99) }
}

/** Encrypts a handshake message with ECIES, and puts its size before it. */
export function encrypt(plain: Uint8Array, remoteId: Uint8Array): Uint8Array {
  const oneTimeKey = keyPair()
  const size = Buffer.alloc(2)
  size.writeUInt16BE(KEY_BYTES + IV_BYTES + plain.length + TAG_BYTES)

  const iv = randomBytes(IV_BYTES)
  const { crypt, tag } = ecies(sharedSecret(oneTimeKey, remoteId), iv, size)
  const text = crypt(plain)
  return concatBytes(size, oneTimeKey.getPublicKey(), iv, text, tag(text))
}

/** Decrypts the handshake message that followed `size`. */
export function decrypt(message: Uint8Array, size: Uint8Array, own: ECDH): Uint8Array {
  if (message.length < KEY_BYTES + IV_BYTES + TAG_BYTES) throw protocolFault('handshake is too short')

  const iv = message.subarray(KEY_BYTES, KEY_BYTES + IV_BYTES)
  const text = message.subarray(KEY_BYTES + IV_BYTES, -TAG_BYTES)
  const { crypt, tag } = ecies(sharedSecret(own, message.subarray(1, KEY_BYTES)), iv, size)
  if (!timingSafeEqual(tag(text), message.subarray(-TAG_BYTES)))
    throw protocolFault('handshake has an invalid MAC')
  return crypt(text)
}

/**
 * Returns the cipher and the MAC function of one ECIES message. Their keys come from one round of the
 * concatenation KDF (NIST SP 800-56A).
 */
function ecies(agreed: Uint8Array, iv: Uint8Array, size: Uint8Array) {
  const keys = createHash('sha256')
    .update(Uint8Array.of(0, 0, 0, 1))
    .update(agreed)
    .digest()
  const tagKey = createHash('sha256').update(keys.subarray(16)).digest()
  return {
    crypt: (bytes: Uint8Array) => createCipheriv('aes-128-ctr', keys.subarray(0, 16), iv).update(bytes),
    tag: (text: Uint8Array) => createHmac('sha256', tagKey).update(iv).update(text).update(size).digest(),
  }
}

/** Computes the ECDH secret with the node that has this id. */
export function sharedSecret(own: ECDH, id: Uint8Array): Uint8Array {
  try {
    return own.computeSecret(concatBytes(UNCOMPRESSED, id))
  } catch (cause) {
    throw protocolFault('public key is not on the curve', cause)
  }
}

export function xor(a: Uint8Array, b: Uint8Array): Uint8Array {
  return a.map((byte, i) => byte ^ (b[i] as number))
}

export function protocolFault(what: string, cause?: unknown): Fault {
  return new Fault('peer/protocol', `RLPx protocol violation: ${what}`, {}, { cause })
}
