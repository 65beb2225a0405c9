/**
 * Most simulations begin with a block whose header has no overrides. That header and the block's system calls are the
 * same for all simulations on one base, and cost more than a token transfer. So they are computed once.
 *
 * This is right if the user's calls touch no account that the system calls read: then their order does not matter.
 * The user's calls see those accounts as missing, and a simulation that needs one starts again without the shortcut.
 */
import type { Address } from '#chain/block/block-ref.ts'
import { isActive } from '#chain/fork/rules.ts'
import type { StateView } from '#chain/state-view.ts'
import { ACCOUNTS } from '#chain/trie/rows.ts'
import { trieRootOf } from '#chain/trie/update.ts'
import { equalBytes, toHex } from '#lib/bytes.ts'
import type { NumberedBlock } from './complete-chain.ts'
import { draftOf } from './draft-header.ts'
import { type Run, simulateBlock, type UsualBlock } from './simulated-block.ts'
import { type Base, SimulatedChain } from './simulated-chain.ts'

/** The newest bases, each with and without validation. */
const KEPT_MAX = 8
/** Ethereum's system calls read five accounts. Each read of a user's call is compared with all. */
const READ_ACCOUNTS_MAX = 16

type Terms = Pick<Run, 'config' | 'manner' | 'pace'>

export class UsualBlocks {
  /** A base that is named only once, as most old blocks are, is not worth an empty block. */
  readonly #kept = new Map<string, UsualBlock | 'namedOnce' | 'unfit'>()
  /** A master may tell of a new fork while this process runs. */
  #config: object | undefined

  /**
   * @param first the first block of a simulation on this base
   * @throws as `simulate`
   */
  find(first: NumberedBlock, base: Base, terms: Terms): UsualBlock | undefined {
    if (Object.keys(first.block).length > 0) return undefined
    if (terms.config.json !== this.#config) this.#kept.clear()
    this.#config = terms.config.json
    // The root too, because a frame that is derived again may give a block another state.
    const key = `${base.header.hash}${toHex(trieRootOf(base.trie, ACCOUNTS))}${terms.manner.validation}`
    const known = this.#kept.get(key)
    if (known === undefined && this.#kept.size === KEPT_MAX)
      this.#kept.delete(this.#kept.keys().next().value as string)
    const found = known === 'namedOnce' ? (runEmpty(first, base, terms) ?? 'unfit') : (known ?? 'namedOnce')
    if (found !== known) this.#kept.set(key, found)
    return typeof found === 'string' ? undefined : found
  }
}

function runEmpty(first: NumberedBlock, base: Base, terms: Terms): UsualBlock | undefined {
  const draft = draftOf(first, base.header, terms)
  // From Amsterdam on, one session must list the accesses of all calls (EIP-7928).
  if ('reason' in draft || !isActive(draft.rules, 'cancun') || isActive(draft.rules, 'amsterdam'))
    return undefined
  const read: Address[] = []
  const chain = new SimulatedChain({ ...base, view: noting(base.view, read) }, terms.pace)
  const run = { ...terms, chain, budget: { gas: 0n, bytes: 0 } }
  const empty = simulateBlock({ ...first, state: new Map(), calls: [] }, run)
  if ('kind' in empty || read.length > READ_ACCOUNTS_MAX) return undefined
  return { draft, changes: chain.changes(), requests: empty.requests, read }
}

/** The EVM reads an account before its slots and its code. */
function noting(view: StateView, read: Address[]): StateView {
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
