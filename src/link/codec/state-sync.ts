/**
 * The messages at the door `state` (net/exchange.ts). A request is the RLP of its name and its fields, and a
 * response the RLP of its fields. The table below is the format: fields stand in its order.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import { decodeRlp, encodeRlp, type RlpItem } from '#chain/codec/rlp.ts'
import {
  rlpBlockRef,
  rlpBytes,
  rlpList,
  rlpNumber,
  rlpOf,
  rlpOfBlockRef,
  rlpPairs,
  rlpStrings,
} from '#chain/codec/rlp-fields.ts'
import { fromUtf8, utf8 } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'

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
const rows: Field<readonly { readonly key: Uint8Array; readonly value: Uint8Array }[]> = {
  write: (all) => all.map(({ key, value }) => [key, value]),
  read: rlpPairs,
}

const listed: Field<
  readonly { readonly file: string; readonly bytes: number; readonly writtenAtMs: number }[]
> = {
  write: (all) => all.map((one) => write(LISTED, one)),
  read: (item, what) => rlpList(item, what).map((one) => read(LISTED, one) as Values<typeof LISTED>),
}
const LISTED = { file: text, bytes: number, writtenAtMs: number }

const MESSAGES = {
  /** Of a replica: packs of its copy from a hashed key on, and the blocks between which they were read. */
  range: { request: { from: bytes }, response: { since: block, readAt: block, packs: bytes, to: bytes } },
  /**
   * Of a replica: the keys that changed after its block `first`, from a tagged plain key on, with their values at
   * `readAt`. `next` is empty at the end.
   */
  rows: { request: { from: bytes }, response: { first: number, readAt: block, rows, next: bytes } },
  /** Of a replica: those of the codes that it has. */
  codes: { request: { hashes: list }, response: { codes: list } },
  /** Of a replica: about how many slots the contract with this hash has. */
  slotCount: { request: { account: bytes }, response: { slots: number } },
  /** Of a replica: a block with its receipts, as in their roots. `rlp` is empty where it does not have the block. */
  older: { request: { hash: bytes }, response: { rlp: bytes, receipts: list, isComing: flag } },
  /** Of a replica: see store/base-state/join-point.ts. */
  joinPoint: { request: {}, response: { point: bytes } },
  /** Of a replica: what a block reads (evm/stateless/prestate.ts). No rows where it cannot help with a gap. */
  prestate: {
    request: { rlp: bytes, senders: list, chainConfig: text, revision: number },
    response: { rows },
  },
  /** Of a replica: see io/storage/objects.ts. An absent object is empty. */
  listObjects: { request: { folder: text }, response: { listed } },
  /** A caller that names itself as a `taker` needs a slot for a long chunk. Without one it gets only `isBusy`. */
  getObject: {
    request: { name: text, offset: number, taker: text },
    response: { piece: bytes, isLast: flag, isBusy: flag },
  },
  /** Of a master: the peer port of its client. */
  enode: { request: {}, response: { enode: text } },
  /** Of a master: its client shall take the peer with this public key, although it has enough peers. */
  admit: { request: { id: bytes }, response: {} },
} as const

type Name = keyof typeof MESSAGES
type Fields = Readonly<Record<string, Field<unknown>>>
type Values<F> = { readonly [K in keyof F]: F[K] extends Field<infer T> ? T : never }
type Request<N extends Name> = Values<(typeof MESSAGES)[N]['request']>
type Response<N extends Name> = Values<(typeof MESSAGES)[N]['response']>
export type OlderBlock = Response<'older'>
type Exchange = (request: Uint8Array) => Promise<Uint8Array>

/** @throws Fault chain/rlp, chain/malformed, and those of the exchange */
export type AskState = <N extends Name>(name: N, request: Request<N>) => Promise<Response<N>>
/** A response that is no promise is copied at once, so its handler may reuse the arrays. */
export type StateHandlers = {
  readonly [N in Name]?: (request: Request<N>) => Response<N> | Promise<Response<N>>
}

export function askingState(exchange: Exchange): AskState {
  return async (name, values) => {
    const { request, response } = MESSAGES[name]
    const answer = await exchange(encodeRlp([utf8(name), write(request, values)]))
    return read(response, decodeRlp(answer)) as Response<typeof name>
  }
}

export function answeringState(handlers: StateHandlers): Exchange {
  return async (message) => {
    const [first, values] = rlpList(decodeRlp(message), 'a request')
    const name = text.read(first, 'the name of a request') as Name
    const handler = Object.hasOwn(handlers, name) ? handlers[name] : undefined
    if (handler === undefined)
      throw new Fault(
        'door/protocol',
        `this member answers only ${Object.keys(handlers).join(', ')}: check its address`,
      )
    const { request, response } = MESSAGES[name]
    const answer: Values<Fields> | Promise<Values<Fields>> = handler(read(request, values) as never)
    return encodeRlp(write(response, answer instanceof Promise ? await answer : answer))
  }
}

function write(fields: Fields, values: Readonly<Record<string, unknown>>): RlpItem {
  return Object.entries(fields).map(([name, field]) => field.write(values[name]))
}

function read(fields: Fields, item: RlpItem | undefined): unknown {
  const items = rlpList(item, 'a message')
  return Object.fromEntries(
    Object.entries(fields).map(([name, field], i) => [name, field.read(items[i], name)]),
  )
}
