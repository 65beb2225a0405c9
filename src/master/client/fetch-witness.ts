/**
 * Fetches block witnesses with `debug_executionWitness`. They are only decoded here. The thread that executes
 * blocks verifies them.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { type Witness, witnessFromJson } from '#ethereum/chain/block/witness.ts'
import { jsonBytes, jsonList, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { KeySet, type StateKeys } from '#ethereum/chain/proof/state-keys.ts'
import type { Hex } from '#base/lib/bytes.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { classifyError } from '#ethereum/rpc/dialect/client-errors.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { isResponseTooLarge, type RpcError } from './calls.ts'
import type { ExecutionClient } from './client.ts'

/** The methods that return a witness. Base's node accepts a block hash only with the second, and bor with the third. */
export const WITNESS_METHODS = [
  'debug_executionWitness',
  'debug_executionWitnessByBlockHash',
  'debug_executionWitnessByHash',
] as const
export type WitnessMethod = (typeof WITNESS_METHODS)[number]

const ADDRESS = /^0x[\da-f]{40}$/
const SLOT = /^0x[\da-f]{64}$/

export type WitnessOutcome<T = Witness> = { readonly witness: T } | { readonly error: RpcError }

/**
 * Fetches the witness of a block, or the node's JSON-RPC error. A witness that cannot be decoded is returned
 * as an error too.
 *
 * @throws the errors of ExecutionClient.request
 */
export function fetchWitness(
  client: ExecutionClient,
  hash: BlockHash,
  method?: WitnessMethod,
): Promise<WitnessOutcome> {
  return requestWitness(client, hash, { method, decode: witnessFromJson })
}

/** The parts of a witness whose form does not depend on the block's fork. */
export interface WitnessNodes {
  readonly nodes: readonly Uint8Array[]
  /**
   * The accounts and slots that the block has used. geth lists none, and some nodes omit accounts that do not
   * exist after the block.
   */
  readonly keys: StateKeys
  /** True if `keys` has only the accounts, because the witness does not show whose its slots are. */
  readonly lacksSlots: boolean
}

/** Like {@link fetchWitness}, but decodes only the trie nodes and the keys. */
export function fetchWitnessNodes(
  client: ExecutionClient,
  hash: BlockHash,
  method?: WitnessMethod,
): Promise<WitnessOutcome<WitnessNodes>> {
  const decode = (json: unknown): WitnessNodes => ({
    nodes: jsonList(jsonObject(json, 'a witness')['state'], 'state').map((node) => jsonBytes(node, 'state')),
    ...keysOfWitness(json),
  })
  return requestWitness(client, hash, { method, decode })
}

/**
 * Reads the keys of a witness, and ignores any that is neither an address nor a slot. reth lists each address
 * before its slots. Erigon sorts addresses and slots together, and lists a slot once for all accounts.
 */
export function keysOfWitness(json: unknown): Pick<WitnessNodes, 'keys' | 'lacksSlots'> {
  const { keys: items } = jsonObject(json, 'a witness')
  const listed = (Array.isArray(items) ? items : []).map((item) => String(item).toLowerCase() as Hex)
  const isSorted = listed.every((key, i) => key > (listed[i - 1] ?? ''))

  const keys = new KeySet()
  let address: Hex | undefined
  for (const key of listed) {
    if (ADDRESS.test(key)) {
      address = key
      keys.add(address)
    } else if (!isSorted && SLOT.test(key) && address !== undefined) {
      keys.add(address, [key])
    }
  }
  return { keys, lacksSlots: isSorted && listed.some((key) => SLOT.test(key)) }
}

async function requestWitness<T>(
  client: ExecutionClient,
  hash: BlockHash,
  {
    method = 'debug_executionWitness',
    decode,
  }: { readonly method: WitnessMethod | undefined; readonly decode: (json: unknown) => T },
): Promise<WitnessOutcome<T>> {
  const outcome = await client.request(method, [hash]).catch((error) => {
    // Turn an oversized response into a JSON-RPC error, so that the master gets the block's state from
    // `eth_getProof` instead. Such a response closes a WebSocket, so the other witness requests on it fail
    // with the same error. They fall back too, because retrying them together would close it again.
    if (!isResponseTooLarge(error)) throw error
    return { error: { code: CODE.tooLarge, message: messageOf(error) }, isOurLimit: true }
  })

  if ('error' in outcome) {
    // Set the code `tooLarge` or `timeout` only if the witness really was too large or too slow. The node's own
    // code cannot show that, because nodes use the same code for other errors too.
    const kind = 'isOurLimit' in outcome ? 'tooLarge' : classifyError(outcome.error)
    const code = kind === 'tooLarge' || kind === 'timeout' ? CODE[kind] : CODE.server
    return { error: { ...outcome.error, code } }
  }

  if (outcome.result === null) return { error: { code: CODE.server, message: 'it returned null' } }
  try {
    return { witness: decode(outcome.result) }
  } catch (cause) {
    if (!(cause instanceof Fault)) throw cause
    return { error: { code: CODE.server, message: `it has an unknown format: ${messageOf(cause)}` } }
  }
}
