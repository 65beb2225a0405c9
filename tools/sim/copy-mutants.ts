/** Deliberate bugs in the copy of the state, which has a simulation of its own. */
import type { Mutant } from './mutants.ts'

export interface TestedMutant extends Pick<Mutant, 'name' | 'file' | 'find' | 'replace'> {
  /** A file of tests, and words in the name of the test that must fail. */
  readonly test: readonly [file: string, words: string]
}

const TESTS = 'src/roles/copying/copier.sim.test.ts'

export const copyMutants: readonly TestedMutant[] = [
  {
    name: 'a store reads a copy whose block is not on its chain',
    file: 'src/state/base/copy-mark.ts',
    find: 'chain.hashAt(readAt.number) === readAt.hash',
    replace: 'chain.hashAt(readAt.number) !== undefined',
    test: [TESTS, 'deeper reorganisation'],
  },
  {
    name: 'a store reads a copy that is older than itself',
    file: 'src/state/base/copy-mark.ts',
    find: 'chain.first().number <= since.number && ',
    replace: '',
    test: [TESTS, 'begins again at a newer'],
  },
  {
    name: 'a copy forgets the block at which a range was read',
    file: 'src/state/base/copy.ts',
    find: '    noteRead(tx, readAt)\n',
    replace: '',
    test: [TESTS, 'filled again'],
  },
  {
    name: 'the key at the end of a copy counts as covered',
    file: 'src/state/base/copy.ts',
    find: 'compareBytes(key, next) >= 0',
    replace: 'compareBytes(key, next) > 0',
    test: [TESTS, 'through kills'],
  },
  {
    name: 'a copy is emptied before its mark goes',
    file: 'src/state/base/copy.ts',
    find: "  kv.write((tx) => tx.remove('meta', MARK_KEY))\n",
    replace: '',
    test: [TESTS, 'begins again at a newer'],
  },
  {
    name: 'a copy takes a range of a block that is not applied',
    file: 'src/roles/copying/copier.ts',
    find: '      requireApplied(store, readAt)\n',
    replace: '',
    test: [TESTS, 'is behind'],
  },
  {
    name: 'a copy takes a range without its codes',
    file: 'src/roles/copying/copier.ts',
    find: '      await fetchCodes(range, source, copy)\n',
    replace: '',
    test: [TESTS, 'through kills'],
  },
  {
    name: 'a copy is dropped while its store catches up',
    file: 'src/roles/copying/copier.ts',
    find: 'head.number >= old.readAt.number',
    replace: 'true',
    test: [TESTS, 'filled again'],
  },
  {
    name: 'a copy is read at the head',
    file: 'src/roles/copying/source.ts',
    find: 'isFinalKept ? finalized.number',
    replace: 'isFinalKept ? head.number',
    test: [TESTS, 'through kills'],
  },
  {
    name: 'a copy takes pages that give another root',
    file: 'src/chain/proven/range-proof.ts',
    find: '!equalBytes(builder.root(), root)',
    replace: '!builder.root()',
    test: [TESTS, 'alters its responses'],
  },
  {
    name: 'a copy ends a contract with its first page',
    file: 'src/roles/copying/snap/client-source.ts',
    find: 'if (!storage.hasMore) continue',
    replace: 'continue',
    test: [TESTS, 'through kills'],
  },
  {
    name: 'a copy takes the account of a long contract again',
    file: 'src/roles/copying/snap/client-source.ts',
    find: 'account !== begun',
    replace: 'true',
    test: [TESTS, 'through kills'],
  },
  {
    name: 'a younger replica takes a copy without the changes since',
    file: 'src/roles/copying/member-source.ts',
    find: 'since.number >= own.number',
    replace: 'true',
    test: [TESTS, 'begins later'],
  },
  {
    name: 'a removed key stays in the copy of a younger replica',
    file: 'src/state/base/overlay.ts',
    find: '    tx.put(OVERLAY',
    replace: '    if (value.length > 0) tx.put(OVERLAY',
    test: [TESTS, 'begins later'],
  },
  {
    name: 'the join point of a copy is offered before it is final',
    file: 'src/roles/copying/give/join-points.ts',
    find: 'point.header.number > snapshot.heads.finalized.number',
    replace: 'false',
    test: [TESTS, 'join point'],
  },
  {
    name: 'the join point of a copy is offered from a branch that was left',
    file: 'src/roles/copying/give/join-points.ts',
    find: ' || !hasStayed(point.header, snapshot)',
    replace: '',
    test: [TESTS, 'join point'],
  },
  {
    name: "an older block's body is not proven",
    file: 'src/roles/applying/older/fetch-older.ts',
    find: 'refuse(blockDifference(block))',
    replace: '',
    test: ['test/conformance/older-blocks.test.ts', 'a changed withdrawal'],
  },
  {
    name: "an older block's receipts are not proven",
    file: 'src/roles/applying/older/fetch-older.ts',
    find: 'refuse(receiptsDifference(block, receipts))',
    replace: '',
    test: ['test/conformance/older-blocks.test.ts', 'a changed log'],
  },
  {
    name: 'any older block of another replica is taken',
    file: 'src/roles/applying/older/fetch-older.ts',
    find: 'block.header.hash !== hash',
    replace: 'false',
    test: ['test/conformance/older-blocks.test.ts', 'proves the blocks'],
  },
  {
    name: 'the receipts of another replica are not proven',
    file: 'src/roles/applying/older/fetch-older.ts',
    find: ' ?? receiptsDifference(block, receipts)',
    replace: '',
    test: ['test/conformance/older-blocks.test.ts', 'proves the blocks'],
  },
  {
    name: 'the index of packs passes a higher separator',
    file: 'src/state/base/pack-index.ts',
    find: 'if (shared < matched) break',
    replace: '',
    test: ['src/state/base/pack-index.test.ts', 'every key'],
  },
]
