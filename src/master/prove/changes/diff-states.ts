/**
 * Derives a block's changes by comparing its state trie and storage tries with those of its parent.
 *
 * The comparison runs in rounds. Each round descends as far as the known trie nodes allow, in all tries at
 * once, and then asks a `NodeSource` for the trie nodes at which it stopped. It ends when every subtree that
 * differs has been followed to its leaves, so the changes are complete by construction. Trie nodes and code
 * are found only by their hashes, so a source can fail the comparison but cannot change its result.
 */
import { wordKey } from '#ethereum/chain/codec/map-key.ts'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpBigint, rlpBytes } from '#ethereum/chain/codec/rlp-fields.ts'
import { type AccountDiff, hasNewCode, type SlotDiff } from '#ethereum/chain/delta/state-diff.ts'
import { type AccountLeaf, accountLeaf } from '#ethereum/chain/proof/account-leaf.ts'
import {
  descend,
  type LeafDifference,
  neededHash,
  rootPair,
  type SubtreePair,
} from '#ethereum/chain/proof/trie-diff.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import { transientKeccak256 } from '#ethereum/revm/keccak.ts'
import { fromHex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { TimeSlices } from '#base/io/time-slices.ts'
import { ENTRY_BYTES, NodeCache, NodeTable } from './node-table.ts'

export interface DiffLimits {
  /**
   * The most pairs of subtrees that are compared. The byte limit does not bound this, because a few nodes
   * that refer to each other repeatedly can form a vast trie.
   */
  readonly pairsMax: number
  /** The most memory for the trie nodes and the code that are received. */
  readonly bytesMax: number
  /** The most rounds of requests to the source. */
  readonly roundsMax: number
}

/**
 * The default limits. A block of Ethereum's mainnet takes about 8,000 pairs, 10 MB and 20 rounds. Each round
 * descends at least one level, and an account and its slot are at most 65 trie nodes deep each, so 2 × 65
 * rounds suffice.
 */
export const DIFF_LIMITS: DiffLimits = { pairsMax: 1_000_000, bytesMax: 512 * 2 ** 20, roundsMax: 140 }
/** The size of the node cache, which is enough for the trie nodes that several mainnet blocks write. */
const CACHE_BYTES_MAX = 32 * 2 ** 20
/** The number of received items between two calls of `onProgress`. */
const PROGRESS_NODES = 10_000
/** A trie is split if at least this many children of its root differ. */
const SPLIT_CHILDREN_MIN = 8
const EMPTY_ROOT = fromHex(EMPTY_TRIE_ROOT)
const ZERO = new Uint8Array(0)

/** The state of the parent, or that of the block. */
export type Side = 'before' | 'after'

export interface MissingNode extends Pick<SubtreePair, 'path' | 'depth'> {
  readonly hash: Uint8Array
  readonly side: Side
  /** The hashed address of the account whose storage trie has the node. Undefined for the state trie. */
  readonly owner: Uint8Array | undefined
}

export interface MissingCode {
  readonly hash: Uint8Array
  /** The hashed address of an account that has this code after the block. */
  readonly owner: Uint8Array
}

/** Fetches trie nodes and code into `received`. It may add more than it was asked for, and need not verify any. */
export interface NodeSource {
  nodes(missing: readonly MissingNode[], received: Received): Promise<void>
  codes(missing: readonly MissingCode[], received: Received): Promise<void>
}

/**
 * Creates the cache of the trie nodes that recent blocks have written. The next block needs many of them for the trie of
 * its parent.
 *
 * @param shares how many workers have one, each for its part of the tries
 */
export function createNodeCache(shares = 1): NodeCache {
  return new NodeCache(CACHE_BYTES_MAX / shares)
}

interface DiffDeps {
  readonly source: NodeSource
  readonly cache: NodeCache
  readonly slices: TimeSlices
  readonly limits?: DiffLimits
  /** Called whenever another `PROGRESS_NODES` nodes have arrived. */
  readonly onProgress?: () => void
}

/**
 * Returns every account whose leaf differs between two states, with its new code and the slots that differ. The
 * storage of a deleted account is not read.
 *
 * @throws Fault master/changes-incomplete, master/changes-too-large, chain/malformed, chain/rlp, and the errors of
 *   the source and of `slices`
 */
export async function diffStates(
  roots: Readonly<Record<Side, Uint8Array>>,
  deps: DiffDeps,
): Promise<readonly AccountDiff[]> {
  return new StateDiff(deps).run(stateTrie(roots))
}

/**
 * Works like {@link diffStates}, but stops after about `leavesMax` accounts and slots. Applying the result to the
 * earlier state always brings it closer to the later one.
 */
export async function diffStatesUpTo(
  roots: Readonly<Record<Side, Uint8Array>>,
  leavesMax: number,
  deps: DiffDeps,
): Promise<{ readonly accounts: readonly AccountDiff[]; readonly isComplete: boolean }> {
  const diff = new StateDiff(deps, { leavesMax })
  return { accounts: await diff.run(stateTrie(roots)), isComplete: diff.isComplete }
}

/** A pair of subtrees. It can be sent to another thread, because both sides are references and not decoded nodes. */
export interface Subtree {
  readonly pair: SubtreePair
  /** The hashed address of the account whose storage it is. Undefined for the state trie. */
  readonly owner: Uint8Array | undefined
}

/**
 * Works like {@link diffStates}, but on some subtrees. The owner of a storage subtree is returned with its slots only.
 *
 * @param splits if true, the children of a root are returned as `rest` and not compared, if many of them differ
 */
export async function diffSubtrees(
  subtrees: readonly Subtree[],
  splits: boolean,
  deps: DiffDeps,
): Promise<{ readonly accounts: readonly AccountDiff[]; readonly rest: readonly Subtree[] }> {
  const diff = new StateDiff(deps, { splits })
  return { accounts: await diff.run(subtrees), rest: diff.rest }
}

/** Returns the subtrees with which the comparison of two states starts: none if they are equal. */
export function stateTrie({ before, after }: Readonly<Record<Side, Uint8Array>>): Subtree[] {
  const pair = rootPair(before, after)
  return pair === undefined ? [] : [{ pair, owner: undefined }]
}

/** The trie nodes and the code that have been received for one block, by their own hashes. */
export class Received {
  readonly #byHash = new NodeTable()
  readonly #slices: TimeSlices
  readonly #bytesMax: number
  readonly #onProgress: (() => void) | undefined

  #bytes = 0
  #count = 0

  constructor(slices: TimeSlices, bytesMax: number, onProgress?: () => void) {
    this.#onProgress = onProgress
    this.#slices = slices
    this.#bytesMax = bytesMax
  }

  /**
   * Adds trie nodes or code.
   *
   * @throws Fault master/changes-too-large, and the errors of TimeSlices.pause
   */
  async add(all: readonly Uint8Array[]): Promise<void> {
    for (const bytes of all) {
      if (this.#slices.isOver()) await this.#slices.pause()
      this.#bytes += bytes.length + ENTRY_BYTES
      if (this.#bytes > this.#bytesMax) throw tooLarge(`${this.#bytesMax} bytes of trie nodes and code`)

      this.#byHash.add(transientKeccak256(bytes), bytes)
      if (++this.#count % PROGRESS_NODES === 0) this.#onProgress?.()
    }
  }

  get(hash: Uint8Array): Uint8Array | undefined {
    return this.#byHash.get(hash)
  }

  /** Returns the items that have not been received. */
  lacking<T extends { readonly hash: Uint8Array }>(wanted: readonly T[]): T[] {
    return wanted.filter(({ hash }) => this.get(hash) === undefined)
  }
}

interface Account extends AccountDiff {
  readonly slots: SlotDiff[]
}

/** The comparison of one pair of subtrees. */
interface Task {
  readonly pair: SubtreePair
  /** The account whose storage is compared. Undefined for the state trie. */
  readonly account: Account | undefined
  /** The nodes that were found in an earlier round. The cache may have evicted them since. */
  before?: Uint8Array | undefined
  after?: Uint8Array | undefined
}

/** One comparison of two states. */
class StateDiff {
  readonly #deps: DiffDeps
  readonly #limits: DiffLimits
  readonly #received: Received

  /** The accounts that have been found to differ. */
  readonly #accounts: Account[] = []
  /** The number of pairs of subtrees so far. */
  #pairs = 0
  /** The number of differing leaves that may still be collected. */
  #leavesLeft: number
  /** False if the comparison has stopped at the limit on leaves. */
  isComplete = true
  readonly #splits: boolean
  /** The subtrees that are left to other comparisons. */
  readonly rest: Subtree[] = []

  constructor(deps: DiffDeps, { leavesMax = Number.POSITIVE_INFINITY, splits = false } = {}) {
    this.#splits = splits
    this.#leavesLeft = leavesMax
    this.#deps = deps
    this.#limits = deps.limits ?? DIFF_LIMITS
    this.#received = new Received(deps.slices, this.#limits.bytesMax, deps.onProgress)
  }

  async run(subtrees: readonly Subtree[]): Promise<readonly AccountDiff[]> {
    let tasks = subtrees.flatMap(({ pair, owner }) => this.#tasksOf(pair, owner && this.#accountFor(owner)))
    for (let round = 1; ; round++) {
      const { blocked, missing } = await this.#advance(tasks)
      if (blocked.length === 0) return this.#withCodes()
      if (round > this.#limits.roundsMax) throw tooLarge(`${this.#limits.roundsMax} rounds of requests`)

      await this.#deps.source.nodes(missing, this.#received)
      const [lacking] = this.#received.lacking(missing)
      if (lacking !== undefined) throw incomplete(`the node did not return ${describeNode(lacking)}`)
      tasks = blocked
    }
  }

  /**
   * Descends as far as the known trie nodes allow. Returns the tasks that are blocked and the trie nodes that
   * they need. Both are in key order, because the node serves trie nodes fastest that way.
   */
  async #advance(tasks: readonly Task[]): Promise<{ blocked: Task[]; missing: MissingNode[] }> {
    const { slices, cache } = this.#deps
    const blocked: Task[] = []
    const missing: MissingNode[] = []
    const requested = new NodeTable()

    /** Looks up one side's node, and returns false if it is missing. */
    const resolve = (task: Task, side: Side): boolean => {
      const { path, depth, ours, theirs } = task.pair
      const hash = neededHash(side === 'before' ? ours : theirs)
      if (hash === undefined || task[side] !== undefined) return true

      // Cache only the trie nodes of the block's own state, because the next block is compared with that
      // state.
      const node = this.#received.get(hash) ?? cache.get(hash)
      task[side] = node
      if (node !== undefined) {
        if (side === 'after') cache.add(hash, node)
        return true
      }

      // Request a node only once, even if several tries have it.
      if (requested.add(hash, ZERO)) missing.push({ hash, side, owner: task.account?.hash, path, depth })
      return false
    }

    const stack = tasks.toReversed()
    for (let task = stack.pop(); task !== undefined; task = stack.pop()) {
      // Stop once the blocked tasks will use up the limit on leaves, since each leads to at least one.
      if (blocked.length >= this.#leavesLeft) {
        this.isComplete = false
        break
      }
      if (slices.isOver()) await slices.pause()

      const hasBefore = resolve(task, 'before')
      const hasAfter = resolve(task, 'after')
      if (!hasBefore || !hasAfter) {
        blocked.push(task)
        continue
      }

      const below = descend(task.pair, task.before, task.after)
      if (
        this.#splits &&
        task.pair.depth === 0 &&
        below.length >= SPLIT_CHILDREN_MIN &&
        below.every(hasReferences)
      ) {
        this.rest.push(...below.map((pair) => ({ pair, owner: task.account?.hash })))
        continue
      }

      for (const found of below.reverse()) {
        const next = 'key' in found ? this.#addLeaf(found, task.account) : this.#tasksOf(found, task.account)
        stack.push(...next)
      }
    }

    return { blocked, missing }
  }

  /** Returns the account that collects the slots of a given subtree. Consecutive subtrees of one owner share it. */
  #accountFor(hash: Uint8Array): Account {
    const last = this.#accounts.at(-1)
    if (last?.hash === hash) return last

    const account = { hash, before: undefined, after: undefined, slots: [] }
    this.#accounts.push(account)
    return account
  }

  /** Returns the task for a pair of subtrees, if there is a pair, and counts it against the limit. */
  #tasksOf(pair: SubtreePair | undefined, account: Account | undefined): Task[] {
    if (pair === undefined) return []
    if (++this.#pairs > this.#limits.pairsMax) throw tooLarge(`${this.#limits.pairsMax} trie nodes`)
    return [{ pair, account }]
  }

  /**
   * Records a leaf that differs, where `ours` is its value before the block and `theirs` after it. For an
   * account, it returns the comparison of its storage.
   */
  #addLeaf({ key: hash, ours, theirs }: LeafDifference, owner: Account | undefined): Task[] {
    if (owner !== undefined) {
      this.#leavesLeft--
      owner.slots.push({ hash, before: slotOf(ours), after: slotOf(theirs) })
      return []
    }

    const before = ours && accountOf(ours)
    const after = theirs && accountOf(theirs)
    const account = { hash, before, after, slots: [] }
    this.#accounts.push(account)

    // Count the account as a leaf only if its storage is unchanged. Otherwise its slots are counted.
    const storage = after && rootPair(before?.storageRoot ?? EMPTY_ROOT, after.storageRoot)
    if (storage === undefined) this.#leavesLeft--
    return this.#tasksOf(storage, account)
  }

  /** Fetches the code of the accounts whose code has changed, and returns all changed accounts. */
  async #withCodes(): Promise<AccountDiff[]> {
    const wanted = new Map<string, MissingCode>()
    const codeHashOf = (account: Account) => (hasNewCode(account) ? account.after?.codeHash : undefined)
    for (const account of this.#accounts) {
      const hash = codeHashOf(account)
      if (hash !== undefined) wanted.set(wordKey(hash), { hash, owner: account.hash })
    }

    const missing = [...wanted.values()]
    if (missing.length > 0) await this.#deps.source.codes(missing, this.#received)
    const [lacking] = this.#received.lacking(missing)
    if (lacking !== undefined)
      throw incomplete(`the node did not return the code with hash ${toHex(lacking.hash)}`)

    return this.#accounts.map((account) => {
      const hash = codeHashOf(account)
      return hash === undefined ? account : { ...account, code: this.#received.get(hash)?.slice() }
    })
  }
}

function hasReferences(found: SubtreePair | LeafDifference): found is SubtreePair {
  return (
    !('key' in found) &&
    [found.ours, found.theirs].every((side) => side === undefined || side instanceof Uint8Array)
  )
}

/** Decodes an account's leaf. Throws if its nonce or balance is too large for a delta to reproduce it. */
function accountOf(rlp: Uint8Array): AccountLeaf {
  const leaf = accountLeaf(rlp)
  rlpBigint(leaf.nonce, 'the nonce of an account', 8)
  rlpBigint(leaf.balance, 'the balance of an account')
  return leaf
}

/** Decodes a slot's leaf. A missing leaf is the value zero. */
function slotOf(rlp: Uint8Array | undefined): Uint8Array {
  if (rlp === undefined) return ZERO

  const value = rlpBytes(decodeRlp(rlp), 'a slot')
  if (rlpBigint(value, 'a slot') === 0n)
    throw new Fault('chain/malformed', 'storage trie has a leaf for zero')
  return value
}

/** Returns a node's path as hex digits, with the prefix `0x`. Every hashed key below the node starts with them. */
export function pathOf({ path, depth }: MissingNode): string {
  return toHex(path).slice(0, 2 + depth)
}

/** Describes a trie node's place, for error messages. */
export function describeNode(node: MissingNode): string {
  const trie =
    node.owner === undefined ? 'state trie' : `storage trie of the account with hash ${toHex(node.owner)}`
  return `the ${node.depth === 0 ? 'root' : `trie node at ${pathOf(node)}`} of the ${trie} ${node.side} the block`
}

/** Creates the fault for a source that has not supplied all trie nodes or code. */
export function incomplete(message: string): Fault {
  return new Fault('master/changes-incomplete', message)
}

/** Creates the fault for a comparison that exceeds a limit. */
export function tooLarge(limit: string): Fault {
  return new Fault(
    'master/changes-too-large',
    `comparing the tries of the block and its parent takes more than ${limit}`,
  )
}
