/**
 * A minimal devp2p peer that requests state from an execution client and serves nothing. Clients accept
 * snap/1 only together with eth, so it also performs the eth/69 handshake, as a node of the client's network
 * that has only the genesis block (devp2p: rlpx.md, caps/eth.md, caps/snap.md). Nothing that the client sends
 * is trusted.
 */
import { decodeRlp, encodeRlp, type RlpItem } from '#chain/codec/rlp.ts'
import { rlpBytes, rlpList, rlpNumber, rlpOf } from '#chain/codec/rlp-fields.ts'
import { utf8 } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import { anySignal } from '#lib/abort.ts'
import type { Clock } from '#io/clock.ts'
import type { PeerAddress, PeerConnection, PeerDialer, PeerMessage } from '#io/net/peer.ts'

const [HELLO, DISCONNECT, PING, PONG] = [0, 1, 2, 3]
/**
 * The 18 message codes of eth/69 start here, and those of snap follow. A response's code is its request's
 * plus one.
 */
const STATUS = 16
/** GetBlockHeaders, GetBlockBodies, GetPooledTransactions, GetReceipts. */
const ETH_REQUESTS = [3, 5, 9, 15].map((code) => STATUS + code)
export const SNAP_REQUESTS = { accounts: 34, slots: 36, codes: 38 } as const

const P2P_VERSION = 5
/** Timeout of the handshake and of each request; the connection is then reopened. */
const TIMEOUT_MS = 30_000
const TOO_MANY_PEERS = 4
const REASONS: Readonly<Record<number, string>> = {
  3: 'useless peer (the client is syncing, or does not support eth/69 and snap/1)',
  [TOO_MANY_PEERS]: 'too many peers',
  5: 'a peer with the same key is already connected',
  8: 'client is shutting down',
}

/**
 * Sends a snap request and returns the fields of the response, both without the request ID. Only one call may
 * be in flight.
 * @throws Fault peer/*, chain/rlp, chain/malformed
 */
export type SnapRequester = (
  what: keyof typeof SNAP_REQUESTS,
  fields: readonly RlpItem[],
) => Promise<readonly RlpItem[]>

/**
 * Connects to an execution client and performs the handshakes. The connection lasts until the signal is
 * aborted.
 * @throws Fault peer/full, and the Faults of SnapRequester
 */
export async function dialSnap(
  address: PeerAddress,
  { dialer, clock }: { readonly dialer: PeerDialer; readonly clock: Clock },
  signal: AbortSignal,
): Promise<SnapRequester> {
  const failed = new AbortController()
  const withTimeout = async <T>(work: Promise<T>): Promise<T> => {
    const late = new Fault('peer/lost', `request to P2P port ${address.host}:${address.port} timed out`)
    const timer = clock.after(TIMEOUT_MS, () => failed.abort(late))
    try {
      return await work
    } catch (error) {
      failed.abort(error)
      throw failed.signal.reason
    } finally {
      timer.cancel()
    }
  }
  const connection = await withTimeout(dialer.dial(address, anySignal(signal, failed.signal)))
  await withTimeout(handshake(connection, dialer.id))

  let id = 0
  let pending: (PromiseWithResolvers<readonly RlpItem[]> & { readonly code: number }) | undefined
  const listen = async (): Promise<never> => {
    for (;;) {
      const { code, data } = await receive(connection)
      if (code !== pending?.code) continue
      const [responseId, ...fields] = rlpList(decodeRlp(data), 'a response')
      if (rlpNumber(responseId, 'the id of a response') === id) pending.resolve(fields)
    }
  }
  listen().catch((error: unknown) => {
    failed.abort(error)
    pending?.reject(error)
  })
  return async (what, fields) => {
    failed.signal.throwIfAborted()
    pending = { ...Promise.withResolvers(), code: SNAP_REQUESTS[what] + 1 }
    send(connection, SNAP_REQUESTS[what], [rlpOf(++id), ...fields])
    return withTimeout(pending.promise)
  }
}

async function handshake(connection: PeerConnection, id: Uint8Array): Promise<void> {
  const expect = async (wanted: number): Promise<readonly RlpItem[]> => {
    const { code, data } = await receive(connection)
    if (code === wanted) return rlpList(decodeRlp(data), 'a handshake message')
    throw new Fault('peer/protocol', `expected handshake message ${wanted} from peer, got ${code}`)
  }
  const capabilities = Object.entries({ eth: 69, snap: 1 }).map(([name, version]) => [
    utf8(name),
    rlpOf(version),
  ])
  send(connection, HELLO, [rlpOf(P2P_VERSION), utf8('drover'), capabilities, rlpOf(0), id])
  await expect(HELLO)
  // Status: version, network ID, genesis hash, fork ID, earliest block, latest block, latest block hash.
  const status = await expect(STATUS)
  send(connection, STATUS, [...status.slice(0, 4), rlpOf(0), rlpOf(0), rlpBytes(status[2], 'the genesis')])
}

/** Returns the next message that is not a ping or an eth request. Those get a pong or an empty response. */
async function receive(connection: PeerConnection): Promise<PeerMessage> {
  for (;;) {
    const { code, data } = await connection.receive()
    if (code === DISCONNECT) throw disconnected(data.at(-1) ?? 0)
    if (code === PING) send(connection, PONG, [])
    else if (ETH_REQUESTS.includes(code))
      send(connection, code + 1, [rlpBytes(rlpList(decodeRlp(data), 'a request')[0], 'its id'), []])
    else return { code, data }
  }
}

function send(connection: PeerConnection, code: number, item: RlpItem): void {
  connection.send({ code, data: encodeRlp(item) })
}

/**
 * Builds the Fault for a Disconnect. Clients send the reason bare or in a list; it is the last byte in both
 * cases.
 */
function disconnected(reason: number): Fault {
  const message = `execution client disconnected: ${REASONS[reason] ?? `reason ${reason & 0x3f}`}`
  return new Fault(reason === TOO_MANY_PEERS ? 'peer/full' : 'peer/lost', message, { reason })
}
