/** Puts a simulated peer behind a real RLPx port on loopback, so that other processes can dial it. */
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { recoverPublicKeyAsync } from '@noble/secp256k1'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { frames, wireOf } from '#ethereum/devp2p/rlpx/dialer.ts'
import { decrypt, encrypt, keyPair, secretsOf, sharedSecret, xor } from '#ethereum/devp2p/rlpx/handshake.ts'
import type { PeerConnection, PeerDialer } from '#base/io/net/peer.ts'
import { concatBytes, toHex } from '#base/lib/bytes.ts'
import { KeccakStream } from '#ethereum/revm/keccak-stream.ts'

/** Relays the messages of each connection to a new connection of `peer`. */
export async function listenRlpx(peer: PeerDialer): Promise<{ readonly enode: string; stop(): void }> {
  const own = keyPair()
  const stopped = new AbortController()
  const relay = async (socket: Socket, signal: AbortSignal): Promise<void> => {
    const outer = await accept(socket, own)
    const inner = await peer.dial({ id: peer.id, host: '', port: 0 }, signal)
    const copy = async (from: PeerConnection, to: PeerConnection) => {
      for (;;) to.send(await from.receive())
    }
    await Promise.all([copy(outer, inner), copy(inner, outer)])
  }
  const server = createServer({ noDelay: true }, (socket) => {
    stopped.signal.addEventListener('abort', () => socket.destroy())
    relay(socket, stopped.signal).catch(() => socket.destroy())
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const { port } = server.address() as AddressInfo
  return {
    enode: `enode://${toHex(own.getPublicKey()).slice(4)}@127.0.0.1:${port}`,
    stop() {
      server.close()
      stopped.abort()
    },
  }
}

/** The recipient's side of the handshake (devp2p, rlpx.md). It expects the layout of Drover's own `auth`. */
async function accept(socket: Socket, own: ReturnType<typeof keyPair>): Promise<PeerConnection> {
  const wire = wireOf(socket, 'of the caller')
  const size = await wire.read(2)
  const auth = await wire.read(size.readUInt16BE())
  const body = decrypt(auth, size, own)
  const remoteId = body.subarray(71, 135)
  const remoteNonce = body.subarray(136, 168)
  const remoteEphemeral = await recoverPublicKeyAsync(
    concatBytes(body.subarray(68, 69), body.subarray(4, 68)),
    xor(sharedSecret(own, remoteId), remoteNonce),
    { prehash: false },
  )
  const ephemeral = keyPair()
  const nonce = randomBytes(32)
  const ack = encrypt(encodeRlp([ephemeral.getPublicKey().subarray(1), nonce, Uint8Array.of(4)]), remoteId)
  wire.write(ack)
  const { egress, ingress, ...keys } = secretsOf(
    ephemeral.computeSecret(remoteEphemeral),
    { auth: concatBytes(size, auth), ack, initiatorNonce: remoteNonce, recipientNonce: nonce },
    () => new KeccakStream(),
  )
  return frames(wire, { ...keys, egress: ingress, ingress: egress })
}
