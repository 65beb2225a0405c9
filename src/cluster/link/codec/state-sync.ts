/**
 * Protocol of the `state` service (cluster/net/exchange.ts), over which members fetch state, blocks and snapshot
 * objects from each other.
 *
 * A request is the RLP of its name and its fields, and a response is the RLP of its fields. `MESSAGES`
 * defines the format: fields are encoded in the order of that table.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { decodeRlp, encodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import {
  rlpBlockRef,
  rlpBytes,
  rlpList,
  rlpNumber,
  rlpOf,
  rlpOfBlockRef,
  rlpPairs,
  rlpStrings,
} from '#ethereum/chain/codec/rlp-fields.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'

/** The RLP codec of one field. `what` names the field in errors. */
interface Field<T> {
  write(value: T): RlpItem
  read(item: RlpItem | undefined, what: string): T
}

const bytes: Field<Uint8Array> = { write: (value) => value, read: rlpBytes }
const list: Field<readonly Uint8Array[]> = { write: (value) => value, read: rlpStrings }
const number: Field<number> = { write: rlpOf, read: rlpNumber }
const flag: Field<boolean> = {
  write: (is) => rlpOf(Number(is)),
  read: (item, what) => rlpNumber(item, what) > 0,
}
const block: Field<BlockRef> = { write: rlpOfBlockRef, read: rlpBlockRef }
const text: Field<string> = { write: utf8, read: (item, what) => fromUtf8(rlpBytes(item, what)) }
/** A field that may be left out, as earlier releases do. It must be the last field of its message. */
const optional = <T>(field: Field<T>): Field<T | undefined> => ({
  write: (value) => field.write(value as T),
  read: (item, what) => (item === undefined ? undefined : field.read(item, what)),
})
const rows: Field<readonly { readonly key: Uint8Array; readonly value: Uint8Array }[]> = {
  write: (all) => all.map(({ key, value }) => [key, value]),
  read: rlpPairs,
}

/**
 * A replica's part in the election of the one replica that backfills, which means that it fetches the blocks
 * from before the feed from the node.
 */
const CLAIMS = ['none', 'candidate', 'fetching'] as const
const claim: Field<(typeof CLAIMS)[number]> = {
  write: (value) => rlpOf(CLAIMS.indexOf(value)),
  read: (item, what) => CLAIMS[rlpNumber(item, what)] ?? 'none',
}

const LISTED = { file: text, bytes: number, writtenAtMs: number }
/** A listing of snapshot objects. */
const listed: Field<readonly Values<typeof LISTED>[]> = {
  write: (objects) => objects.map((object) => write(LISTED, object)),
  read: (item, what) => rlpList(item, what).map((object) => read(LISTED, object) as Values<typeof LISTED>),
}

const GET_OBJECT = {
  request: { name: text, offset: number, callerName: text },
  response: { piece: bytes, isLast: flag, isBusy: flag },
} as const

const MESSAGES = {
  /**
   * Served by a replica: the state that its state sync has copied, from the hashed key `from` up to `to`.
   * `packs` has the entries in the store's compact encoding. Each entry was read at some block from `since`
   * to `readAt`.
   */
  range: { request: { from: bytes }, response: { since: block, readAt: block, packs: bytes, to: bytes } },
  /**
   * Served by a replica: one page of the keys that changed after its block `first`, with their values at
   * `readAt`. The page starts at `from`, a hashed key with a leading byte for its kind (account or slot).
   * `next` is where the next page starts, and is empty on the last one.
   */
  rows: { request: { from: bytes }, response: { first: number, readAt: block, rows, next: bytes } },
  /** Served by a replica: the requested contract codes that it has. */
  codes: { request: { hashes: list }, response: { codes: list } },
  /**
   * Served by a complete replica: the values of `keys` in the state after `block`, and the code that they
   * refer to. The response may cover only the first keys. A key is an address, an address and a slot, or a
   * code hash. A value is empty if the key is absent or is a code hash. There are no values if the replica
   * lacks that block, and `head` then shows whether it is behind. `stateId` is as in the request of that name.
   * Release 0.4.0, which does not verify its state, sends none.
   */
  values: {
    request: { feed: text, block, keys: list },
    response: { head: number, values: list, codes: list, stateId: optional(text) },
  },
  /** Served by a replica: a text that changes when it finds a mismatch in its state, and when it verifies it. */
  stateId: { request: {}, response: { stateId: text } },
  /**
   * Served by a replica, for a master that heals a gap: nodes of its state trie after `block`. Each row of
   * `wanted` has a hashed key whose path passes through a trie node, and that trie node's hash. `root` is
   * empty if the replica has no trie. `feedHead` is the number of the feed's head, if the master takes the
   * trie for the feed's state.
   */
  trieNodes: {
    request: { block, wanted: rows, feedHead: optional(number) },
    response: { root: bytes, nodes: list, head: number },
  },
  /** Served by a replica: the approximate number of storage slots of the contract with this address hash. */
  slotCount: { request: { account: bytes }, response: { slots: number } },
  /**
   * Served by a replica: up to `count` blocks from number `newest` down, with their receipts, as frames with
   * an empty delta. `frames` is empty if the replica is busy or lacks that block. `from` and `to` are the
   * range of blocks that it has. `rank` and `claim` elect the replica that backfills from the node
   * (replica/backfill/peer-ranges.ts).
   */
  blocks: {
    request: { newest: number, count: number },
    response: { frames: list, from: number, to: number, rank: number, claim },
  },
  /**
   * Served by a replica: its sealed segments of state history, as a `Listing` in JSON (replica/history/sources.ts), and
   * the range of blocks whose state it has. It seals up to the block `cutAt` as soon as it can. The other fields elect the
   * replica that imports from the node.
   */
  segments: {
    request: { cutAt: number },
    response: { listing: text, from: number, to: number, rank: number, claim, progress: number },
  },
  /**
   * Served by a replica: the join point that it offers to new replicas, encoded as in
   * store/base-state/join-point.ts.
   */
  joinPoint: { request: {}, response: { point: bytes } },
  /**
   * Served by a replica: the join point at its head, which a reorg may still remove. `verified` is the
   * highest block up to which all are proven, and `isWithoutRules` is set if the head has no trusted rules.
   */
  headPoint: { request: {}, response: { point: bytes, verified: block, isWithoutRules: flag } },
  /**
   * Served by a replica, for a master whose node has pruned the state before a block: the accounts, slots and
   * code that the block reads (ethereum/evm/stateless/prestate.ts). `rows` is empty if the replica cannot
   * provide them.
   */
  prestate: {
    request: { rlp: bytes, senders: list, chainConfig: text },
    response: { rows },
  },
  /**
   * Served by a replica: the name, size and time of each snapshot object in a folder, such as `manifests` or
   * `chunks`.
   */
  listObjects: { request: { folder: text }, response: { listed } },
  /**
   * Served by a replica: a piece of a snapshot object, from `offset` on. A missing object is returned as
   * empty.
   *
   * Only a few replicas, identified by `callerName`, may download chunks of more than one piece at the same
   * time. A further one receives only `isBusy`. A request with an empty `callerName` is not limited.
   */
  getObject: GET_OBJECT,
  /** Served by a replica: likewise a piece of a chunk of its sealed segments. */
  getSealedObject: GET_OBJECT,
  /** Served by a replica: makes it check its own state root (cluster/link/accuse.ts). */
  accuse: { request: { reason: text }, response: {} },
  /** Served by a master: the enode of its node, or an empty text if the node does not report it. */
  enode: { request: {}, response: { enode: text } },
  /** Served by a master: makes its node accept the peer with this public key even at its peer limit. */
  admit: { request: { id: bytes }, response: {} },
} as const

type Name = keyof typeof MESSAGES
type Fields = Readonly<Record<string, Field<unknown>>>
type Values<F> = { readonly [K in keyof F]: F[K] extends Field<infer T> ? T : never }
type StateRequest<N extends Name> = Values<(typeof MESSAGES)[N]['request']>
type StateResponse<N extends Name> = Values<(typeof MESSAGES)[N]['response']>
export type BlockRange = StateRequest<'blocks'>
export type BlockResponse = StateResponse<'blocks'>
export type SegmentsResponse = StateResponse<'segments'>
export type ValuesRequest = StateRequest<'values'>
export type ValuesResponse = StateResponse<'values'>
type Exchange = (request: Uint8Array) => Promise<Uint8Array>

/**
 * Sends one request to the `state` service and resolves with its response.
 *
 * @throws Fault chain/rlp, chain/malformed, and the faults of the exchange
 */
export type StateRequester = <N extends Name>(name: N, request: StateRequest<N>) => Promise<StateResponse<N>>

/**
 * Handlers by request name. A synchronous response is copied immediately, so its handler may reuse the
 * arrays.
 */
export type StateHandlers = {
  readonly [N in Name]?: (request: StateRequest<N>) => StateResponse<N> | Promise<StateResponse<N>>
}

/** Wraps a byte-level exchange in a typed function that encodes requests and decodes responses. */
export function createStateRequester(exchange: Exchange): StateRequester {
  return async (name, values) => {
    const { request, response } = MESSAGES[name]
    const result = await exchange(encodeRlp([utf8(name), write(request, values)]))
    return read(response, decodeRlp(result)) as StateResponse<typeof name>
  }
}

/**
 * Creates a byte-level exchange that decodes each request, calls its handler and encodes the response. A
 * request without a handler goes to `otherwise`, or else fails with Fault handshake/protocol.
 */
export function createStateResponder(handlers: StateHandlers, otherwise?: Exchange): Exchange {
  return async (message) => {
    const [first, values] = rlpList(decodeRlp(message), 'a request')
    const name = text.read(first, 'the name of a request') as Name

    const handler = Object.hasOwn(handlers, name) ? handlers[name] : undefined
    if (handler === undefined && otherwise !== undefined) return otherwise(message)
    if (handler === undefined)
      throw new Fault(
        'handshake/protocol',
        `unsupported state request: this member serves only ${Object.keys(handlers).join(', ')}; check its address`,
      )

    const { request, response } = MESSAGES[name]
    const result: Values<Fields> | Promise<Values<Fields>> = handler(read(request, values) as never)
    return encodeRlp(write(response, result instanceof Promise ? await result : result))
  }
}

function write(fields: Fields, values: Readonly<Record<string, unknown>>): RlpItem {
  const present = Object.entries(fields).filter(([name]) => values[name] !== undefined)
  return present.map(([name, field]) => field.write(values[name]))
}

function read(fields: Fields, item: RlpItem | undefined): unknown {
  const items = rlpList(item, 'a message')
  return Object.fromEntries(
    Object.entries(fields).map(([name, field], i) => [name, field.read(items[i], name)]),
  )
}

/**
 * A source of the blocks from before the feed, which a replica downloads (backfills), other than the node:
 * snapshots and other replicas.
 */
export interface BlockSource {
  /**
   * Fetches encoded frames, newest first and possibly fewer than requested. They are not verified.
   *
   * @returns no frames and `isPending` if they will become available, or undefined if they must come from the node
   */
  fetch(
    range: BlockRange,
  ): Promise<{ readonly frames: readonly Uint8Array[]; readonly isPending: boolean } | undefined>
  /** Reports that the frame of this block failed verification. Its origin is avoided for a while. */
  reject(number: number): void
  /**
   * Lets another replica take over the backfill from the node. Call it once all blocks from the node are
   * stored, and no more will be fetched.
   */
  release(): void
}
