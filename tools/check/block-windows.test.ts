/**
 * Lists every constant, limit and option that counts blocks. Whoever adds one must decide what it means on a chain with five
 * blocks a second: give it a minimum in time (src/ethereum/chain/block/window.ts), or list it under the reason why it needs none.
 */
import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { join, parse } from 'node:path'
import test from 'node:test'
import { loadCommands } from '#cli/command.ts'
import { registry } from '#cli/commands.ts'
import { blocksLasting } from '#ethereum/chain/block/window.ts'

/** Plain counts that are long enough, by the seconds that they last on the fastest chain. A constant has its file in front. */
const LONG_ENOUGH = {
  1_800: `--state-history tree:REMEMBERED_BLOCKS_MAX feed-index:INDEXED_BLOCKS_MAX read-back:CHECKPOINT_BLOCKS_MAX
    chain-source:INITIAL_SYNC_BLOCKS_MIN`,
  1_200: 'replayBlocksMax headerReadsMax shared-logs:BLOCKS_MAX',
  600: `prefetchedWitnessesMax reorgDepthMax removedBlocksMax removed-blocks:REMOVED_BLOCKS_MAX follow-node:CHAIN_BLOCKS_MAX
    served-heads:KEPT_MAX chain-notifications:KEPT_MAX`,
  180: `policy:SYNCING_BLOCKS node-head:AHEAD_BLOCKS_MAX older-frames:DISORDER_BLOCKS_MAX complete-frames:REMEMBERED_BLOCKS
    publish-queue:UNCONFIRMED_MAX state-retention:REFUSED_BLOCKS_MAX progress:MEAN_BLOCKS`,
  60: 'cachedTraceBlocksMax',
  30: 'local-prover:LAYERS_MAX',
  // Measurements of the block time, and how far a gateway's head may trail a replica's.
  10: 'state-history:SAMPLE_BLOCKS outage:SAMPLE_BLOCKS shared-settings:SUGGESTED_BLOCKS_MAX',
}
/** The other counts, by why they need no minimum in time. */
const OTHERS = {
  'the node counts in blocks too, as geth does its 128 states': `source:FINAL_DEPTH_MAX source:DEPTH_WITHOUT_FINALITY
    prestates:AHEAD_BLOCKS_MAX reth-source:UNWRITTEN_BLOCKS_MAX portable-call:RECENT_BLOCKS portable-calls:SYNCING_BLOCKS
    findings:FINALITY_DEPTH_BLOCKS find-oldest:EXACT_DEPTH_BLOCKS probe:PROOF_DEPTH_MAX probe:EDGE_BLOCKS
    probe:SYNCED_WITHIN_BLOCKS profile:PROOF_WINDOW_BLOCKS_MIN healer:PIVOT_DEPTH_MAX healer:ANCESTOR_DEPTH_MAX
    node-gate:REEXEC_BLOCKS_MAX read-back:FAR_AHEAD_BLOCKS engine-catch-up:REORG_BLOCKS_MAX flush-control:HEADS_AFTER
    chain-source:OLD_BLOCK_DEPTH dev-node:REVERT_DEPTH_BLOCKS anvil:EPOCH_BLOCKS start-block:REORG_DEPTH_BLOCKS
    start-block:FINALIZED_DEPTH_MAX start-block:SPARE_BLOCKS start-block:TRIE_DEPTH_BLOCKS health:STAND_IN_LAG_BLOCKS_MAX
    state-history:SHORTEST_WINDOW history-import:PRUNED_BLOCKS_MAX examples:SEARCHED_BLOCKS generated-requests:TRACED_DEPTH_MAX`,
  'every reader of a feed, in any release, must decide alike and without a clock': `tree:RETAINED_BLOCKS
    head-selection:CLEARLY_AHEAD follow-node:BRANCH_LEAD_BLOCKS leases:BEHIND_MAX mismatch:COMPARED_BLOCKS`,
  'a stored format or a message fixes it': `posting-runs:EPOCH_BLOCKS link-status:INDEX_LAG_BLOCKS_MAX segments:SHIFTS
    history:SEGMENT_BLOCKS keeper:SEGMENT_BLOCKS head:PASSED_HEADS_MAX head-move:MOVE_BLOCKS_MAX client-chain:RECENT_BLOCKS`,
  'it applies only together with a time': `health:LAG_BLOCKS health:SIGHTINGS_MAX members:UNPUBLISHED_BLOCKS`,
  'it bounds how stale something may be, so shorter is safe': `guarded-block:BORROWED_BLOCKS portable-calls:HEAD_BLOCKS
    rejoin:FINALITY_WAIT_BLOCKS compaction:DEFERRED_BLOCKS_MAX chain-events:CURSOR_AGE_BLOCKS_MAX
    limits:HEAD_EVENT_EVERY_BLOCKS copies:SLACK_BLOCKS`,
  'the operator chooses it': '--block-history --max-lag --drop-old-blocks --range-blocks',
  'it bounds the work of one request': `--max-blocks-per-filter --max-trace-filter-blocks --max-fee-history-blocks
    nodeTraceBlocksMax nodeSimulatedBlocksMax nodeOverrideDepthMax gethTraceFilterBlocksMax simulatedBlocksMax
    sideChainBlocksMax side-chain:INLINE_BLOCKS_MAX side-chain:REMOVED_BLOCKS_MAX shared-view:MEMOIZED_BLOCKS_MAX
    paged-logs:PAGE_LENGTH_MAX paged-logs:INLINE_BLOCKS_MAX traced-blocks:FILTER_BLOCKS_MAX
    uncommitted-logs:CHECKED_BLOCKS_MAX`,
  'it is the size of a step, a batch or a pipeline, or selects between two ways to the same result': `
    removed-blocks:DROPPED_AT_ONCE log-search:UNTRIED sender-thread:QUEUED_MAX applier:BLOCKS_PER_COMMIT_MAX
    catch-up:CATCH_UP_BLOCKS_MIN catch-up:BATCH_BLOCKS feed-scan:THINNED_BLOCKS state-history:BLOCKS_AT_ONCE
    reset-store:ORPHANS_MAX repair-state:KEPT_BLOCKS_MAX fee-history:SEGMENT_BLOCKS older-log-pages:PAGE_BLOCKS
    parity-methods:BLOCKS_PER_TURN backfill:RANGE_BLOCKS prepare-range:BLOCKS_IN_FLIGHT prepare-range:JSON_ONLY_BLOCKS
    chain-walker:FAR_BEHIND_BLOCKS chain-walker:WINDOW_BLOCKS fetch-ahead:AHEAD_MAX chain-walker:FROM_FEED_BLOCKS
    chain-walker:REJECTED_BLOCKS_MAX rules-check:AWAITED_PROBES_MAX block-prover:SKIPPED_EXECUTIONS_MAX
    state-retention:GAP_REACH_BLOCKS witness-prefetcher:LAG_BLOCKS_MIN healer:STEP_BLOCKS_MAX feed-index:COMPACT_BATCH_BLOCKS
    catch-up-policy:SECOND_PROBE_BLOCKS recent-blocks:ANCESTOR_READS changes:BLOCKS_PER_BATCH restore:BLOCKS_AT_ONCE
    guessed-keys:DEPTHS logs:RECENT_BLOCKS importer:BLOCKS_AHEAD store-facts:ESTIMATE_MARGIN_BLOCKS`,
  'it is the size of a sample or of a display': `chain-watch:RECENT_BLOCKS state-history:MEDIAN_BLOCKS
    state-history:SAMPLE_FRAMES probe:RECEIPT_SAMPLES probe:FOLLOWING_SAMPLES_MAX examples:CONTROL_BLOCKS take:HOT_BLOCKS
    example-calls:LOG_RANGE_BLOCKS prove-block:SEARCHED_BLOCKS_MAX generated-requests:DEPTHS run:USUAL_LAG_BLOCKS
    faults:REORG_DEPTH recent-blocks:BLOCKS_KEPT status-timestamps:HEADS_KEPT block-timelines:TIMELINES_MAX
    chain-sample:RANGE_BLOCKS chain-sample:PROVABLE_BLOCKS chain-sample:BLOCKS_MAX history-import:TIMED_BLOCKS`,
  'it only has the name': `meta:NO_DIFF_LAYERS log-postings:JOIN_DEPTH_RATIO transaction:SCAN_READ_AHEAD
    strict-json:DEPTH_MAX limits:PIPELINE_DEPTH mdbx:DEPTH_MAX call-results:LOG_DEPTH state-peers:BEHIND
    batch-execution:LOOK_AHEAD block-data:RECEIPT_DEPTH block-data:LOG_DEPTH unparsed-response:DEPTH_MAX
    large-responses:BUILT_DEPTH keccak-instance:BLOCKS_AT_ONCE fork-keys:DEPTH_MAX json-document:STRUCT_DEPTH_MAX
    rlp:DEPTH_MAX rebase:BLOCKS_RETRY layers:LAYERS_MAX membership:LAG_ENTRIES_MAX`,
}

/** A constant with its comment and the first line of its value. */
const CONSTANT = /^(?:\/\*\*((?:(?!\*\/)[^])*)\*\/\n)?(?:export )?const ([A-Z][A-Z_\d]*)(: \w+)? = (.*)/gm
const NAMES_BLOCKS = /(^|_)(BLOCKS|DEPTHS?|HEADS|FRAMES|LAYERS|BEHIND|AHEAD|LAG)(_|$)/
const DESCRIBES_BLOCKS = /\b(recent|newest|many|most|number of) (\w+ )?(blocks|heads|frames)\b/i
const IS_TIMED = /\bblocksLasting\(|\bblocks: [\d_]+, minMs: /
const ROOT = join(import.meta.dirname, '..', '..')

/** Returns the source text of each constant's value. */
function findConstants(): (readonly [name: string, value: string])[] {
  const paths = globSync('src/**/*.ts', {
    cwd: ROOT,
    exclude: ['src/base/**', '**/testing/**', '**/*.test.ts'],
  })
  return paths.flatMap((path) =>
    [...readFileSync(join(ROOT, path), 'utf8').matchAll(CONSTANT)].flatMap(
      ([, comment = '', name = '', , value = '']) => {
        const isCount = /^(\d|[[{].*\d)/.test(value) && !/_(MS|BYTES|SECONDS|SHARE|FACTOR)(_|$)/.test(name)
        const isOfBlocks =
          NAMES_BLOCKS.test(name) ||
          /\bblocks\w*: \d/.test(value) ||
          DESCRIBES_BLOCKS.test(comment.replaceAll('\n *', ''))
        return IS_TIMED.test(value) || (isCount && isOfBlocks)
          ? [[`${parse(path).name}:${name}`, value] as const]
          : []
      },
    ),
  )
}

/** Returns the value of each limit in blocks, and the default of each option that takes a number of blocks. */
async function findSettings(): Promise<(readonly [name: string, value: string])[]> {
  return (await loadCommands(registry)).flatMap(({ limits = {}, options }) => [
    ...Object.entries(limits).flatMap(([name, { unit, value }]) =>
      unit === 'blocks' ? [[name, String(value)] as const] : [],
    ),
    ...Object.values(options).flatMap((option) => {
      const takesBlocks =
        option.type === 'horizon' ||
        (option.value === 'n' && /\bblocks\b/.test(option.help)) ||
        /blocks|lag/.test(option.flag)
      return takesBlocks ? [[`--${option.flag}`, option.default ?? ''] as const] : []
    }),
  ])
}

const FOUND = [...findConstants(), ...(await findSettings())]
const namesIn = (...lists: readonly string[]): string[] => lists.flatMap((names) => names.trim().split(/\s+/))
const valuesOf = (name: string): string[] => FOUND.flatMap(([other, value]) => (other === name ? value : []))

test('every count of blocks has a minimum in time, or a reason why it needs none', () => {
  const found = new Set(FOUND.flatMap(([name, value]) => (IS_TIMED.test(value) ? [] : name)))
  const listed = new Set(namesIn(...Object.values({ ...LONG_ENOUGH, ...OTHERS })))
  assert.deepEqual(
    { unlisted: [...found.difference(listed)], gone: [...listed.difference(found)] },
    { unlisted: [], gone: [] },
  )
})

test('the plain counts last as long as they are listed', () => {
  for (const [seconds, names] of Object.entries(LONG_ENOUGH))
    for (const name of namesIn(names))
      for (const value of valuesOf(name)) {
        const blocks = Number(/\d[\d_]*/.exec(value)?.[0].replaceAll('_', ''))
        assert.ok(blocks >= blocksLasting(1_000 * Number(seconds)), `${name} is ${value}`)
      }
})
