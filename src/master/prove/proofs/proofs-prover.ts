/**
 * Proves a block by executing it on state that is fetched as Merkle proofs (`eth_getProof`). This uses only
 * standard methods, but needs proofs at the parent of each block.
 *
 * The first proofs cover the block access list. Without one, they cover the keys that appear in the block and
 * those that each transaction reads when run alone. Execution then reports any keys that are still missing,
 * usually none, and is repeated with their proofs. A faulty node cannot cause a wrong result, because a
 * forged trie node has a different hash and is never looked up.
 */
import { blockOfFlat } from '#ethereum/chain/block/flat-block.ts'
import type { Block } from '#ethereum/chain/block/frame.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { KeySet } from '#ethereum/chain/proof/state-keys.ts'
import type { Proofs } from '#ethereum/evm/stateless/derive-by-proofs.ts'
import type { MissingState } from '#ethereum/evm/stateless/speculative-state.ts'
import { assert } from '#base/lib/assert.ts'
import type { BestEffortCalls } from '#master/client/cancellable-calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { EngineClient } from '#master/client/engine-client.ts'
import { fetchBlock, fetchHeader, fetchHeaderAt } from '#master/client/fetch.ts'
import { fetchCodes, fetchProofs, mapInBatches } from '#master/client/fetch-proofs.ts'
import type { StateRetention } from '#master/prove/state-retention.ts'
import type { Prover } from '#master/prove/prover.ts'
import { createCodeCache, type CodeCache } from './code-cache.ts'
import { fetchAccessListKeys } from './access-list-keys.ts'
import { executeInRounds, type RoundDeps } from './rounds.ts'
import { accessListCalls, addAccessListKeys, staticKeys } from './static-keys.ts'

/**
 * The time for all `eth_createAccessList` calls of a block. The block is then proven without the unfinished
 * ones.
 */
const ACCESS_LISTS_TIMEOUT_MS = 1_000
/** The code hash that some nodes report for an account that does not exist. */
const ZERO_HASH = `0x${'00'.repeat(32)}`

export interface ProofDeps extends Omit<RoundDeps, 'executor'> {
  /** Sends the calls of `eth_createAccessList`, which never completes for some transactions. */
  readonly bestEffortCalls: BestEffortCalls
  /** The node's Engine API, for block access lists. */
  readonly engine?: EngineClient | undefined
}

/**
 * Creates the prover.
 *
 * @param source `bal` if the node serves access lists for its newest blocks
 */
export function proofsProver(
  client: ExecutionClient,
  source: 'bal' | 'proofs',
  { bestEffortCalls, engine, retention, ...deps }: ProofDeps & { readonly retention: StateRetention },
): Prover {
  const codes = createCodeCache()
  return {
    source,
    basis: 'node',
    async fetch(hash, contents) {
      const block = contents ? blockOfFlat(contents.block) : await fetchBlock(client, hash)
      const parent = block && (await fetchHeader(client, block.header.parentHash))
      if (block === undefined || parent === undefined) return undefined

      const listed = await fetchAccessListKeys({ client, engine }, block.header)
      const first = {
        keys: listed ?? (await estimateKeys(block, bestEffortCalls)),
        codes: [],
        removed: new KeySet(),
      }

      // Fetch the first proofs. `orGap` returns a failure instead of throwing if the node has pruned the
      // parent's state.
      const nothing = { state: [], codes: [], headers: [parent.rlp] }
      return retention.orGap(block.header, async () => ({
        block,
        witness: await fetchMissing(nothing, first, { client, block, codes }),
        source: listed === undefined ? 'proofs' : 'bal',
      }))
    },

    prove: (fetched, executor) =>
      retention.orGap(fetched.block.header, () =>
        executeInRounds(fetched, { ...deps, executor }, async ({ block, witness, ...requested }, missing) => {
          assert(witness !== undefined, 'a block comes with its first proofs')
          return {
            ...requested,
            block,
            witness: await fetchMissing(witness, missing, { client, block, codes }),
          }
        }),
      ),
  }
}

/** Estimates the keys that a block without an access list reads. */
async function estimateKeys(block: Block, bestEffortCalls: BestEffortCalls): Promise<KeySet> {
  const keys = staticKeys(block)
  const calls = accessListCalls(block)
  const lists = await bestEffortCalls.request('eth_createAccessList', calls, ACCESS_LISTS_TIMEOUT_MS)
  for (const list of lists) addAccessListKeys(keys, list)
  return keys
}

interface FetchContext {
  readonly client: ExecutionClient
  readonly block: Pick<Block, 'header'>
  readonly codes: CodeCache
}

/**
 * Fetches the missing proofs, code and headers, and adds them to `known`. Keys are proven at the block's
 * parent. Deleted keys (`removed`) are proven after the block, which reveals the sibling trie nodes that
 * their deletion needs.
 *
 * @throws the errors of ExecutionClient.call
 */
async function fetchMissing(
  known: Proofs,
  missing: MissingState,
  { client, block, codes }: FetchContext,
): Promise<Proofs> {
  const { number, parentHash, hash } = block.header
  const [before, after, headers] = await Promise.all([
    fetchProofs(client, missing.keys, parentHash),
    missing.removed.size === 0 ? undefined : fetchProofs(client, missing.removed, hash),
    fetchHeaders(client, missing.blockHash, number),
  ])

  // Add the code of the proven accounts, from the cache where possible.
  const owners = [...before.codeHashes].filter(([, code]) => code !== EMPTY_CODE_HASH && code !== ZERO_HASH)
  const cached = codes.getMany(owners.map(([, code]) => code))
  const unknown = owners.filter(([, code]) => !codes.has(code)).map(([owner]) => owner)
  const fetched = await fetchCodes(client, [...unknown, ...missing.codes], parentHash)
  codes.add(fetched)

  return {
    state: [...known.state, ...before.nodes],
    codes: [...known.codes, ...cached, ...fetched],
    headers: [...known.headers, ...headers],
    ...(after && { after: after.nodes }),
  }
}

/**
 * Fetches the headers that link the hash of block `oldest` to the parent of block `number`. The parent's
 * header is already known.
 */
async function fetchHeaders(
  client: ExecutionClient,
  oldest: number | undefined,
  number: number,
): Promise<readonly Uint8Array[]> {
  if (oldest === undefined) return []

  const numbers = Array.from({ length: Math.max(0, number - 2 - oldest) }, (_, i) => oldest + 1 + i)
  const headers = await mapInBatches(numbers, (ancestor) => fetchHeaderAt(client, ancestor))
  return headers.flatMap((header) => header?.rlp ?? [])
}
