/**
 * Fetches Merkle proofs (`eth_getProof`) and contract code from the node. They are only decoded here. The
 * thread that executes blocks verifies trie nodes and code by their hashes.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { jsonBytes, jsonHash, jsonList, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import type { StateKeys } from '#ethereum/chain/proof/state-keys.ts'
import type { Hex } from '#base/lib/bytes.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { ExecutionClient } from './client.ts'

/** Slots per eth_getProof call; geth rejects more. */
const SLOTS_MAX = 1_024
/**
 * Concurrent calls per block. A master fetches up to eight blocks at once, and their 8 × 96 = 768 calls must
 * fit the queue for the node, which holds 1,024 (`CALLS_QUEUED_MAX`).
 */
const CALLS_MAX = 96

export interface FetchedProofs {
  /** RLP of trie nodes. */
  readonly nodes: readonly Uint8Array[]
  /** The code hash of each account, as the node reports it. */
  readonly codeHashes: ReadonlyMap<Hex, Hex>
}

/**
 * Fetches the trie nodes that prove `keys` at a block, without duplicates.
 *
 * @throws Fault master/client-bad-response, and the errors of ExecutionClient.call
 */
export async function fetchProofs(
  client: ExecutionClient,
  keys: StateKeys,
  blockHash: BlockHash,
): Promise<FetchedProofs> {
  const calls = [...keys].flatMap(([address, slots]) =>
    toChunks([...slots], SLOTS_MAX).map((chunk) => [address, chunk, { blockHash }] as const),
  )

  // Deduplicate the trie nodes while they are still hex strings. Proofs share the nodes near the root.
  const nodes = new Set<string>()
  const codeHashes = new Map<Hex, Hex>()

  await mapInBatches(calls, async (params) => {
    const [address] = params
    const proof = await client.call('eth_getProof', params)

    decodeState(address, () => {
      const json = jsonObject(proof, 'a proof')
      const storage = jsonList(json['storageProof'] ?? [], 'storageProof')
      const lists = [
        json['accountProof'],
        ...storage.map((slot) => jsonObject(slot, 'storageProof')['proof']),
      ]

      for (const list of lists) {
        for (const node of jsonList(list ?? [], 'proof')) nodes.add(String(node))
      }
      codeHashes.set(address, jsonHash(json['codeHash'], 'codeHash') as Hex)
    })
  })

  return {
    nodes: decodeState(blockHash, () => [...nodes].map((node) => jsonBytes(node, 'proof'))),
    codeHashes,
  }
}

/**
 * Fetches the code of each address at a block.
 *
 * @throws Fault master/client-bad-response, and the errors of ExecutionClient.call
 */
export async function fetchCodes(
  client: ExecutionClient,
  addresses: readonly Hex[],
  blockHash: BlockHash,
): Promise<readonly Uint8Array[]> {
  return mapInBatches(addresses, async (address) => {
    const code = await client.call('eth_getCode', [address, { blockHash }])
    return decodeState(address, () => jsonBytes(code, 'code'))
  })
}

/** Maps `items` through `send` in batches of limited concurrency, preserving their order. */
export async function mapInBatches<T, R>(items: readonly T[], send: (one: T) => Promise<R>): Promise<R[]> {
  const results: R[] = []
  for (const chunk of toChunks(items, CALLS_MAX)) results.push(...(await Promise.all(chunk.map(send))))
  return results
}

/** Splits a list into chunks of at most `max` items. An empty list yields one empty chunk. */
function toChunks<T>(all: readonly T[], max: number): readonly (readonly T[])[] {
  const count = Math.max(1, Math.ceil(all.length / max))
  return Array.from({ length: count }, (_, i) => all.slice(i * max, (i + 1) * max))
}

/**
 * Runs a decoder on state that the node has returned for `what`, such as an address.
 *
 * @throws Fault master/client-bad-response if the decoder throws a Fault
 */
export function decodeState<T>(what: string, decode: () => T): T {
  try {
    return decode()
  } catch (cause) {
    if (!(cause instanceof Fault)) throw cause
    const message = `cannot decode state of ${what} from node: ${messageOf(cause)}`
    throw new Fault('master/client-bad-response', message, { what }, { cause })
  }
}
