/**
 * The P2P port of a simulated node. It serves snap/1 as geth does, but with very few items in each response.
 * Its handshake is as strict as that of any node: it checks the layout of the dialer's Status message, and
 * requests the header of the block that this message announces.
 */
import { decodeRlp, encodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { rlpBytes, rlpList, rlpOf, rlpStrings } from '#ethereum/chain/codec/rlp-fields.ts'
import type { ServedTrie } from '#ethereum/chain/proof/testing/served-trie.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { nibblesOf } from '#ethereum/chain/trie/nibbles.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { equalBytes, fromHex, fromUtf8, type Hex, toHex, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { PeerAddress, PeerConnection, PeerDialer, PeerMessage } from '#base/io/net/peer.ts'
import { SNAP_REQUESTS } from '#ethereum/devp2p/peer.ts'

export const ENODE = `enode://${'ab'.repeat(64)}@127.0.0.1:30303`

const ZERO_HASH = new Uint8Array(32)

export interface ServedState {
  readonly accounts: ServedTrie
  /** The storage tries, by the hash of their account's address. */
  readonly storages: ReadonlyMap<Hex, ServedTrie>
}

/** The codes of the devp2p and eth messages that the node uses. */
const CODE = { hello: 0, disconnect: 1, status: 16, getHeaders: 19, headers: 20, upgradeStatus: 27 } as const
/** The reasons with which it disconnects. */
const REASON = { breachOfProtocol: 2, uselessPeer: 3 } as const

/** The number of message codes in each version of eth. */
const ETH_CODES: Readonly<Record<number, number>> = { 68: 17, 69: 18, 70: 18, 71: 20, 72: 22 }

export interface SnapNode {
  readonly genesisHash: Hex
  /** The capabilities in its Hello, such as `eth/69`. */
  capabilities: readonly string[]
  /** Whether its Status has a total difficulty from eth/69 on, like bor's. */
  readonly keepsDifficulty?: boolean
  /** Fields at the end of its Status that no specification has. */
  readonly extraStatus?: readonly RlpItem[]
  /** Whether it follows its Status with an UpgradeStatus and expects one, like BNB Smart Chain. */
  readonly upgradesStatus?: boolean
  /** Called for each connection. */
  readonly onDial?: (address: PeerAddress, signal: AbortSignal) => void
  /** Called as soon as a snap request is sent. */
  onRequest?: () => void
  /** Returns undefined if the node has pruned the state. */
  stateOf(root: Hex): ServedState | undefined
  codeOf(hash: Hex): Uint8Array | undefined
  /** Returns the number of leaves, trie nodes or codes in the next response. */
  pageSize(): number
  delayMs(): number
  /** Changes or drops what the node sends. */
  tamper?: (message: PeerMessage) => PeerMessage | undefined
}

/** Creates a dialer that reaches `node` at any address. */
export function snapDialer(node: SnapNode, clock: Clock): PeerDialer {
  return {
    id: new Uint8Array(64),
    async dial(address, signal) {
      node.onDial?.(address, signal)
      return connectTo(node, clock, signal)
    },
  }
}

/** Creates a connection to the simulated node, which begins by sending its Hello. */
function connectTo(node: SnapNode, clock: Clock, signal: AbortSignal): PeerConnection {
  let version = 0
  /** The hash of the latest block in the dialer's Status. */
  let announced: Uint8Array | undefined
  /** Resolves with whether the dialer has returned that block's header. Snap requests can arrive earlier, and wait for it. */
  const accepted = Promise.withResolvers<boolean>()
  const sent: PeerMessage[] = []
  let notify = Promise.withResolvers<void>()

  const emit = (code: number, item: RlpItem): void => {
    const original = { code, data: encodeRlp(item) }
    const message = node.tamper === undefined ? original : node.tamper(original)
    if (message !== undefined) sent.push(message)
    notify.resolve()
  }
  const requestHeader = () =>
    emit(CODE.getHeaders, [rlpOf(7), [announced ?? [], rlpOf(1), rlpOf(0), rlpOf(0)]])

  /** Selects the highest shared version of eth, and sends the Status. */
  const onHello = (fields: readonly RlpItem[]): void => {
    const capabilities = rlpList(fields[2], 'capabilities').map((one) => rlpStrings(one, 'one'))
    for (const [name, offered] of capabilities) {
      if (name && offered && fromUtf8(name) === 'eth' && node.capabilities.includes(`eth/${offered[0]}`))
        version = Math.max(version, offered[0] as number)
    }
    emit(CODE.status, statusOf(node, version))
  }

  /** Checks the dialer's layout, version, network, genesis and fork ID, and continues the handshake. */
  const onStatus = (fields: readonly RlpItem[]): void => {
    const own = statusOf(node, version)
    const isSame = (at: number) => equalBytes(encodeRlp(own[at] ?? []), encodeRlp(fields[at] ?? []))
    const forkIdAt = own.findIndex((field) => Array.isArray(field))
    if (fields.length !== own.length || ![0, 1, forkIdAt - 1, forkIdAt].every(isSame))
      return emit(CODE.disconnect, [rlpOf(REASON.breachOfProtocol)])

    announced = rlpBytes(fields[version === 68 ? 3 : forkIdAt + 3], 'the latest hash')
    if (node.upgradesStatus) emit(CODE.upgradeStatus, [[rlpOf(0)]])
    else requestHeader()
  }

  const onSnapRequest = (code: number, snapFrom: number, [id = [], ...request]: readonly RlpItem[]): void => {
    node.onRequest?.()
    void accepted.promise.then((isAccepted) =>
      clock.after(node.delayMs(), () => {
        if (isAccepted) emit(code + 1, [id, ...respond(node, code - snapFrom, request)])
        else emit(CODE.disconnect, [rlpOf(REASON.uselessPeer)])
      }),
    )
  }

  signal.addEventListener('abort', () => notify.resolve())
  const offered = node.capabilities.map((one) => one.split('/'))
  emit(CODE.hello, [
    rlpOf(5),
    utf8('Node/v1'),
    offered.map(([name = '', at]) => [utf8(name), rlpOf(Number(at))]),
  ])

  return {
    send({ code, data }) {
      const fields = rlpList(decodeRlp(data), 'a message')
      const snapFrom = CODE.status + (ETH_CODES[version] ?? 0)
      if (code === CODE.hello) {
        onHello(fields)
      } else if (code === CODE.status) {
        onStatus(fields)
      } else if (
        code === CODE.upgradeStatus &&
        node.upgradesStatus &&
        rlpList(fields[0], 'an extension').length === 1
      ) {
        requestHeader()
      } else if (code === CODE.headers) {
        const [header = []] = rlpList(fields[1], 'headers')
        accepted.resolve(announced !== undefined && equalBytes(keccak256(encodeRlp(header)), announced))
      } else if (code >= snapFrom) {
        onSnapRequest(code, snapFrom, fields)
      }
    },
    async receive() {
      while (sent.length === 0 && !signal.aborted) {
        notify = Promise.withResolvers()
        await notify.promise
      }
      if (signal.aborted) throw new Fault('peer/lost', 'the connection is closed')
      return sent.shift() as PeerMessage
    },
  }
}

function statusOf({ genesisHash, keepsDifficulty, extraStatus = [] }: SnapNode, version: number): RlpItem[] {
  const start = [rlpOf(version), rlpOf(1)]
  const difficulty = rlpOf(1_000)
  const chain = [fromHex(genesisHash), [new Uint8Array(4), rlpOf(0)]]
  if (version === 68) return [...start, difficulty, ZERO_HASH, ...chain]
  return [
    ...start,
    ...(keepsDifficulty ? [difficulty] : []),
    ...chain,
    rlpOf(0),
    rlpOf(0),
    ZERO_HASH,
    ...extraStatus,
  ]
}

/** Returns the fields of the response to a snap request. */
function respond(node: SnapNode, code: number, [first, second, third]: readonly RlpItem[]): RlpItem[] {
  const size = node.pageSize()
  if (code === SNAP_REQUESTS.codes)
    return [
      rlpStrings(first, 'hashes')
        .flatMap((hash) => node.codeOf(toHex(hash)) ?? [])
        .slice(0, size),
    ]

  const state = node.stateOf(toHex(first as Uint8Array))
  if (code === SNAP_REQUESTS.nodes) return [state === undefined ? [] : nodesAt(state, second).slice(0, size)]
  if (state === undefined) return [[], []]

  if (code === SNAP_REQUESTS.slots) {
    const storages = rlpStrings(second, 'accounts').flatMap((hash) => state.storages.get(toHex(hash)) ?? [])
    return slots(storages, third as Uint8Array, size)
  }

  const { leaves, proof } = state.accounts.range(second as Uint8Array, size)
  return [leaves.map(({ key, value }) => [key, rlpStrings(decodeRlp(value), 'an account').map(slim)]), proof]
}

/** Looks up the path sets of a GetTrieNodes request. As in geth, a path without a node yields an empty string. */
function nodesAt({ accounts, storages }: ServedState, pathSets: RlpItem | undefined): Uint8Array[] {
  const nodeAt = (trie: ServedTrie, compact: Uint8Array): Uint8Array =>
    trie.nodeAt(nibblesOf(compact, (compact[0] ?? 0) & 0x10 ? 1 : 2)) ?? new Uint8Array(0)
  return rlpList(pathSets, 'path sets').flatMap((pathSet) => {
    const [first, ...paths] = rlpStrings(pathSet, 'a path set') as [Uint8Array, ...Uint8Array[]]
    if (paths.length === 0) return [nodeAt(accounts, first)]
    const storage = storages.get(toHex(first))
    return storage === undefined ? [] : paths.map((path) => nodeAt(storage, path))
  })
}

/** Converts an account's field to snap's slim format, in which an empty storage root or code hash is left empty. */
function slim(field: Uint8Array): Uint8Array {
  return [EMPTY_TRIE_ROOT, EMPTY_CODE_HASH].includes(toHex(field)) ? new Uint8Array(0) : field
}

/**
 * Builds a StorageRanges response. A complete storage trie needs no proof. The first partial trie has one,
 * and ends the response.
 */
function slots(storages: readonly ServedTrie[], origin: Uint8Array, size: number): RlpItem[] {
  const lists: RlpItem[] = []
  let left = size
  for (const storage of storages) {
    const { leaves, proof } = storage.range(origin, left)
    if (leaves.length > 0) lists.push(leaves.map(({ key, value }) => [key, value]))
    if (leaves.length < storage.leaves.length || origin.some((byte) => byte > 0)) return [lists, proof]

    left -= leaves.length
    if (left === 0) break
  }
  return [lists, []]
}
