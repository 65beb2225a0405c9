/**
 * Fetches a block access list (EIP-7928), which has every key that the block reads and every value that it
 * writes. Most nodes serve it with `eth_getBlockAccessList`; geth before 1.17.12 serves it only through the
 * Engine API. This file decodes the list, but does not verify it.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { jsonBigint, jsonBytes, jsonFixed, jsonList, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { decodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { rlpBigint, rlpBytes, rlpFixed, rlpList } from '#ethereum/chain/codec/rlp-fields.ts'
import type { AccountClaim } from '#ethereum/chain/proof/claims.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, type Hex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { isOverloaded, rejectionFault } from './calls.ts'
import type { ExecutionClient } from './client.ts'
import type { EngineClient } from './engine-client.ts'

export interface AccessListSource {
  readonly client: ExecutionClient
  /** The node's Engine API, if the master may use it. */
  readonly engine?: EngineClient | undefined
}

/** One account of the list, with the last value of each field and slot that the block writes. */
export interface AccessedAccount extends AccountClaim {
  /** The slots that are only read. */
  readonly reads: readonly Hex[]
}

/**
 * Fetches a block's access list by the first method that returns a valid one. It does not consult the header, whose
 * commitment to the list may be in a field that this release does not know.
 *
 * @returns the list, or why each method failed
 * @throws Fault master/client-busy, and the errors of ExecutionClient.request
 */
export async function fetchAccessList(
  { client, engine }: AccessListSource,
  hash: BlockHash,
): Promise<{ readonly accounts: readonly AccessedAccount[] } | { readonly refusal: string }> {
  const attempts = [
    [client, 'eth_getBlockAccessList', hash, listFromJson],
    [client, 'debug_getRawBlockAccessList', hash, listFromRlp],
    [engine, 'engine_getPayloadBodiesByHashV2', [hash], listFromBodies],
  ] as const
  const reasons: string[] = []

  for (const [server, method, param, decode] of attempts) {
    const outcome = await server?.request(method, [param]).catch((error: unknown) => {
      // Tolerate a failure of the Engine API, whose own port may be unreachable while the node serves
      // everything else.
      if (server === client || !(error instanceof Fault)) throw error
      reasons.push(`${method}: ${error.message}`)
      return undefined
    })
    if (outcome === undefined) continue
    if ('error' in outcome && isOverloaded(outcome.error)) throw rejectionFault(method, outcome.error)

    try {
      if ('result' in outcome) return { accounts: decode(outcome.result) }
      reasons.push(`${method}: ${outcome.error.message}`)
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      reasons.push(`${method}: ${error.message}`)
    }
  }

  return { refusal: reasons.join('; ') }
}

/** Returns whether the block writes to an account of its access list. */
export function isWritten({ nonce, balance, code, slots }: AccessedAccount): boolean {
  return nonce !== undefined || balance !== undefined || code !== undefined || slots.size > 0
}

/**
 * Decodes an access list from JSON. Nodes follow different drafts of the specification, which name the same
 * fields differently.
 */
function listFromJson(list: unknown): AccessedAccount[] {
  return jsonList(list, 'the access list').map((item) => {
    const entry = jsonObject(item, 'an entry')
    const nonce = lastInJson(entry['nonceChanges'], ['value', 'postNonce', 'newNonce'])
    const balance = lastInJson(entry['balanceChanges'], ['value', 'postBalance'])
    const code = lastInJson(entry['codeChanges'], ['code', 'newCode'])

    const writes = jsonList(entry['storageChanges'] ?? [], 'storageChanges').map((written) => {
      const slot = jsonObject(written, 'a slot')
      const value = lastInJson(slot['changes'] ?? slot['slotChanges'], ['value', 'postValue', 'newValue'])
      return slotWrite(jsonBigint(slot['key'] ?? slot['slot'], 'a key'), jsonBigint(value, 'a value'))
    })

    return {
      address: jsonFixed(entry['address'], 20, 'an address'),
      nonce: nonce === undefined ? undefined : checkNonce(jsonBigint(nonce, 'a nonce')),
      balance: balance === undefined ? undefined : jsonBigint(balance, 'a balance'),
      ...(code !== undefined && withHash(jsonBytes(code, 'code'))),
      slots: new Map(writes),
      reads: jsonList(entry['storageReads'] ?? [], 'storageReads').map((key) =>
        slotOf(jsonBigint(key, 'a key')),
      ),
    }
  })
}

/**
 * Returns the value of the last change in a list, under whichever of `names` it has. Returns undefined for an empty
 * list, and null if the change has none of the names, so that decoding fails.
 */
function lastInJson(changes: unknown, names: readonly string[]): unknown {
  const last = jsonList(changes ?? [], 'a list of changes').at(-1)
  if (last === undefined) return undefined

  const change = jsonObject(last, 'a change')
  return names.map((name) => change[name]).find((value) => value !== undefined) ?? null
}

function checkNonce(nonce: bigint): bigint {
  if (nonce >> 64n > 0n) throw new Fault('chain/malformed', 'a nonce must be at most 8 bytes')
  return nonce
}

function listFromBodies(bodies: unknown): AccessedAccount[] {
  const [body] = jsonList(bodies, 'payload bodies')
  return listFromRlp(jsonObject(body, 'a payload body')['blockAccessList'])
}

function listFromRlp(raw: unknown): AccessedAccount[] {
  return rlpList(decodeRlp(jsonBytes(raw, 'the access list')), 'the access list').map((entry) => {
    const [address, written, read, ...fields] = rlpList(entry, 'an entry')
    const [balance, nonce, code] = fields.slice(0, 3).map(lastInRlp)

    const writes = rlpList(written, 'storage changes').map((slot) => {
      const [key, changes] = rlpList(slot, 'a slot')
      return slotWrite(rlpBigint(key, 'a key'), rlpBigint(lastInRlp(changes), 'a value'))
    })

    return {
      address: rlpFixed(address, 20, 'an address'),
      nonce: nonce && rlpBigint(nonce, 'a nonce', 8),
      balance: balance && rlpBigint(balance, 'a balance'),
      ...(code && withHash(rlpBytes(code, 'code'))),
      slots: new Map(writes),
      reads: rlpList(read, 'storage reads').map((key) => slotOf(rlpBigint(key, 'a key'))),
    }
  })
}

/**
 * Returns the value of the last change, or undefined if there is none. Changes are pairs of an index in the
 * block and a value, by ascending index.
 */
function lastInRlp(changes: RlpItem | undefined): RlpItem | undefined {
  const last = rlpList(changes, 'a list of changes').at(-1)
  return last && rlpList(last, 'a change')[1]
}

function withHash(code: Uint8Array): Pick<AccountClaim, 'code' | 'codeHash'> {
  return { code, codeHash: keccak256(code) }
}

function slotWrite(key: bigint, value: bigint): readonly [Hex, Uint8Array] {
  return [slotOf(key), bigintTo(value, 32)]
}

function slotOf(key: bigint): Hex {
  return toHex(bigintTo(key, 32))
}
