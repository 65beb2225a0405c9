/**
 * Caches the header and system calls of the first block of an `eth_simulateV1` request. Most simulations
 * start with a block without header overrides. Its header and system calls are then the same for all
 * simulations on one *base*, the real block on which they build. They cost more than a token transfer, so
 * they are computed once, by running an empty block.
 *
 * This is correct if the user's calls touch no account that the system calls read, because then their order
 * does not matter. The user's calls see those accounts as missing, and a simulation that needs one restarts
 * without the cache.
 */
import type { Address } from '#ethereum/chain/block/block-ref.ts'
import { isActive } from '#ethereum/chain/fork/rules.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import { ACCOUNTS } from '#ethereum/chain/trie/rows.ts'
import { trieRootOf } from '#ethereum/chain/trie/update.ts'
import { equalBytes, toHex } from '#base/lib/bytes.ts'
import type { NumberedBlock } from './complete-chain.ts'
import { draftOf } from './draft-header.ts'
import { type SimulationRun, simulateBlock, type CachedEmptyBlock } from './simulated-block.ts'
import { type SimulationBase, SimulatedChain } from './simulated-chain.ts'

/** Maximum number of entries. A base has separate entries with and without validation. */
const ENTRIES_MAX = 8
/**
 * The most accounts that the system calls of a cached block may read. Ethereum's read five. The limit is low
 * because every account that a user's call reads is compared with each of them.
 */
const READ_ACCOUNTS_MAX = 16

type RunOptions = Pick<SimulationRun, 'config' | 'simulation' | 'pace'>

/** Caches the result of running an empty block on each recently used base. */
export class EmptyBlockCache {
  /**
   * A base is `usedOnce` after its first use, and its block is computed only on the second, because most old
   * blocks are used only once. It is `uncacheable` if that block cannot be cached.
   */
  readonly #entries = new Map<string, CachedEmptyBlock | 'usedOnce' | 'uncacheable'>()
  /** The config of the cached entries. It changes if a master announces a new fork. */
  #config: object | undefined

  /**
   * Returns the cached empty block for a base, or undefined if the simulation must run without it.
   *
   * @param first the simulation's first block
   * @throws the same errors as `simulate`
   */
  find(first: NumberedBlock, base: SimulationBase, options: RunOptions): CachedEmptyBlock | undefined {
    if (Object.keys(first.block).length > 0) return undefined

    if (options.config.json !== this.#config) this.#entries.clear()
    this.#config = options.config.json

    // The key includes the state root, because the stored state of a block can change if its frame is derived
    // again.
    const key = `${base.header.hash}${toHex(trieRootOf(base.trie, ACCOUNTS))}${options.simulation.validation}`
    const known = this.#entries.get(key)
    if (known === undefined && this.#entries.size === ENTRIES_MAX)
      this.#entries.delete(this.#entries.keys().next().value as string)

    let found = known ?? 'usedOnce'
    if (known === 'usedOnce') found = runEmpty(first, base, options) ?? 'uncacheable'

    // Cache nothing if the run was a trial that has guessed values which were still being read from disk.
    base.throwIfGuessed?.()
    if (found !== known) this.#entries.set(key, found)
    return typeof found === 'string' ? undefined : found
  }
}

/** Runs the first block without its calls and overrides. Returns undefined if the result cannot be cached. */
function runEmpty(
  first: NumberedBlock,
  base: SimulationBase,
  options: RunOptions,
): CachedEmptyBlock | undefined {
  const draft = draftOf(first, base.header, options)
  // Cache only from Cancun until Amsterdam. From Amsterdam on, the system calls must run together with the
  // user's calls, because the block's access list covers them all (EIP-7928).
  if ('reason' in draft || !isActive(draft.rules, 'cancun') || isActive(draft.rules, 'amsterdam'))
    return undefined

  const read: Address[] = []
  const chain = new SimulatedChain({ ...base, view: recordReads(base.view, read) }, options.pace)
  const run = { ...options, chain, budget: { gas: 0n, chargeOutput() {} } }
  const empty = simulateBlock({ ...first, state: new Map(), calls: [] }, run)

  if ('kind' in empty || read.length > READ_ACCOUNTS_MAX) return undefined
  return { draft, changes: chain.changes(), requests: empty.requests, read }
}

/**
 * Records the accounts that are read. That is enough, because the EVM reads an account before its slots and
 * code.
 */
function recordReads(view: StateView, read: Address[]): StateView {
  return {
    account(address, out) {
      if (read.length <= READ_ACCOUNTS_MAX && !read.some((one) => equalBytes(one, address)))
        read.push(address.slice())
      return view.account(address, out)
    },
    slot: (address, slot, out) => view.slot(address, slot, out),
    code: (hash) => view.code(hash),
    blockHash: (number, out) => view.blockHash(number, out),
  }
}
