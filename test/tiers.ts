/** The test files whose tier does not follow from their path (docs/internals/testing.md#tiers). */

/** Simulations and tests with real I/O or much data, which are too slow for `npm test`. CI runs them in `e2e`. */
export const SLOW_UNIT_FILES: readonly string[] = [
  'src/cli/gateway/ports.test.ts',
  'src/cli/gossip/discovery.test.ts',
  'src/evm/fast-path.test.ts',
  'src/feed/server/feed-host.port.test.ts',
  'src/gossip/member.sim.test.ts',
  'src/io/node/http/server.port.test.ts',
  'src/io/node/memory/memory.test.ts',
  'src/io/node/net/transport.test.ts',
  'src/io/record-log/finished-segments.port.test.ts',
  'src/replica/state-sync/syncer.sim.test.ts',
  'src/replica/sync/follow/catch-up.test.ts',
  'src/replica/sync/reorg/large-reorg.test.ts',
  'src/store/diff-layers/diff-layers.test.ts',
  'src/store/trie/block-trie.test.ts',
  'src/telemetry/node/otlp-tracer.test.ts',
]

/** The files that CI leaves to `npm run test:long` and `npm run suites`. */
export const LONG_FILES: readonly string[] = [
  // Mutants match source text, so a refactoring may break them.
  'test/sim/runner/mutants.test.ts',
  'test/e2e/geth/state-sync.e2e.test.ts',
  'test/e2e/chains/op-stack.e2e.test.ts',
  'test/e2e/snapshot/layered-store-walk.test.ts',
]
