/** Proofs of single keys from `eth_getProof`, and codes. They are only decoded here: nodes and codes prove themselves to the executor. */
import type { BlockHash } from '#chain/block/block-ref.ts'
import { jsonBytes, jsonHash, jsonList, jsonObject } from '#chain/codec/json-fields.ts'
import type { StateKeys } from '#chain/proof/state-keys.ts'
import type { Hex } from '#lib/bytes.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import type { ExecutionClient } from './client.ts'

/** Slots per eth_getProof call; geth rejects more. */
const SLOTS_MAX = 1_024
/** Concurrent calls per block. Eight blocks are fetched at once, and the client's queue holds 1,024. */
const CALLS_MAX = 96

export interface FetchedProofs {
  /** RLP of trie nodes. */
  readonly nodes: readonly Uint8Array[]
  /** The code hash of each account, as the client reports it. */
  readonly codeHashes: ReadonlyMap<Hex, Hex>
}

/** @throws Fault master/client-garbled, and those of ExecutionClient.call */
export async function fetchProofs(
  client: ExecutionClient,
  keys: StateKeys,
  blockHash: BlockHash,
): Promise<FetchedProofs> {
  const calls = [...keys].flatMap(([address, slots]) =>
    inPieces([...slots], SLOTS_MAX).map((piece) => [address, piece, { blockHash }] as const),
  )
  // Proofs share the nodes near the root. As text they are quickly told apart.
  const nodes = new Set<string>()
  const codeHashes = new Map<Hex, Hex>()
  await inTurns(calls, async (params) => {
    const proof = await client.call('eth_getProof', params)
    decoded(params[0], () => {
      const json = jsonObject(proof, 'a proof')
      const storage = jsonList(json['storageProof'] ?? [], 'storageProof')
      const lists = [
        json['accountProof'],
        ...storage.map((slot) => jsonObject(slot, 'storageProof')['proof']),
      ]
      for (const list of lists) for (const node of jsonList(list ?? [], 'proof')) nodes.add(String(node))
      codeHashes.set(params[0], jsonHash(json['codeHash'], 'codeHash') as Hex)
    })
  })
  return { nodes: decoded(blockHash, () => [...nodes].map((node) => jsonBytes(node, 'proof'))), codeHashes }
}

/** @throws Fault master/client-garbled, and those of ExecutionClient.call */
export async function fetchCodes(
  client: ExecutionClient,
  addresses: readonly Hex[],
  blockHash: BlockHash,
): Promise<readonly Uint8Array[]> {
  return inTurns(addresses, async (address) => {
    const code = await client.call('eth_getCode', [address, { blockHash }])
    return decoded(address, () => jsonBytes(code, 'code'))
  })
}

/** Asks for a limited number at once. Answers are in the order of `asked`. */
export async function inTurns<T, R>(asked: readonly T[], ask: (one: T) => Promise<R>): Promise<R[]> {
  const answers: R[] = []
  for (const piece of inPieces(asked, CALLS_MAX)) answers.push(...(await Promise.all(piece.map(ask))))
  return answers
}

/** At least one piece. */
function inPieces<T>(all: readonly T[], max: number): readonly (readonly T[])[] {
  const count = Math.max(1, Math.ceil(all.length / max))
  return Array.from({ length: count }, (_, i) => all.slice(i * max, (i + 1) * max))
}

export function decoded<T>(what: string, decode: () => T): T {
  try {
    return decode()
  } catch (cause) {
    if (!(cause instanceof Fault)) throw cause
    const message = `the execution client's state of ${what} cannot be decoded: ${messageOf(cause)}`
    throw new Fault('master/client-garbled', message, { what }, { cause })
  }
}
