/**
 * State strategy for dev nodes: fetches the state that a block reads without proofs. A dev node can change
 * its state without a block, and one that forks another chain has no state root, so there is nothing to
 * verify against. These frames have the level `receipts`.
 */
import { fetchBlock, fetchRef } from '#master/client/fetch.ts'
import { fetchTold } from './fetch-told.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { Told } from '#evm/stateless/derive-by-word.ts'
import type { MissingState } from '#evm/stateless/guessed-state.ts'
import type { Block } from '#chain/block/frame.ts'
import type { BlockHash } from '#chain/block/block-ref.ts'
import { KeySet } from '#chain/proof/state-keys.ts'
import { assert } from '#lib/assert.ts'
import type { Way } from '#master/source/source.ts'
import { BEACON_ROOTS, namedKeys } from './named-keys.ts'
import { inRounds, type RoundParts } from './rounds.ts'

/**
 * Dev nodes never make the EIP-4788 system call. Marking the contract as absent makes that call a no-op here
 * too.
 */
const NOTHING: Told = {
  accounts: new Map([[BEACON_ROOTS, undefined]]),
  slots: new Map(),
  codes: [],
  blockHashes: new Map(),
}

export function wordWay(client: ExecutionClient, parts: Omit<RoundParts, 'executor'>): Way {
  const calm = oneByOne(client)
  return {
    source: 'trace',
    async fetch(hash) {
      const block = await fetchBlock(client, hash)
      if (block === undefined) return undefined
      const keys = namedKeys(block)
      keys.delete(BEACON_ROOTS)
      const first = { keys, codes: [], removed: new KeySet() }
      return { block, told: await more(NOTHING, first, block, calm), source: 'trace' }
    },
    execute: (fetched, executor) =>
      inRounds(fetched, { ...parts, executor }, async ({ block, told, ...asked }, missing) => {
        assert(told !== undefined, 'a block comes with the first values')
        return { ...asked, block, told: await more(told, missing, block, calm) }
      }),
  }
}

/**
 * Serializes calls. An anvil that forks another chain blocks a thread while it fetches remote state, and
 * several concurrent calls deadlock it on a small machine.
 */
function oneByOne(client: ExecutionClient): ExecutionClient {
  let last: Promise<unknown> = Promise.resolve()
  return {
    ...client,
    call(method, params) {
      const answer = last.then(() => client.call(method, params))
      last = answer.catch(() => {}) // the caller gets the error
      return answer
    },
  }
}

async function more(
  known: Told,
  { keys, blockHash }: MissingState,
  { header }: Block,
  client: ExecutionClient,
): Promise<Told> {
  const [told, blockHashes] = await Promise.all([
    fetchTold(client, { keys, known: known.accounts }, header.parentHash),
    blockHash === undefined ? [] : fetchHashes(client, blockHash, header.number),
  ])
  const slots = new Map(known.slots)
  for (const [address, words] of told.slots)
    slots.set(address, new Map([...(slots.get(address) ?? []), ...words]))
  return {
    slots,
    accounts: told.accounts,
    codes: [...known.codes, ...told.codes],
    blockHashes: new Map([[header.number - 1, header.parentHash], ...known.blockHashes, ...blockHashes]),
  }
}

async function fetchHashes(
  client: ExecutionClient,
  oldest: number,
  before: number,
): Promise<[number, BlockHash][]> {
  const numbers = Array.from({ length: before - oldest }, (_, i) => oldest + i)
  const refs = await Promise.all(numbers.map((number) => fetchRef(client, number)))
  return refs.flatMap((ref) => (ref === undefined ? [] : [[ref.number, ref.hash]]))
}
