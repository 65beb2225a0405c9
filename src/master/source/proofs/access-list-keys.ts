/**
 * Fetches the keys that a block reads from its block access list (EIP-7928). Since Amsterdam, clients serve
 * the list with `eth_getBlockAccessList`; geth 1.17.11 serves it only through the Engine API. The list need
 * not be trusted: the executor rebuilds it and compares its hash with the header.
 */
import { jsonBigint, jsonBytes, jsonFixed, jsonList, jsonObject } from '#chain/codec/json-fields.ts'
import { decodeRlp } from '#chain/codec/rlp.ts'
import { rlpBigint, rlpFixed, rlpList } from '#chain/codec/rlp-fields.ts'
import type { Header } from '#chain/header/header.ts'
import { KeySet } from '#chain/proof/state-keys.ts'
import { keccak256 } from '#wasm/keccak.ts'
import { bigintTo, equalBytes, type Hex, toHex } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { EngineClient } from '#master/client/engine-client.ts'

export interface AccessListSource {
  readonly client: ExecutionClient
  /** The client's Engine API, if the master may use it. */
  readonly engine?: EngineClient | undefined
}

/**
 * Returns the keys in a block's access list, or undefined before Amsterdam or if the client does not serve
 * the list.
 *
 * @throws the errors of ExecutionClient.request and EngineClient.request
 */
export async function fetchAccessListKeys(
  { client, engine }: AccessListSource,
  { hash, blockAccessListHash }: Header,
): Promise<KeySet | undefined> {
  if (blockAccessListHash === undefined) return undefined
  const outcome = await client.request('eth_getBlockAccessList', [hash])
  if ('result' in outcome) return tryDecode(() => keysInJson(outcome.result))
  const bodies = await engine?.request('engine_getPayloadBodiesByHashV2', [[hash]])
  if (bodies === undefined || 'error' in bodies) return undefined
  return tryDecode(() => {
    const [body] = jsonList(bodies.result, 'payload bodies')
    const list = jsonBytes(jsonObject(body, 'a payload body')['blockAccessList'], 'blockAccessList')
    return equalBytes(keccak256(list), blockAccessListHash) ? keysInRlp(list) : undefined
  })
}

/** Ignores a malformed list, because the list is only an optimisation. */
function tryDecode(decode: () => KeySet | undefined): KeySet | undefined {
  try {
    return decode()
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    return undefined
  }
}

function keysInJson(list: unknown): KeySet {
  const keys = new KeySet()
  for (const entry of jsonList(list, 'an access list')) {
    const { address, storageChanges, storageReads } = jsonObject(entry, 'an entry')
    const changed = jsonList(storageChanges ?? [], 'storageChanges')
    const read = jsonList(storageReads ?? [], 'storageReads')
    const slots = [...changed.map((change) => jsonObject(change, 'a change')['key']), ...read]
    keys.add(
      toHex(jsonFixed(address, 20, 'an address')),
      slots.map((slot) => slotOf(jsonBigint(slot, 'a slot'))),
    )
  }
  return keys
}

/**
 * Decodes an RLP access list. Each entry has an address, storage changes, storage reads and then the other
 * changes.
 */
function keysInRlp(list: Uint8Array): KeySet {
  const keys = new KeySet()
  for (const entry of rlpList(decodeRlp(list), 'an access list')) {
    const [address, changed, read] = rlpList(entry, 'an entry')
    const slots = [
      ...rlpList(changed, 'storage changes').map((change) => rlpList(change, 'a change')[0]),
      ...rlpList(read, 'storage reads'),
    ]
    keys.add(
      toHex(rlpFixed(address, 20, 'an address')),
      slots.map((slot) => slotOf(rlpBigint(slot, 'a slot'))),
    )
  }
  return keys
}

function slotOf(slot: bigint): Hex {
  return toHex(bigintTo(slot, 32))
}
