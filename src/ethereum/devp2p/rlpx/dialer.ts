/**
 * RLPx transport over TCP: encrypted, authenticated frames of one message each (devp2p, rlpx.md, "Framing").
 * The socket is read only while `receive` is waiting, so a peer cannot exhaust memory.
 */
import { createCipheriv, timingSafeEqual } from 'node:crypto'
import { connect, type Socket } from 'node:net'
import snappy from 'snappyjs'
import { concatBytes } from '#base/lib/bytes.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { PeerConnection, PeerDialer } from '#base/io/net/peer.ts'
import { limitConnectTime } from '#base/io/node/net/foreign-socket.ts'
import { createResolver, lookupOptions } from '#base/io/node/net/resolver.ts'
import {
  protocolFault,
  keyPair,
  type IncrementalHash,
  type Secrets,
  initiateHandshake,
  type Wire,
  xor,
} from './handshake.ts'

/** Maximum uncompressed message size (EIP-706). */
const MESSAGE_BYTES_MAX = 2 ** 24
/** Requests are small, so the send buffer exceeds this only if the peer has stopped reading. */
const UNSENT_BYTES_MAX = 2 ** 20
const BLOCK_BYTES = 16
/** The RLP of [capability id, context id], which are always zero. */
const HEADER_DATA = [0xc2, 0x80, 0x80]
const RLP_ZERO = 0x80
const DISCONNECT = 1

/**
 * Creates a dialer that opens outbound RLPx connections. `dial` and its connections throw Fault peer/lost or
 * peer/protocol.
 *
 * @param secret the dialer's own secp256k1 private key, 32 bytes
 * @param keccak creates an incremental Keccak-256 hasher
 */
export function createPeerDialer(secret: Uint8Array, keccak: () => IncrementalHash): PeerDialer {
  const own = keyPair(secret)
  const lookup = lookupOptions(createResolver())
  return {
    id: own.getPublicKey().subarray(1),
    async dial({ id, host, port }, signal) {
      const socket = limitConnectTime(connect({ host, port, signal, noDelay: true, ...lookup }), host)
      const wire = wireOf(socket, `${host}:${port}`)
      const secrets = await initiateHandshake({ own, remoteId: id }, wire, keccak)
      return { ...frames(wire, secrets), localHost: socket.localAddress }
    },
  }
}

/** Wraps a socket, whose `address` appears in errors. */
export function wireOf(socket: Socket, address: string): Wire {
  const chunks: AsyncIterator<Buffer> = socket[Symbol.asyncIterator]()
  const lost = (reason: string, localHost?: string): never => {
    const detail = localHost === undefined ? { address } : { address, localHost }
    throw new Fault('peer/lost', `connection to P2P port ${address} failed: ${reason}`, detail)
  }

  // Note our address at once, because a closed socket has none.
  let localHost: string | undefined
  socket.once('connect', () => (localHost = socket.localAddress))
  const failed = (error: NodeJS.ErrnoException): never =>
    lost(messageOf(error), error.code === 'ECONNRESET' || error.code === 'EPIPE' ? localHost : undefined)
  socket.on('error', () => {}) // the next read reports it
  let rest: Buffer = Buffer.alloc(0)

  return {
    write(bytes) {
      if (socket.writableLength > UNSENT_BYTES_MAX) socket.destroy(new Error('peer is not reading'))
      else socket.write(bytes)
    },
    async read(length) {
      const parts = [rest]
      for (let have = rest.length; have < length;) {
        const next = await chunks.next().catch(failed)
        if (next.done === true) return lost('closed by peer', localHost)
        parts.push(next.value)
        have += next.value.length
      }

      const all = parts.length === 1 ? rest : Buffer.concat(parts)
      rest = all.subarray(length)
      return all.subarray(0, length)
    },
  }
}

/** Sends and receives messages after the handshake. */
export function frames(wire: Wire, secrets: Secrets): PeerConnection {
  const egress = direction(secrets, secrets.egress)
  const ingress = direction(secrets, secrets.ingress)

  /** Reads `length` encrypted bytes and their MAC, verifies the MAC, and returns the decrypted bytes. */
  const readVerified = async (length: number, macOf: (text: Uint8Array) => Uint8Array): Promise<Buffer> => {
    const bytes = await wire.read(length + BLOCK_BYTES)
    const text = bytes.subarray(0, length)
    if (!timingSafeEqual(macOf(text), bytes.subarray(length))) throw protocolFault('frame has an invalid MAC')
    return ingress.crypt(text)
  }

  return {
    send({ code, data }) {
      // Every message after the Hello is compressed (EIP-706).
      const isHello = egress.messages === 0
      egress.messages++
      const payload = isHello ? data : snappy.compress(data)

      // The header begins with the frame's size in three bytes. The frame is the RLP of the code, and the payload.
      const header = Buffer.alloc(BLOCK_BYTES)
      header.writeUIntBE(1 + payload.length, 0, 3)
      header.set(HEADER_DATA, 3)
      const frame = new Uint8Array(padded(1 + payload.length))
      frame[0] = code === 0 ? RLP_ZERO : code
      frame.set(payload, 1)

      const headerText = egress.crypt(header)
      const frameText = egress.crypt(frame)
      wire.write(concatBytes(headerText, egress.headerMac(headerText), frameText, egress.frameMac(frameText)))
    },
    async receive() {
      const size = (await readVerified(BLOCK_BYTES, ingress.headerMac)).readUIntBE(0, 3)
      if (size === 0) throw protocolFault('empty frame')
      const frame = await readVerified(padded(size), ingress.frameMac)

      const payload = new Uint8Array(frame.buffer, frame.byteOffset + 1, size - 1)
      const code = frame[0] === RLP_ZERO ? 0 : (frame[0] as number)

      // The Hello is not compressed, and some nodes do not compress a Disconnect either. A compressed Disconnect with a
      // reason has at least three bytes.
      const isHello = ingress.messages === 0
      ingress.messages++
      const isPlain = isHello || (code === DISCONNECT && payload.length < 3)
      return { code, data: isPlain ? payload : uncompress(payload) }
    },
  }
}

/** Creates the cipher and MAC state for one direction (rlpx.md, "MAC"). */
function direction({ aes, mac }: Secrets, hash: IncrementalHash) {
  const stream = createCipheriv('aes-256-ctr', aes, new Uint8Array(BLOCK_BYTES))
  const block = createCipheriv('aes-256-ecb', mac, null)

  const digest = (): Uint8Array => hash.digest().subarray(0, BLOCK_BYTES)
  const headerMac = (seed: Uint8Array): Uint8Array => {
    hash.update(xor(block.update(digest()), seed))
    return digest()
  }

  return {
    messages: 0,
    crypt: (bytes: Uint8Array): Buffer => stream.update(bytes),
    headerMac,
    frameMac: (text: Uint8Array): Uint8Array => {
      hash.update(text)
      return headerMac(digest())
    },
  }
}

function uncompress(payload: Uint8Array): Uint8Array {
  try {
    return snappy.uncompress(payload, MESSAGE_BYTES_MAX)
  } catch (cause) {
    throw protocolFault(`cannot decompress message (${messageOf(cause)})`, cause)
  }
}

function padded(length: number): number {
  return Math.ceil(length / BLOCK_BYTES) * BLOCK_BYTES
}
