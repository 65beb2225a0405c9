/**
 * Mutants (deliberate bugs) of the store's diff layers and sorted runs. The rule numbers refer to
 * src/store/diff-layers/README.md.
 */
import type { TestedMutant } from './mutants.ts'

const TESTS = 'src/store/diff-layers/diff-layers.test.ts'
const FULL_STATE = [TESTS, 'full state'] as const
const BASE = [TESTS, 'a base'] as const
const TRIE = [TESTS, 'a trie'] as const

export const storeMutants: readonly TestedMutant[] = [
  {
    name: 'store: rule 1: only the last merge step writes history',
    file: 'src/store/diff-layers/merge.ts',
    find: '  addToRun(tx,',
    replace: '  if (change === undefined) addToRun(tx,',
    test: FULL_STATE,
  },
  {
    name: 'store: rule 2: diff layers are dropped after the first merge step',
    file: 'src/store/diff-layers/merge.ts',
    find: 'merge: change && { to, next: change.key } }\n  if (change === undefined) for',
    replace: 'merge: undefined }\n  for',
    test: FULL_STATE,
  },
  {
    name: 'store: rule 3: the tables are treated as complete during a merge',
    file: 'src/store/flat-state.ts',
    find: 'status.diffLayers.merge?.to ?? mergedTo(status)',
    replace: 'mergedTo(status)',
    test: FULL_STATE,
  },
  {
    name: 'store: rule 4: a view uses the diff layers of another snapshot',
    file: 'src/store/diff-layers/diff-layers.ts',
    find: 'offset === 0 && known.length === blocks',
    replace: 'known.length === blocks',
    test: FULL_STATE,
  },
  {
    name: 'store: rule 5: a diff layer is dropped during its merge',
    file: 'src/store/diff-layers/undo-delta.ts',
    find: 'if (status.diffLayers.merge?.to === number) mergeAll(tx, status, context)',
    replace: '',
    test: FULL_STATE,
  },
  {
    name: 'store: rule 6: unmerged blocks are pruned',
    file: 'src/store/history/pruning.ts',
    find: 'Math.min(status.historyFrom, mergedTo(status))',
    replace: 'status.historyFrom',
    test: FULL_STATE,
  },
  {
    name: 'store: rule 7: cleared storage keeps its slots in diff layers',
    file: 'src/store/diff-layers/apply-delta.ts',
    find: 'context.cache.at(tx, status)',
    replace: '[]',
    test: FULL_STATE,
  },
  {
    name: 'store: rule 8: the number of diff layers is unbounded',
    file: 'src/store/diff-layers/merge.ts',
    find: 'diffLayers.blocks >= blocksMax || ',
    replace: '',
    test: [TESTS, 'within their limits'],
  },
  {
    name: 'store: rule 8: the number of unmerged changes is unbounded',
    file: 'src/store/diff-layers/merge.ts',
    find: ' || diffLayers.changes + changes > changesMax',
    replace: '',
    test: [TESTS, 'within their limits'],
  },
  {
    name: 'store: rule 9: a step merges the whole run',
    file: 'src/store/diff-layers/merge.ts',
    find: ' && history.all.length < changesMax',
    replace: '',
    test: [TESTS, 'idle merge step'],
  },
  {
    name: 'store: rule 10: a failed block stays in memory',
    file: 'src/store/open-store.ts',
    find: 'cache.clear()',
    replace: '',
    test: TRIE,
  },
  {
    name: 'store: rule 11: a filter returns a false negative',
    file: 'src/store/diff-layers/diff-layer.ts',
    find: '(filter[word] as number) | bitsOf(hash)',
    replace: 'bitsOf(hash)',
    test: FULL_STATE,
  },
  {
    name: 'store: rule 11: a reader keeps an undone block',
    file: 'src/store/diff-layers/diff-layers.ts',
    find: 'block.isIn(tx)',
    replace: 'true',
    test: FULL_STATE,
  },
  {
    name: 'store: rule 12: catch-up writes below unmerged diff layers',
    file: 'src/store/bulk/bulk-apply.ts',
    find: 'if (this.#last === this.#options.head) flushDiffLayers(this.#kv, this.#context)',
    replace: '',
    test: FULL_STATE,
  },
  {
    name: 'store: rule 12: the trie ignores the diff layers',
    file: 'src/store/writer.ts',
    find: 'cache.at(tx, status)',
    replace: '[]',
    test: TRIE,
  },
  {
    name: 'store: rule 12: rows sent to another replica omit the diff layers',
    file: 'src/store/base-state/local-layer.ts',
    find: ', ...keysInLayers(diffLayers, from, rowsMax + 1)',
    replace: '',
    test: BASE,
  },
  {
    name: 'store: rule 12: a storage range omits slots in diff layers',
    file: 'src/store/history/next-slot.ts',
    find: 'slotIn(keysInLayers(position.diffLayers, tagged, 1)[0]),',
    replace: '',
    test: FULL_STATE,
  },
  {
    name: 'store: the base is read for a key that a later block changed',
    file: 'src/store/flat-state.ts',
    find: 'valueBeforeLayers(diffLayers, probe.tagged)',
    replace: 'undefined',
    test: BASE,
  },
  {
    name: 'store: a merge writes no tombstone',
    file: 'src/store/diff-layers/merge.ts',
    find: 'value.length === 0 && !hasPartialState',
    replace: 'value.length === 0',
    test: BASE,
  },
  {
    name: 'store: undo keeps a value of an older diff layer',
    file: 'src/store/diff-layers/undo-delta.ts',
    find: 'if (valueBeforeLayers(older, tagged) === undefined)',
    replace: '',
    test: BASE,
  },
  {
    name: 'store: a history segment is pruned one block early',
    file: 'src/store/history/segments.ts',
    find: 'segmentOf(block + 1, level)',
    replace: 'segmentOf(block + 2, level)',
    test: ['src/store/history/segments.test.ts', 'findPrunableRow'],
  },
  {
    name: 'store: later changes of a key move before earlier ones',
    file: 'src/store/history/runs.ts',
    find: 'cut: row && rows.at(-1)?.entries.at(-1)',
    replace: 'cut: undefined',
    test: ['src/store/history/segments.test.ts', 'every step'],
  },
  {
    name: 'store: an undone block stays in a wide run of the log index',
    file: 'src/store/log-index/log-postings.ts',
    find: 'of RUN_BLOCKS.keys()',
    replace: 'of [0, 1]',
    test: ['src/store/log-index/log-postings.test.ts', 'exactly'],
  },
]
