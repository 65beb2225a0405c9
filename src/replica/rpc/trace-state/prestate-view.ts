/**
 * A state view for tracing where the store has no state. It is built from *prestates*, the results of the
 * node's `prestateTracer`, which list the accounts and slots that a transaction reads. Its values are trusted
 * as a forwarded response is, and are never stored.
 *
 * A prestate is incomplete: geth omits what an instruction read before it ran out of gas, and the code that a
 * transaction delegates its own recipient to (EIP-7702). A key that is not listed is therefore never taken as
 * absent. It is read by tracing a small call at the same position in the block.
 */
import type { Address, BlockHash, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import { jsonBytes, jsonFixed, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { bigintTo, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import type { ClientCalls } from './client-calls.ts'

export const PRESTATE_TRACER = { tracer: 'prestateTracer', tracerConfig: { includeEmpty: true } } as const

/** Gas of a call that reads one key. */
const READ_GAS = '0x10000'
const NO_CODE = new Uint8Array(0)

type Fields = Readonly<Record<string, unknown>>

/** The point in the chain whose state a view shows. */
export interface Position {
  readonly blockHash: BlockHash
  /**
   * The index of the transaction before which the state is read. If absent, the state is that after the
   * block.
   */
  readonly index?: number
  /** Returns the hash of an ancestor, or undefined if it has not been fetched yet. */
  hashAt(number: number): BlockHash | undefined
}

/**
 * A state view over the node's prestates. It guesses a key that it must first request from the node. So use
 * it only within `ClientCalls.speculate`, which discards such a run and has it repeated with the responses.
 * Its methods throw a `chain/*` Fault if a response is missing or malformed.
 */
export class PrestateView implements StateView {
  readonly #prestates: readonly Fields[]
  readonly #withCode: readonly Fields[]
  readonly #position: Position
  readonly #client: ClientCalls
  readonly #codes = new Map<Hex, Uint8Array>()

  /**
   * `withCode` and `withoutCode` are results of the prestate tracer at this position, with and without
   * contract code.
   */
  constructor(
    { withCode = [], withoutCode = [] }: Partial<Record<'withCode' | 'withoutCode', readonly unknown[]>>,
    position: Position,
    client: ClientCalls,
  ) {
    this.#prestates = [...withCode, ...withoutCode].map((json) => jsonObject(json, 'a prestate'))
    this.#withCode = this.#prestates.slice(0, withCode.length)
    this.#position = position
    this.#client = client

    // Some accounts appear only in prestates that were requested without code. Request each of them again
    // with its code, all in one round trip, because nodes differ in whether such a prestate shows which
    // accounts have code.
    for (const accounts of this.#prestates.slice(withCode.length))
      for (const address of Object.keys(accounts) as Hex[])
        if (this.#listed(address, this.#withCode).length === 0) this.#peek(address)
  }

  account(address: Address, out: Uint8Array): Lookup {
    const name = toHex(address)
    const account = this.#listed(name, this.#withCode)[0] ?? this.#read(name)
    const nonce = integerOf(account['nonce'], 64)
    const balance = integerOf(account['balance'], 256)
    const code = account['code'] === undefined ? NO_CODE : jsonBytes(account['code'], 'code')
    if (nonce === 0n && balance === 0n && code.length === 0) return Lookup.absent

    const hash = keccak256(code)
    this.#codes.set(toHex(hash), code)

    // Write the account in the layout of a `StateView`: nonce, balance and code hash.
    out.set(bigintTo(nonce, 8))
    out.set(bigintTo(balance, 32), 8)
    out.set(hash, 40)
    return Lookup.found
  }

  slot(address: Address, slot: Hash32, out: Uint8Array): Lookup {
    const name = toHex(address)
    const key = toHex(slot)
    const valueIn = ({ storage }: Fields): unknown => jsonObject(storage ?? {}, 'storage')[key]

    const listed = this.#listed(name)
      .map(valueIn)
      .find((found) => found !== undefined)
    // Read an unlisted slot by tracing a call to the account, with its code replaced by `PUSH32 key, SLOAD`.
    const value =
      listed ?? valueIn(this.#read(name, { stateOverrides: { [name]: { code: `0x7f${key.slice(2)}54` } } }))

    const word = value === undefined ? new Uint8Array(32) : jsonFixed(value, 32, 'a storage value')
    out.set(word)
    return word.some((byte) => byte !== 0) ? Lookup.found : Lookup.absent
  }

  code(codeHash: Hash32): Uint8Array | undefined {
    return this.#codes.get(toHex(codeHash))
  }

  blockHash(number: number, out: Uint8Array): Lookup {
    const hash = this.#position.hashAt(number)
    out.set(hash === undefined ? new Uint8Array(32) : fromHex(hash))
    return Lookup.found
  }

  /** Returns an account's entry in each of the prestates that list it. */
  #listed(address: Hex, prestates = this.#prestates): Fields[] {
    return prestates
      .filter((accounts) => accounts[address] !== undefined)
      .map((accounts) => jsonObject(accounts[address], 'an account'))
  }

  /** Reads an account by tracing a call to it. Until the response is there, the account is guessed to be empty. */
  #read(to: Hex, overrides?: object): Fields {
    const response = this.#peek(to, overrides)
    return response === undefined
      ? {}
      : jsonObject(jsonObject(response.result, 'a prestate')[to] ?? {}, 'an account')
  }

  /** Returns the prestate of a small call to an account, or requests it and returns undefined. */
  #peek(to: Hex, overrides: object = {}): ReturnType<ClientCalls['peek']> {
    const { blockHash, index } = this.#position
    const options = {
      ...PRESTATE_TRACER,
      ...overrides,
      ...(index !== undefined && { txIndex: quantityText(index) }),
    }
    return this.#client.peek(['debug_traceCall', [{ to, gas: READ_GAS }, blockHash, options]])
  }
}

/** Decodes a balance or a nonce. Nodes write them in hex or as numbers, and may omit a zero. */
function integerOf(value: unknown, bits: number): bigint {
  // Reject a number above the safe range, because it has lost digits in JSON.parse.
  const isExact = Number.isSafeInteger(value ?? 0) || /^0x[0-9a-f]+$/i.test(String(value))
  const integer = isExact ? BigInt((value ?? 0) as string | number) : -1n
  if (BigInt.asUintN(bits, integer) === integer) return integer
  throw new Fault('chain/malformed', `a prestate has the invalid integer ${String(value).slice(0, 80)}`)
}
