/**
 * Verifies the blocks of a *dev node*, a node for local development such as anvil, by executing them on state
 * that is fetched without proofs. A dev node can change its state without a block, and one that forks another
 * chain has no state root, so there is nothing to verify the state against. These frames have the level
 * `receipts`: everything but the state root is checked.
 */
import { blockOfFlat } from '#ethereum/chain/block/flat-block.ts'
import { fetchBlock, fetchRef } from '#master/client/fetch.ts'
import { fetchUnprovenState } from './fetch-unproven.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { UnprovenState } from '#ethereum/evm/stateless/derive-unproven.ts'
import type { MissingState } from '#ethereum/evm/stateless/speculative-state.ts'
import type { Block } from '#ethereum/chain/block/frame.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { KeySet } from '#ethereum/chain/proof/state-keys.ts'
import { assert } from '#base/lib/assert.ts'
import type { Prover } from '#master/prove/prover.ts'
import { BEACON_ROOTS, staticKeys } from './static-keys.ts'
import { executeInRounds, type RoundDeps } from './rounds.ts'
import type { GenesisBlock } from '#ethereum/chain/fork/genesis.ts'

/**
 * The state that is known before anything is fetched. Dev nodes never make the EIP-4788 system call, so its
 * contract is marked as absent, which makes that call a no-op here too.
 */
const INITIAL_STATE: UnprovenState = {
  accounts: new Map([[BEACON_ROOTS, undefined]]),
  slots: new Map(),
  codes: [],
  blockHashes: new Map(),
}

/**
 * Creates the prover.
 *
 * @param deps.genesis set if the feed starts at genesis. Frames then carry the code of every changed account,
 * because the replicas of such a feed do not fetch missing code.
 */
export function devProver(
  client: ExecutionClient,
  deps: Omit<RoundDeps, 'executor'> & { readonly genesis?: GenesisBlock | undefined },
): Prover {
  const initial = { ...INITIAL_STATE, publishesCodes: deps.genesis !== undefined }
  const serialClient = serializeCalls(client)

  return {
    source: 'trace',
    basis: 'node',
    async fetch(hash, contents) {
      // Take the block from its proven `contents` if they are already known.
      const block = contents ? blockOfFlat(contents.block) : await fetchBlock(client, hash)
      if (block === undefined) return undefined

      // Fetch the keys that are known without executing the block. `prove` then executes it repeatedly, and
      // each time fetches the keys that were missing.
      const keys = staticKeys(block)
      keys.delete(BEACON_ROOTS)
      const first = { keys, codes: [], removed: new KeySet() }
      return {
        block,
        unprovenState: await fetchMissing(initial, first, block, serialClient),
        source: 'trace',
      }
    },

    prove: (fetched, executor) =>
      executeInRounds(
        fetched,
        { ...deps, executor },
        async ({ block, unprovenState, ...requested }, missing) => {
          assert(unprovenState !== undefined, 'a block comes with the first values')
          return {
            ...requested,
            block,
            unprovenState: await fetchMissing(unprovenState, missing, block, serialClient),
          }
        },
      ),
  }
}

/** Serializes calls, because a dev node has few threads and may have to fetch the state from a remote node. */
function serializeCalls(client: ExecutionClient): ExecutionClient {
  let last: Promise<unknown> = Promise.resolve()
  return {
    ...client,
    call(method, params) {
      const result = last.then(() => client.call(method, params))
      last = result.catch(() => {}) // the caller gets the error
      return result
    },
  }
}

/** Fetches the missing accounts, slots and block hashes at a block's parent, and adds them to `known`. */
async function fetchMissing(
  known: UnprovenState,
  { keys, blockHash }: MissingState,
  { header }: Pick<Block, 'header'>,
  client: ExecutionClient,
): Promise<UnprovenState> {
  const [fetched, blockHashes] = await Promise.all([
    fetchUnprovenState(client, { keys, known: known.accounts }, header.parentHash),
    blockHash === undefined ? [] : fetchHashes(client, blockHash, header.number),
  ])

  const slots = new Map(known.slots)
  for (const [address, words] of fetched.slots)
    slots.set(address, new Map([...(slots.get(address) ?? []), ...words]))

  return {
    ...known,
    slots,
    accounts: fetched.accounts,
    codes: [...known.codes, ...fetched.codes],
    blockHashes: new Map([[header.number - 1, header.parentHash], ...known.blockHashes, ...blockHashes]),
  }
}

/** Fetches the hashes of the blocks from `oldest` up to, but excluding, `before`. */
async function fetchHashes(
  client: ExecutionClient,
  oldest: number,
  before: number,
): Promise<[number, BlockHash][]> {
  const numbers = Array.from({ length: before - oldest }, (_, i) => oldest + i)
  const refs = await Promise.all(numbers.map((number) => fetchRef(client, number)))
  return refs.filter((ref) => ref !== undefined).map(({ number, hash }) => [number, hash])
}
