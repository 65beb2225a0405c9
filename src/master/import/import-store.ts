/** The store of `drover import`. Each block is executed on its head, checked against its header, and committed. */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { Block, Frame } from '#chain/block/frame.ts'
import type { Difference } from '#chain/block/verify-block.ts'
import { type GenesisBlock, type GenesisSource, loadGenesis } from '#chain/fork/genesis.ts'
import type { Rules } from '#chain/fork/rules.ts'
import { checkBlock } from '#evm/block/check-block.ts'
import { Fault } from '#lib/fault.ts'
import type { StoreIdentity } from '#store/identity.ts'
import { inSnapshot, type Store } from '#store/store.ts'

/** Blocks that can be undone. It is more than a publisher queues. */
const HISTORY_BLOCKS = 1_024
/** Rows of history, and of old blocks, pruned per block. It is more than a block adds, so that pruning keeps up. */
const PRUNED_ROWS_MAX = 20_000

export interface ImportStore {
  readonly store: Store
  readonly genesis: GenesisBlock & GenesisSource
}

/**
 * Initialises the store if it is empty, and returns the block to continue from. A commit does not wait for its block to
 * be published, so blocks that an interrupted import has left only in the store are undone.
 *
 * @throws Fault store/foreign
 */
export function resumeImport(
  { store, genesis }: ImportStore,
  identity: StoreIdentity,
  isPublished: (block: BlockRef) => boolean = () => true,
): BlockRef {
  const noState = { ...genesis, accounts: [], slots: [], codes: [] }
  store.initialise(identity, store.identity() === undefined ? loadGenesis(genesis) : noState)
  const head = (): BlockRef => inSnapshot(store, ({ heads }) => heads.head)
  while (!isPublished(head())) store.commit((writer) => void writer.undo())
  return head()
}

/** Executes and commits a child of the store's head. Returns its frame, or the first difference from its header. */
export function importBlock(store: Store, block: Block, rules: Rules): Frame | Difference {
  const checked = inSnapshot(store, (snapshot) => {
    const parent = snapshot.heads.head
    return checkBlock(block, rules, {
      parent,
      view: snapshot.stateAt(parent.number),
      trie: snapshot.trieRows(),
    })
  })
  if (checked.kind === 'different') return checked.difference
  const level = store.keepsTrie() ? 'root' : 'receipts'
  const frame: Frame = { ...checked, block, level, senders: 'recovered', source: 'file' }
  const keepFrom = block.header.number - HISTORY_BLOCKS
  const keepsBlocks = store.predatesRetention()
  try {
    store.commit((writer) => {
      writer.apply(frame)
      if (keepFrom > 0) writer.pruneHistory(keepFrom, PRUNED_ROWS_MAX)
      if (keepFrom > 0 && !keepsBlocks) writer.pruneBlocks(keepFrom, PRUNED_ROWS_MAX)
    })
  } catch (error) {
    if (!(error instanceof Fault) || error.code !== 'store/state-root') throw error
    const { expected, computed } = error.detail
    return { field: 'stateRoot', expected: String(expected), computed: String(computed) }
  }
  return frame
}
