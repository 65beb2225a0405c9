/**
 * A minimal devp2p peer that requests state from a node and serves nothing but one header. Nodes accept
 * snap/1 only together with eth, so it also performs the eth handshake (devp2p: rlpx.md, caps/eth.md,
 * caps/snap.md). Nothing that the other side sends is trusted.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { decodeRlp, encodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { rlpBytes, rlpFixed, rlpList, rlpNumber, rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { equalBytes, fromHex, toHex, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { anySignal } from '#base/lib/abort.ts'
import { decodeUtf8Lossy } from '#base/lib/utf8-lossy.ts'
import type { Clock } from '#base/io/clock.ts'
import type { PeerAddress, PeerConnection, PeerDialer, PeerMessage } from '#base/io/net/peer.ts'

const HELLO = 0
const DISCONNECT = 1
const PING = 2
const PONG = 3
/** The message codes of eth start here, and those of snap follow. A response's code is its request's plus one. */
const STATUS = 16
const GET_HEADERS = 3
const GET_BODIES = 5
const GET_RECEIPTS = 15
const GET_ACCESS_LISTS = 18
/** BNB Smart Chain's second handshake message, whose code eth leaves unused. */
const UPGRADE_STATUS = 11
/** The supported versions of eth, newest first, with the number of message codes that each occupies. */
const ETH_VERSIONS = [
  { version: 72, codes: 22 },
  { version: 71, codes: 20 },
  { version: 70, codes: 18 },
  { version: 69, codes: 18 },
  { version: 68, codes: 17 },
] as const
type EthVersion = (typeof ETH_VERSIONS)[number]
/** The codes of snap's requests, relative to its first code. */
export const SNAP_REQUESTS = { accounts: 0, slots: 2, codes: 4, nodes: 6 } as const

const P2P_VERSION = 5
/** Timeout of the handshake and of each request; the connection is then reopened. */
const TIMEOUT_MS = 30_000
/** The most bytes that are kept of a name in a Hello message, because these names end up in log lines. */
const NAME_BYTES_MAX = 80
const CAPABILITIES_MAX = 32
/** The reasons of a Disconnect message. */
const REQUESTED = 0
const TOO_MANY_PEERS = 4
const REASONS: Readonly<Record<number, string>> = {
  [REQUESTED]: 'disconnect requested',
  2: 'breach of protocol',
  3: 'useless peer (it may still be syncing)',
  [TOO_MANY_PEERS]: 'too many peers',
  5: 'a peer with the same key is already connected',
  8: 'it is shutting down',
  16: 'subprotocol error',
}

/** What a node reports about itself in its Hello message. */
interface PeerHello {
  /** For example `Geth/v1.17.8-stable/linux-amd64/go1.25`. */
  readonly clientId: string
  /** For example `eth/69` and `snap/1`. */
  readonly capabilities: readonly string[]
}

/**
 * Sends a snap request and returns the fields of the response, both without the request ID.
 * @throws Fault peer/*, chain/rlp, chain/malformed
 */
export type SnapRequester = (
  what: keyof typeof SNAP_REQUESTS,
  fields: readonly RlpItem[],
) => Promise<readonly RlpItem[]>

/** The chain that a peer must be on. */
export interface OwnChain {
  /** If undefined, any chain is accepted. */
  readonly genesisHash?: BlockHash
  /** The block to announce as the latest. Besu and Nethermind disconnect a peer that cannot return its header. */
  readonly header: Pick<Header, 'hash' | 'number' | 'rlp'>
}

interface DialDeps {
  readonly dialer: PeerDialer
  readonly clock: Clock
}

/**
 * Connects to a node and performs the handshakes. The connection lasts until the signal is aborted.
 * @throws Fault peer/full, peer/no-snap, peer/other-chain, and the Faults of SnapRequester
 */
export async function dialSnap(
  address: PeerAddress,
  { chain, ...deps }: DialDeps & { readonly chain: OwnChain },
  signal: AbortSignal,
): Promise<SnapRequester> {
  const { connection, hello, withTimeout, failed } = await connect(address, deps, signal)
  const eth = ethBesideSnap(hello, connection)

  // Wait for the peer's Status first, because ours is derived from it.
  send(connection, STATUS, ownStatus(await withTimeout(expect(connection, STATUS)), chain))

  // Read messages in the background: respond to those of eth, and match those of snap with the pending requests.
  const snapFrom = STATUS + eth.codes
  let lastId = 0
  let previous: Promise<unknown> = Promise.resolve()
  const pending = new Map<number, PromiseWithResolvers<readonly RlpItem[]> & { readonly code: number }>()
  const listen = async (): Promise<never> => {
    for (;;) {
      const message = await receive(connection)
      if (message.code < snapFrom) {
        respondToEth(connection, message, { eth, header: chain.header })
      } else if (pending.size > 0) {
        const [id, ...fields] = rlpList(decodeRlp(message.data), 'a response')
        const request = pending.get(rlpNumber(id, 'the id of a response'))
        if (request?.code === message.code) request.resolve(fields)
      }
    }
  }
  listen().catch((error: unknown) => {
    failed.abort(error)
    for (const request of pending.values()) request.reject(error)
  })

  return async (what, fields) => {
    failed.signal.throwIfAborted()

    const id = ++lastId
    const code = snapFrom + SNAP_REQUESTS[what]
    const request = { ...Promise.withResolvers<readonly RlpItem[]>(), code: code + 1 }
    pending.set(id, request)
    send(connection, code, [rlpOf(id), ...fields])

    // A node serves a peer's requests in order, so the timeout starts when the previous one has ended.
    const response = previous.then(() => withTimeout(request.promise))
    previous = Promise.allSettled([request.promise, response]).then(() => pending.delete(id))
    return response
  }
}

/**
 * Connects to a node's P2P port, checks that its Hello offers snap/1, and disconnects.
 * @throws Fault peer/no-snap; peer/full if the node rejects the connection before its Hello; peer/lost,
 *   peer/protocol, chain/rlp, chain/malformed
 */
export async function requireSnap(address: PeerAddress, deps: DialDeps, signal: AbortSignal): Promise<void> {
  const { connection, hello, failed } = await connect(address, deps, signal)
  ethBesideSnap(hello, connection)
  send(connection, DISCONNECT, [rlpOf(REQUESTED)])
  failed.abort()
}

/**
 * Returns the highest version of eth that both sides support, which is the one they use.
 * @throws Fault peer/no-snap, after a Disconnect message, if there is none or the peer lacks snap/1
 */
function ethBesideSnap({ clientId, capabilities }: PeerHello, connection: PeerConnection): EthVersion {
  const eth = ETH_VERSIONS.find(({ version }) => capabilities.includes(`eth/${version}`))
  if (eth !== undefined && capabilities.includes('snap/1')) return eth

  send(connection, DISCONNECT, [rlpOf(REQUESTED)])
  const offered = capabilities.join(', ')
  throw new Fault(
    'peer/no-snap',
    `${clientId} does not serve state: it offers ${offered || 'no protocol'}, but Drover needs snap/1 and one of eth/68 to eth/72`,
    { capabilities: offered },
  )
}

/** Opens a connection and exchanges Hello messages. Aborting `failed` closes the connection. */
async function connect(address: PeerAddress, { dialer, clock }: DialDeps, signal: AbortSignal) {
  const failed = new AbortController()

  const withTimeout = async <T>(
    work: Promise<T>,
    detail: Fault['detail'] = { kind: 'timeout' },
  ): Promise<T> => {
    const timer = clock.after(TIMEOUT_MS, () =>
      failed.abort(
        new Fault('peer/lost', `request to P2P port ${address.host}:${address.port} timed out`, detail),
      ),
    )
    try {
      return await work
    } catch (error) {
      failed.abort(error)
      throw failed.signal.reason
    } finally {
      timer.cancel()
    }
  }

  // Give a dial that times out no `kind`, because its usual cause is a firewall and not a slow node.
  const connection = await withTimeout(dialer.dial(address, anySignal(signal, failed.signal)), {})
  const offered = [
    ...ETH_VERSIONS.toReversed().map(({ version }) => [utf8('eth'), rlpOf(version)]),
    [utf8('snap'), rlpOf(1)],
  ]
  send(connection, HELLO, [rlpOf(P2P_VERSION), utf8('drover'), offered, rlpOf(0), dialer.id])
  const hello = await withTimeout(expect(connection, HELLO).then(decodeHello))
  return { connection, hello, withTimeout, failed }
}

function decodeHello([, name, offered]: readonly RlpItem[]): PeerHello {
  const text = (item: RlpItem | undefined): string =>
    decodeUtf8Lossy(rlpBytes(item, 'a name').subarray(0, NAME_BYTES_MAX)).replace(/[^ -~]/g, '?')
  const capabilities = rlpList(offered, 'capabilities')
    .slice(0, CAPABILITIES_MAX)
    .map((item) => {
      const [protocol, version] = rlpList(item, 'a capability')
      return `${text(protocol)}/${rlpNumber(version, 'its version')}`
    })

  return { clientId: text(name) || 'the peer', capabilities }
}

/**
 * Builds our Status in the layout of the peer's, whose network ID and fork ID it repeats. The fork ID is the
 * only list in each layout, so the other fields are located from there:
 *
 *   eth/68        version, network, total difficulty, head hash, genesis, fork ID
 *   from eth/69   version, network, genesis, fork ID, earliest block, latest block, latest hash
 *   bor's eth/69  the same, with the total difficulty before the genesis
 *
 * Any further fields are repeated too.
 */
function ownStatus(theirs: readonly RlpItem[], { genesisHash, header }: OwnChain): RlpItem[] {
  const forkIdAt = theirs.findIndex((field) => Array.isArray(field))
  if (forkIdAt < 3) throw new Fault('peer/protocol', 'peer sent a Status message without a fork ID')

  const genesis = toHex(rlpFixed(theirs[forkIdAt - 1], 32, 'the genesis hash'))
  if (genesisHash !== undefined && genesis !== genesisHash)
    throw new Fault(
      'peer/other-chain',
      `peer is on another chain: its network ID is ${rlpNumber(theirs[1], 'the network ID')}, and its genesis is ${genesis} instead of ${genesisHash}`,
    )

  // Choose our values for the fields between the network ID and the genesis: the total difficulty and the
  // head hash, as far as the layout has them. A total difficulty of at most 1 keeps the peer from trying to
  // sync from us.
  const number = rlpOf(header.number)
  const hash = fromHex(header.hash)
  const difficulty = rlpOf(Math.min(1, theirs[2]?.length ?? 0))
  const beforeGenesis = [difficulty, hash].slice(0, forkIdAt - 3)

  // Replace the block range after the fork ID, and repeat all other fields.
  const blockRange = [number, number, hash]
  return theirs.map((field, at) => {
    const own = at > forkIdAt ? blockRange[at - forkIdAt - 1] : beforeGenesis[at - 2]
    return own ?? field
  })
}

/**
 * Responds to a request for the announced header with that header, and to other requests with an empty list.
 */
function respondToEth(
  connection: PeerConnection,
  { code, data }: PeerMessage,
  { eth, header }: { readonly eth: EthVersion; readonly header: OwnChain['header'] },
): void {
  const what = code - STATUS
  // Reply to an UpgradeStatus with ours, which the peer needs to complete the handshake. Its flag asks the
  // peer not to broadcast transactions.
  if (what === UPGRADE_STATUS) return send(connection, code, [[rlpOf(1)]])
  if (![GET_HEADERS, GET_BODIES, GET_RECEIPTS, GET_ACCESS_LISTS].includes(what)) return

  const [id, query] = rlpList(decodeRlp(data), 'a request')
  const origin = what === GET_HEADERS ? rlpBytes(rlpList(query, 'a query')[0], 'its origin') : undefined
  const isAnnounced =
    origin && [fromHex(header.hash), rlpOf(header.number)].some((own) => equalBytes(own, origin))

  // From eth/70 on, a flag for an incomplete last block precedes the receipts (EIP-7975).
  const flags = what === GET_RECEIPTS && eth.version >= 70 ? [rlpOf(0)] : []
  send(connection, code + 1, [rlpBytes(id, 'its id'), ...flags, isAnnounced ? [decodeRlp(header.rlp)] : []])
}

/** Receives a handshake message and returns its fields. @throws Fault peer/protocol if it has another code */
async function expect(connection: PeerConnection, wanted: number): Promise<readonly RlpItem[]> {
  const { code, data } = await receive(connection)
  if (code === wanted) return rlpList(decodeRlp(data), 'a handshake message')
  throw new Fault('peer/protocol', `expected handshake message ${wanted} from peer, got ${code}`)
}

/** Returns the next message that is not a ping. It replies to pings, and throws on a Disconnect. */
async function receive(connection: PeerConnection): Promise<PeerMessage> {
  for (;;) {
    const message = await connection.receive()
    if (message.code === DISCONNECT) throw disconnected(message.data.at(-1) ?? 0, connection)
    if (message.code !== PING) return message
    send(connection, PONG, [])
  }
}

function send(connection: PeerConnection, code: number, item: RlpItem): void {
  connection.send({ code, data: encodeRlp(item) })
}

/**
 * Builds the Fault for a Disconnect message from its last byte. Nodes send the reason bare or in a list, and
 * it is the last byte in both cases. The mask turns the RLP of zero (0x80) and of an empty list (0xc0) into
 * reason 0.
 */
function disconnected(lastByte: number, { localHost }: PeerConnection): Fault {
  const reason = lastByte & 0x3f
  const message = `peer disconnected: ${REASONS[reason] ?? `reason ${reason}`}`
  if (reason !== TOO_MANY_PEERS) return new Fault('peer/lost', message, { reason })
  return new Fault('peer/full', message, { reason, ...(localHost && { localHost }) })
}
