/** Mutants of the code that follows blocks without rules. The `unknown-forks` scenario must detect each one. */
import type { Mutant } from './mutants.ts'

const BLOCK_PROVER = 'src/master/prove/block-prover.ts'
const TRUST = 'src/chain/fork/trust.ts'

const bugs: readonly Omit<Mutant, 'scenario'>[] = [
  {
    name: 'a failed block that the feed skips does not count against the rules',
    file: BLOCK_PROVER,
    find: 'suspect.header.number <= after',
    replace: 'true',
    caughtBy: ['P2'],
    firstSeed: 1798732752718,
  },
  {
    name: 'claimed changes are not compared with the state root',
    file: 'src/chain/proof/prove-claims.ts',
    find: 'if (equalBytes(root, roots.after))',
    replace: 'if (root)',
    caughtBy: ['P2'],
  },
  {
    name: 'the comparison of tries skips a subtree',
    file: 'src/chain/proof/trie-diff.ts',
    find: 'for (let nibble = 0; nibble < 16; nibble++) {',
    replace: 'for (let nibble = 0; nibble < 12; nibble++) {',
    caughtBy: ['P2', 'P10'],
  },
  {
    name: 'a delta omits cleared storage',
    file: 'src/chain/delta/state-diff.ts',
    find: 'before && !after && toHex',
    replace: 'false && toHex',
    caughtBy: ['P2'],
  },
  {
    name: 'a store reads through cleared storage',
    file: 'src/store/flat-state.ts',
    find: 'probe === slotProbe ? clearedAt(tx, position, slotOwner) : undefined',
    replace: 'undefined',
    caughtBy: ['P1'],
  },
  {
    name: 'the previous values of slots do not come from the proven trie',
    file: 'src/chain/delta/state-diff.ts',
    find: 'column(slots, 32, ({ before }) => before)',
    replace: 'column(slots, 32, ({ value }) => value)',
    caughtBy: ['P2'],
  },
  {
    name: 'an opaque body is not compared with its root',
    file: 'src/chain/block/opaque.ts',
    find: 'toHex(transactionsRoot(transactions))',
    replace: 'toHex(header.transactionsRoot)',
    caughtBy: ['P2'],
  },
  {
    name: 'opaque receipts are not compared with their root',
    file: 'src/chain/block/opaque.ts',
    find: 'toHex(receiptsRootAndBloom(receipts).root)',
    replace: 'toHex(header.receiptsRoot)',
    caughtBy: ['P2'],
  },
  {
    name: "the node's sender replaces the recovered one",
    file: 'src/rpc/fetch-opaque-block.ts',
    find: "recovered ?? claimed('from', 20)",
    replace: "claimed('from', 20) ?? recovered",
    caughtBy: ['P2'],
  },
  {
    name: "the node's JSON overrides a proven field",
    file: 'src/rpc/encode/opaque-json.ts',
    find: 'if (unproven?.includes(name)) return true',
    replace: 'if (value !== undefined) return true',
    caughtBy: ['P1'],
  },
  {
    name: 'a frame from untrusted rules is not marked',
    file: BLOCK_PROVER,
    find: "...(rules.kind !== 'trusted' &&",
    replace: '...(false &&',
    caughtBy: ['P2'],
  },
  {
    name: 'a replica runs calls at a block without rules',
    file: 'src/replica/rpc/view/block-rules.ts',
    find: 'usesNearestRules || !snapshot.isWithoutRules(stored)',
    replace: 'true',
    caughtBy: ['P1'],
  },
  {
    name: 'a failed block does not end the trust',
    file: TRUST,
    find: 'const failure = this.#openFailure(config)',
    replace: 'const failure = undefined',
    caughtBy: ['P2'],
  },
  {
    name: 'a restart forgets a failed block',
    file: TRUST,
    find: 'if (failed !== undefined) this.#addFailure(failed)',
    replace: '',
    caughtBy: ['P2'],
  },
  {
    name: 'one matching block makes an unknown key harmless',
    file: TRUST,
    find: 'const forks = [...config.unknownForks, ...(config.untestedForks ?? [])].filter((fork) =>',
    replace:
      'this.#proven = block; this.#doubted.clear(); const forks = [...config.unknownForks].filter((fork) =>',
    caughtBy: ['P2'],
  },
  {
    name: 'a key that turns up after its blocks were proven is doubted',
    file: TRUST,
    find: 'return hasReached(this.#proven, fork)',
    replace: 'return false',
    caughtBy: ['live'],
  },
  {
    name: 'the last source is never tried',
    file: 'src/master/source/change-sources.ts',
    find: 'return [bal, outcome, walk, hints]',
    replace: 'return [bal, outcome, walk]',
    caughtBy: ['P10'],
  },
  {
    name: 'a stopped master does not say so',
    file: 'src/master/loops.ts',
    find: '...(session.stopped && { stoppedAt: session.stopped.block }),',
    replace: '',
    caughtBy: ['P10'],
  },
]

export const forkMutants: readonly Mutant[] = bugs.map((bug) => ({
  seedsMin: 400,
  ...bug,
  name: `forks: ${bug.name}`,
  scenario: 'unknown-forks',
}))
