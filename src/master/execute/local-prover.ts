/**
 * Proves blocks on a master's local store, so that they need no witness.
 *
 * The store follows the feed in another thread, and is only read here. It may therefore lack the master's
 * newest blocks, or be on another master's branch. The blocks between the last common one and the master's
 * head are laid over it in memory as *layers*, as geth does with its diff layers.
 *
 * The store has the state twice: as a trie, and as the *flat state*, a plain table of accounts and slots that
 * is faster to read but that no root covers. Blocks are executed on the flat state. A block that fails there
 * is executed again on the trie's own leaves, so a wrong account or slot in the flat state only costs time.
 * The leaves also supply the old slots of a contract that the block destroys and creates again. A block that
 * cannot be executed is proven from the changes that the node claims for it, on the trie alone.
 *
 * Invariant: a frame is returned only if its previous values (those that the changed keys had before the
 * block) are leaves of the parent's trie, and its delta turns that trie into the state root of its header.
 */
import type { Address, BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { compareField, type Difference } from '#ethereum/chain/block/difference.ts'
import type { Block, Frame } from '#ethereum/chain/block/frame.ts'
import type { Delta, ValuesBefore } from '#ethereum/chain/delta/delta.ts'
import type { Rules } from '#ethereum/chain/fork/rules.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { AccountClaim } from '#ethereum/chain/proof/claims.ts'
import { proveClaimsOnRows } from '#ethereum/chain/proof/prove-claims-on-rows.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import { leafState, replaceLeaves } from '#ethereum/chain/trie/leaf-state.ts'
import { ACCOUNTS, rootKey, storageOwner, type TrieReader } from '#ethereum/chain/trie/rows.ts'
import { type StagedTries, stagedRows, updateStateTrie } from '#ethereum/chain/trie/state-trie.ts'
import { trieRootOf } from '#ethereum/chain/trie/update.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { checkBlock } from '#ethereum/evm/block/check-block.ts'
import { frameOf, withdrawalsDifference } from '#ethereum/evm/block/derive-block.ts'
import { prefetchBlock } from '#ethereum/evm/block/prefetch-block.ts'
import { decodeFrame } from '#cluster/feed/codec/frame.ts'
import { AssertionFailed } from '#base/lib/assert.ts'
import { equalBytes, fromHex, toHex } from '#base/lib/bytes.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import { unpaced } from '#base/lib/pace.ts'
import type { Compressor } from '#base/io/compress.ts'
import { FIRST_KEY, isEnd } from '#store/base-state/entries.ts'
import { stateAfter } from '#store/branch-view.ts'
import type { StoreView } from '#store/store-view.ts'
import { withView, type Store } from '#store/store.ts'
import { rewoundTrie } from '#store/trie/rewound-trie.ts'
import type { PayloadExtras } from './engine-payload.ts'
import type { StoreObstacle } from './messages.ts'
import { wordKey } from '#ethereum/chain/codec/map-key.ts'
import { cellsOf } from '#store/rows/delta-columns.ts'
import { readTrieNodes, type TrieNodesRequest } from '#store/trie/read-nodes.ts'

/** The most blocks by which a master may be ahead of its store. */
const LAYERS_MAX = 160
/**
 * The most changed accounts and slots in all layers together. That is about 50 mainnet blocks, whose trie
 * rows take a few hundred MB.
 */
const LAYER_CHANGES_MAX = 150_000

/**
 * The most slots that a contract may have had if a block destroys it and creates it again. They are all
 * listed in memory, and in the block's frame.
 */
const RECREATED_SLOTS_MAX = 1_000_000

/** The parts of a frame that are needed to prove its block's child. */
export interface BlockChanges {
  readonly block: { readonly header: Header }
  readonly delta: Delta
}

/** The changes of a block of the master's chain that is not canonical in the store. */
interface Layer extends BlockChanges {
  /** The trie rows that the block changes. If it was not proven here, they are computed on first use. */
  rows?: StagedTries
}

/** The path from a block of the store to the master's head. */
interface Branch {
  /** The number of the newest block that the master's chain shares with the store. */
  readonly ancestor: number
  /** The blocks after it, oldest first. */
  readonly layers: readonly Layer[]
}

type Failure = { readonly difference: Difference } | StoreObstacle
type ProvenClaims = { readonly delta: Delta; readonly before: ValuesBefore }
type Proof = { readonly frame: Frame; readonly isFlatStateWrong: boolean } | Failure

/** The difference that is reported if a block has read values from the flat state that the trie contradicts. */
const WRONG_BEFORE = { field: 'before', expected: 'the leaves of the trie', computed: 'other values' }
const UNLISTED_SLOTS: StoreObstacle = {
  obstacle: 'block',
  reason: 'the block destroys a large contract and creates it again',
}

/** Proves blocks on the local store, and keeps those that the store does not have yet as layers in memory. */
export class LocalProver {
  readonly #store: Pick<Store, 'view'>
  readonly #compress: Compressor
  /** The layers by block hash, least recently used first. */
  readonly #layers = new Map<BlockHash, Layer>()

  constructor(store: Pick<Store, 'view'>, compress: Compressor) {
    this.#store = store
    this.#compress = compress
  }

  /** Returns why no child of `head` can be proven now, or undefined if one can. */
  check(head: BlockRef): StoreObstacle | undefined {
    return this.#read((storeView) => {
      const branch = this.#branchTo(head, storeView)
      return 'obstacle' in branch ? branch : undefined
    })
  }

  /** Executes a block on the state of `parent`, and checks it against its header, including the state root. */
  prove(block: Block, rules: Rules, parent: BlockRef): Proof {
    return this.#read((storeView): Proof => {
      const found = this.#trieAt(parent, storeView)
      if ('obstacle' in found) return found

      // Build the parent's flat state from the store and the layers above it.
      const { branch, trie } = found
      const { pageCache } = storeView
      const stored = storeView.stateAt(branch.ancestor)
      const layered = branch.layers.length === 0 ? stored : stateAfter(stored, branch.layers, unpaced)
      const view = withVerifiedCode(layered, trie)
      prefetchBlock(block, rules, { view, pageCache })

      // Execute the block on the flat state. The old slots of a recreated contract are read by their hashes, because
      // their plain keys may be unknown.
      const leaves = leafState(trie, view)
      const slotKeys = (address: Address) => listSlots(address, { leaves, stored, layers: branch.layers })
      const flat = proveOn(block, rules, { parent, trie, view: { ...view, slotKeys, byHash: leaves.byHash } })

      // If that fails, execute it again on the leaves of the trie, because the flat state may be wrong.
      const proof =
        'frame' in flat ? flat : proveOn(block, rules, { parent, trie, view: { ...leaves, slotKeys } })
      if (!('frame' in proof)) return proof

      const { frame, rows } = proof
      this.#keep({ block: { header: block.header }, delta: frame.delta, rows })
      return { frame, isFlatStateWrong: proof !== flat }
    })
  }

  /** Proves the changes that a node claims for a block, on the trie of `parent`. This needs no rules. */
  proveClaims(claims: readonly AccountClaim[], header: Header, parent: BlockRef): ProvenClaims | Failure {
    return this.#read((storeView): ProvenClaims | Failure => {
      const found = this.#trieAt(parent, storeView)
      if ('obstacle' in found) return found

      const proof = proveClaimsOnRows(claims, found.trie, {
        root: header.stateRoot,
        slotsMax: RECREATED_SLOTS_MAX,
      })
      if (proof.kind === 'tooLarge') return UNLISTED_SLOTS
      if (proof.kind === 'wrong')
        return { difference: { field: 'execution', expected: 'a proof', computed: proof.reason } }

      const { delta, before, rows } = proof
      this.#keep({ block: { header }, delta, rows })
      return { delta, before }
    })
  }

  /**
   * Executes a block of the feed again, to get the execution requests (EIP-7685) and the block access list,
   * which the Engine API needs and a frame lacks. The header commits to both, so the state need not be
   * proven.
   */
  reexecute(block: Block, rules: Rules): PayloadExtras | { readonly reason: string } {
    const parent = { number: block.header.number - 1, hash: block.header.parentHash }
    return this.#read((storeView) => {
      if (parent.number < storeView.historyFrom || storeView.isInGap(parent.number))
        return { reason: `the store has no state as old as block ${parent.number}` }
      if (storeView.catchingUpTo !== undefined || storeView.hashAt(parent.number) !== parent.hash)
        return { reason: 'the store is catching up with the feed' }

      const view = withVerifiedCode(storeView.stateAt(parent.number), storeView.trieRows(parent.number))
      prefetchBlock(block, rules, { view, pageCache: storeView.pageCache })
      const checked = checkBlock(block, rules, { parent, view })
      if (checked.kind !== 'different') return checked

      const { missing, difference } = checked
      return { reason: missing ? 'the store is not filled yet' : `the result differs in ${difference.field}` }
    })
  }

  trieNodes(request: TrieNodesRequest): ReturnType<typeof readTrieNodes> {
    return this.#read((storeView) => readTrieNodes(storeView, request))
  }

  /** Remembers a block that was verified in another way, so that its child can be proven before the store has it. */
  remember({ block: { header }, delta }: BlockChanges): void {
    this.#keep({ block: { header }, delta })
  }

  /** Runs `read` on a view. A corrupt store can cause any error, and none of them may stop the master. */
  #read<T>(read: (storeView: StoreView) => T): T | StoreObstacle {
    try {
      return withView(this.#store, read)
    } catch (error) {
      // Pass on a WebAssembly trap, because it is a failure of the EVM and not of the store.
      if (faultCode(error) === 'wasm/trap') throw error

      // A failed assertion is a bug, since damaged rows throw a Fault. Give up only this block, because restarting the
      // store would not help.
      if (error instanceof AssertionFailed)
        return { obstacle: 'block', reason: `internal error, please report it: ${error.message}` }

      return { obstacle: 'error', reason: `cannot read the store: ${messageOf(error)}` }
    }
  }

  /** Returns the trie after a block of the master's chain, and the path to that block from the store's chain. */
  #trieAt(
    block: BlockRef,
    storeView: StoreView,
  ): { readonly branch: Branch; readonly trie: TrieReader } | StoreObstacle {
    const branch = this.#branchTo(block, storeView)
    if ('obstacle' in branch) return branch
    if (storeView.isInGap(branch.ancestor)) return { obstacle: 'block', reason: 'its parent is in a gap' }

    const below = rewoundTrie(storeView, branch.ancestor)
    if (below === undefined)
      return { obstacle: 'block', reason: `the store has no trie as old as block ${branch.ancestor}` }

    // Check the stored trie against its header, except at block 0, for which the development node anvil
    // reports a wrong root.
    const { number, stateRoot } = storeView.header(branch.ancestor) as Header
    if (number > 0 && !equalBytes(trieRootOf(below, ACCOUNTS), stateRoot))
      return { obstacle: 'damaged', reason: `its trie does not match the state root of block ${number}` }

    const trie = trieAfter({ get: (key) => below.get(key), pageCache: storeView.pageCache }, branch.layers)
    return 'obstacle' in trie ? trie : { branch, trie }
  }

  /** Returns the layers that lead from the store's chain to `head`, or why the store cannot reach that block. */
  #branchTo(head: BlockRef, storeView: StoreView): Branch | StoreObstacle {
    // Drop the layers that the store has applied by now, and those that are older than its history.
    for (const [hash, { block }] of this.#layers)
      if (block.header.number < storeView.historyFrom || storeView.hashAt(block.header.number) === hash)
        this.#layers.delete(hash)

    const obstacle = obstacleOf(storeView)
    if (obstacle !== undefined) return obstacle

    // Walk down from the head to a block that is canonical in the store.
    const layers: Layer[] = []
    let { number, hash } = head
    for (let changes = 0; storeView.hashAt(number) !== hash; number--) {
      const layer = this.#layers.get(hash) ?? this.#readSideBlock(hash, storeView)
      if (layer === undefined || layers.length === LAYERS_MAX || changes > LAYER_CHANGES_MAX) {
        const at = storeView.heads.head.number
        const reason = `the store is at block ${at}, and lacks block ${number} of this branch`
        // Report a store that is already past the head's number as an obstacle of this `block` only. It is on
        // another branch and will not switch to this one, so the master must not wait for it as for a
        // `distant` store.
        return { obstacle: at > head.number ? 'block' : 'distant', reason }
      }

      layers.push(layer)
      changes += layer.delta.accounts.count + layer.delta.slots.count
      hash = layer.block.header.parentHash
    }

    if (number < storeView.historyFrom)
      return { obstacle: 'block', reason: `the store has no state as old as block ${number}` }

    for (const layer of layers.reverse()) this.#keep(layer)
    return { ancestor: number, layers }
  }

  /** Reads a block that has left the store's chain, because the feed has followed another master's node. */
  #readSideBlock(hash: BlockHash, storeView: StoreView): Layer | undefined {
    const bytes = storeView.side(fromHex(hash))
    const frame = bytes && decodeFrame(bytes.slice(), this.#compress)
    return frame && { block: { header: frame.block.header }, delta: frame.delta }
  }

  /** Adds a layer or marks it as the most recently used, and evicts the least recently used ones above the limit. */
  #keep(layer: Layer): void {
    const { hash } = layer.block.header
    this.#layers.delete(hash)
    this.#layers.set(hash, layer)

    for (const oldest of this.#layers.keys()) {
      if (this.#layers.size <= LAYERS_MAX) break
      this.#layers.delete(oldest)
    }
  }
}

/** Returns why no block at all can be proven on the store now, or undefined if the store is usable. */
function obstacleOf(storeView: StoreView): StoreObstacle | undefined {
  if (storeView.proofsFrom() === undefined)
    return { obstacle: 'unproven', reason: "the store's state is not proven yet" }
  if (storeView.catchingUpTo !== undefined)
    return { obstacle: 'distant', reason: 'the store is catching up with the feed' }

  // Check the flat state separately, because a reorg below the block at which it was copied invalidates the
  // copy while the trie remains valid. It is complete if the store has had the full state from the start, if
  // a snapshot supplies it (`baseMarker`), or if state sync has reached the last key.
  const hasBase = !storeView.hasPartialState || storeView.baseMarker() !== undefined
  if (!hasBase && !isEnd(storeView.stateSyncMarker()?.next ?? FIRST_KEY))
    return { obstacle: 'unproven', reason: "the store's state is being copied again" }

  return undefined
}

/** Executes a block on `view`, and checks the result against its header and the parent's trie. */
function proveOn(
  block: Block,
  rules: Rules,
  state: { readonly parent: BlockRef; readonly view: StateView; readonly trie: TrieReader },
): { readonly frame: Frame; readonly rows: StagedTries } | Failure {
  // Execute the block, and notice if it needs the slots of a contract that has too many to list.
  let lacksSlots = false
  const slotKeys: StateView['slotKeys'] = (address) => {
    const keys = state.view.slotKeys?.(address)
    lacksSlots = keys === undefined
    return keys
  }
  const checked = checkBlock(block, rules, { ...state, view: { ...state.view, slotKeys } })
  if (lacksSlots) return UNLISTED_SLOTS
  if (checked.kind === 'different') {
    if (checked.missing === undefined) return { difference: checked.difference }
    return { obstacle: 'block', reason: 'the store lacks state that the block reads' }
  }

  // Apply the delta to an in-memory overlay of the trie, and compare the resulting roots with the header.
  const frame = frameOf(block, checked, { view: state.view, source: 'execute' })
  const rows = stagedRows(state.trie)
  const { root, isBeforeRight } = replaceLeaves(rows, frame.delta, frame.before as ValuesBefore)
  const difference =
    compareField('stateRoot', toHex(root), toHex(block.header.stateRoot)) ??
    (isBeforeRight ? undefined : WRONG_BEFORE) ??
    withdrawalsDifference(block, rules, {
      storageRoot: (address) => trieRootOf(rows, storageOwner(keccak256(address))),
    })?.difference
  if (difference !== undefined) return { difference }

  return { frame, rows: rows.tries }
}

/** Lists a contract's slots from the trie, with the preimages that are known. Returns undefined if there are too many. */
function listSlots(
  address: Address,
  { leaves, stored, layers }: Record<'leaves' | 'stored', StateView> & Pick<Branch, 'layers'>,
) {
  const slots = []
  for (const slot of leaves.slotKeys?.(address) ?? []) {
    slots.push(slot)
    if (slots.length > RECREATED_SLOTS_MAX) return undefined
  }

  // Add the plain keys that the store or a layer knows, because the trie has only their hashes.
  const written = layers.flatMap(({ delta: { preimages } }) =>
    preimages ? cellsOf(preimages.slotKeys, 32) : [],
  )
  const known = [
    ...(stored.slotKeys?.(address) ?? []),
    ...written.map((key) => ({ hash: keccak256(key), key })),
  ]
  const byHash = new Map(known.map((slot) => [wordKey(slot.hash), slot]))
  return slots.map((slot) => byHash.get(wordKey(slot.hash)) ?? slot)
}

/**
 * Wraps a view so that code which does not match its hash counts as missing. The EVM caches code by hash, so
 * corrupt code would outlast this attempt. The block would also fail when it is retried on a witness, and so
 * would every later block that runs this code.
 */
function withVerifiedCode(view: StateView, trie: TrieReader | undefined): StateView {
  return {
    account: (address, out) => view.account(address, out),
    slot: (address, slot, out) => view.slot(address, slot, out),
    hasStorage: (address) => trie?.get(rootKey(storageOwner(keccak256(address)))) !== undefined,
    blockHash: (number, out) => view.blockHash(number, out),
    cachedAt: () => view.cachedAt?.(),
    code(hash) {
      const expected = hash.slice() // it may be a view of WebAssembly memory
      const code = view.code(hash)
      return code && equalBytes(keccak256(code), expected) ? code : undefined
    },
  }
}

/** Returns the trie after a branch. Each layer is checked against its header before its rows are used. */
function trieAfter(stored: TrieReader, layers: readonly Layer[]): TrieReader | StoreObstacle {
  let trie = stored
  for (const layer of layers) {
    if (layer.rows === undefined) {
      const { number, stateRoot } = layer.block.header
      const rows = stagedRows(trie)
      if (!equalBytes(updateStateTrie(rows, layer.delta), stateRoot))
        return { obstacle: 'block', reason: `the frame of block ${number} does not match its state root` }
      layer.rows = rows.tries
    }
    trie = stagedRows(trie, layer.rows)
  }
  return trie
}
