/**
 * Mutants (deliberate bugs) of state sync and backfill. Tests must detect them, mostly those of the state
 * syncer's own simulation.
 */
import type { TestedMutant } from './mutants.ts'

const TESTS = 'src/replica/state-sync/syncer.sim.test.ts'

export const stateSyncMutants: readonly TestedMutant[] = [
  {
    name: 'state-sync: a store reads synced state from a block that is not on its chain',
    file: 'src/store/base-state/sync-marker.ts',
    find: 'hasApplied(chain, readAt)',
    replace: 'chain.hashAt(readAt.number) !== undefined',
    test: [TESTS, 'deeper reorg'],
  },
  {
    name: 'state-sync: a store reads synced state that is older than the store',
    file: 'src/store/base-state/sync-marker.ts',
    find: 'chain.first().number <= since.number && ',
    replace: '',
    test: [TESTS, 'reset to a newer'],
  },
  {
    name: 'state-sync: the block at which a range was read is not recorded',
    file: 'src/store/base-state/synced-state.ts',
    find: '    recordReadBlock(tx, readAt)\n',
    replace: '',
    test: [TESTS, 'filled again'],
  },
  {
    name: 'state-sync: the end key of the synced range counts as covered',
    file: 'src/store/base-state/synced-state.ts',
    find: 'compareBytes(key, next) >= 0',
    replace: 'compareBytes(key, next) > 0',
    test: ['src/store/base-state/synced-state.test.ts', 'undefined for all others'],
  },
  {
    name: 'state-sync: the synced state is cleared before its marker is removed',
    file: 'src/store/base-state/synced-state.ts',
    find: "  kv.write((tx) => tx.remove('meta', SYNC_MARKER_KEY), 'reserve')\n",
    replace: '',
    test: ['src/store/base-state/synced-state.test.ts', 'never lets a stored key appear absent'],
  },
  {
    name: 'state-sync: a range is accepted from a block that is not applied',
    file: 'src/replica/state-sync/syncer.ts',
    find: '      requireApplied(store, readAt)\n',
    replace: '',
    test: [TESTS, 'is behind'],
  },
  {
    name: 'state-sync: a range is accepted without its contract code',
    file: 'src/replica/state-sync/syncer.ts',
    find: '[fetchCodes(range, source, copy),',
    replace: '[undefined,',
    test: [TESTS, 'through kills'],
  },
  {
    name: 'state-sync: the synced state is dropped while its store catches up',
    file: 'src/replica/state-sync/syncer.ts',
    find: 'head.number >= old.readAt.number',
    replace: 'true',
    test: [TESTS, 'filled again'],
  },
  {
    name: 'state-sync: state is requested at the head',
    file: 'src/replica/state-sync/source.ts',
    find: 'isFinalKept ? finalized.number',
    replace: 'isFinalKept ? head.number',
    test: [TESTS, 'through kills'],
  },
  {
    name: 'state-sync: pages are accepted although they yield a different root',
    file: 'src/chain/proof/range-proof.ts',
    find: '!equalBytes(builder.root(), root)',
    replace: '!builder.root()',
    test: [TESTS, 'alters its responses'],
  },
  {
    name: 'state-sync: only the first page of a contract is synced',
    file: 'src/replica/state-sync/snap/client-source.ts',
    find: 'if (!storage.hasMore) continue',
    replace: 'continue',
    test: [TESTS, 'through kills'],
  },
  {
    name: 'state-sync: the account of a large contract is synced again',
    file: 'src/replica/state-sync/snap/client-source.ts',
    find: 'account !== begun',
    replace: 'true',
    test: [TESTS, 'through kills'],
  },
  {
    name: 'state-sync: a replica that started later omits the changes since the source synced',
    file: 'src/replica/state-sync/member-source.ts',
    find: 'since.number >= own.number',
    replace: 'true',
    test: [TESTS, 'starts later'],
  },
  {
    name: 'state-sync: a deleted key stays in the state of a replica that started later',
    file: 'src/store/base-state/local-layer.ts',
    find: '    tx.put(key[0]',
    replace: '    if (value.length > 0 || key[0] === Tag.cleared) tx.put(key[0]',
    test: [TESTS, 'starts later'],
  },
  {
    name: 'state-sync: a join point is offered before it is finalized',
    file: 'src/replica/state-sync/serve/join-points.ts',
    find: 'point.header.number > snapshot.heads.finalized.number',
    replace: 'false',
    test: [TESTS, 'join point'],
  },
  {
    name: 'state-sync: a join point is offered from a branch that was reorged out',
    file: 'src/replica/state-sync/serve/join-points.ts',
    find: ' || !hasStayed(point.header, snapshot)',
    replace: '',
    test: [TESTS, 'join point'],
  },
  {
    name: 'state-sync: the body of a backfilled block is not verified',
    file: 'src/replica/sync/backfill/fetch-block.ts',
    find: 'rejectIfDifferent(blockDifference(block))',
    replace: '',
    test: ['test/conformance/backfill.test.ts', 'a tampered withdrawal'],
  },
  {
    name: 'state-sync: the receipts of a backfilled block are not verified',
    file: 'src/replica/sync/backfill/fetch-block.ts',
    find: 'rejectIfDifferent(receiptsDifference(block, receipts))',
    replace: '',
    test: ['test/conformance/backfill.test.ts', 'a tampered log'],
  },
  {
    name: 'state-sync: a backfilled block need not be the parent of its child',
    file: 'src/replica/sync/backfill/backfill.ts',
    find: ' || rows.block.hash !== hash',
    replace: '',
    test: ['test/conformance/backfill.test.ts', 'parent of its child'],
  },
  {
    name: 'state-sync: the RLP of a backfilled block is not verified',
    file: 'src/replica/sync/backfill/fetch-block.ts',
    find: 'findRootMismatch({ block, receipts }) === undefined',
    replace: 'true',
    test: ['test/conformance/backfill.test.ts', 'whose RLP is tampered'],
  },
  {
    name: 'state-sync: receipts backfilled from a replica are not verified',
    file: 'src/replica/sync/backfill/fetch-block.ts',
    find: 'const reason = findRootMismatch(frame)',
    replace: 'const reason = undefined',
    test: ['test/conformance/backfill.test.ts', 'verifies blocks'],
  },
  {
    name: 'state-sync: the pack index skips a higher separator',
    file: 'src/store/base-state/pack-index.ts',
    find: 'if (shared < matched) break',
    replace: '',
    test: ['src/store/base-state/pack-index.test.ts', 'every key'],
  },
]
