/**
 * Tests whether a master could work with a node: proves a recent block that has a transaction, and chooses
 * the start block of a new feed, both with the master's own code. The proof is a rehearsal, whose frame is
 * discarded.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { equalBytes } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { openScope, type Scope } from '#base/lib/scope.ts'
import { silent } from '#base/io/logger.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { chooseProvenStart } from '#master/chain/start-block.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { type ClientHead, fetchHead, fetchHeaderAt, fetchRef } from '#master/client/fetch.ts'
import { createExecutor } from '#master/execute/executor.ts'
import { createExecutorClient, type ExecutorClient } from '#master/execute/messages.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import type { Finding } from '#master/profile/findings.ts'
import { StateRetention } from '#master/prove/state-retention.ts'
import { createTrials, type TrialDeps, type TrialOutcome } from '#master/prove/trial.ts'
import { inTime } from './report.ts'

export const PROOF_TOPIC = 'block proof'
/**
 * The number of recent blocks that are searched for a transaction. A master needs the state of more blocks
 * than this, so every usable node has the state of all searched blocks.
 */
const SEARCHED_BLOCKS_MAX = 8
const TIMEOUT_MS = 60_000

type Deps = Omit<TrialDeps, 'executor' | 'bestEffortCalls'>

/** Returns the finding on a recent block. It is `failed` only if a master's head would stop at that block. */
export async function checkBlockProof(client: ExecutionClient, deps: Deps): Promise<Finding> {
  const { isDev, given } = deps.chain
  await using scope = openScope('prove block')
  const found = await inTime('the node', proveRecentBlock(client, deps, scope), TIMEOUT_MS).catch(toUnknown)

  // Report a failure as `unknown` in three cases where a master might still succeed. A development node's
  // state may have been edited without a block. A master with --genesis proves blocks on its local store,
  // which this check lacks. And if the node's P2P port is at its peer limit, a master can add itself as a
  // trusted peer. That case is recognized by the method's name in the failure's text.
  const mayWork = isDev || given?.source === '--genesis' || found.text.includes('admin_addTrustedPeer')
  if (found.status !== 'failed' || !mayWork) return found
  return { ...found, status: 'unknown', text: `a master may have other means, but here ${found.text}` }
}

/** Proves a recent block and, if a new feed would be attached, also finds its start block. */
async function proveRecentBlock(client: ExecutionClient, deps: Deps, scope: Scope): Promise<Finding> {
  const { profile, clock } = deps
  const tryOne = startTrials(client, deps, scope)

  // Choose a block above the oldest one whose state the node still serves, because a proof reads the parent's
  // state.
  const retention = new StateRetention(client, profile, clock)
  const block = await chooseBlock(client, (await retention.oldest()).withValues)
  if (block === undefined) return unknown('the node has no block yet whose parent state it serves')

  const trial = await tryOne(block)
  if (trial.kind === 'failed') return failed(block, trial.reason)
  if (trial.kind !== 'proven') return unknown(trial.reason)
  if (!block.transactions && (await hasSameState(client, block)))
    return unknown('the latest block changes no state')

  const proved = `proved block ${block.number} (transactions: ${block.transactions}; source: ${trial.source})`
  if (deps.chain.isDev || deps.chain.given?.source === '--genesis')
    return { topic: PROOF_TOPIC, status: 'ok', text: proved }

  const [head, finalized] = await Promise.all([fetchRef(client, 'latest'), fetchRef(client, 'finalized')])
  const numbers = { head: head?.number ?? block.number, finalized: finalized?.number }
  const start = await chooseProvenStart(client, { profile, retention, tryBlock: tryOne }, numbers)
  return {
    topic: PROOF_TOPIC,
    status: 'ok',
    text: `${proved}; a new feed would start at block ${start.number}`,
  }
}

/** Returns a function that tries to prove a block as a master would, until the scope closes. */
export function startTrials(
  client: ExecutionClient,
  deps: Deps,
  scope: Scope,
): (block: BlockRef) => Promise<TrialOutcome> {
  // Skip the optional calls of `eth_createAccessList`. They only predict which keys a block reads, so that
  // fewer rounds of `eth_getProof` are needed.
  const bestEffortCalls = { request: async () => [] }
  const executor = startExecutor(deps, scope)
  return createTrials(client, { ...deps, bestEffortCalls, executor, signal: scope.signal })
}

/** Starts a master's executor, the part that executes and verifies blocks, on this thread. */
function startExecutor({ clock }: Deps, scope: Scope): ExecutorClient {
  const { port1, port2 } = new MessageChannel()
  scope.defer(() => port1.close())

  const metrics = createMasterMetrics(createMeterRegistry())
  createExecutor(createMailbox(port2), { compress: createZstd(), clock, log: silent, metrics })
  return createExecutorClient(createMailbox(port1))
}

/** Returns whether a block has the same state root as its parent. */
async function hasSameState(client: ExecutionClient, { number }: BlockRef): Promise<boolean> {
  const [parent, header] = await Promise.all([
    fetchHeaderAt(client, number - 1),
    fetchHeaderAt(client, number),
  ])
  return parent !== undefined && header !== undefined && equalBytes(header.stateRoot, parent.stateRoot)
}

/** Returns the newest block above `oldest` that has a transaction, or else the latest one. */
async function chooseBlock(client: ExecutionClient, oldest: number): Promise<ClientHead | undefined> {
  const head = await fetchHead(client)
  if (head === undefined || head.number <= oldest) return undefined

  for (let number = head.number; number > Math.max(oldest, head.number - SEARCHED_BLOCKS_MAX); number--) {
    const block = await fetchHead(client, number)
    if (block?.transactions) return block
  }
  return head
}

/** Turns a Fault into a finding, which is `unknown` unless the Fault reports that a block could not be proven. */
function toUnknown(error: unknown): Finding {
  if (!(error instanceof Fault)) throw error
  if (error.detail['trial'] === 'failed') return { topic: PROOF_TOPIC, status: 'failed', text: error.message }
  return unknown(error.message)
}

function failed({ number }: ClientHead, cause: string): Finding {
  return { topic: PROOF_TOPIC, status: 'failed', text: `no source proves block ${number}. ${cause}` }
}

function unknown(reason: string): Finding {
  const remedy = 'run drover doctor again after the next block with a transaction'
  return { topic: PROOF_TOPIC, status: 'unknown', text: `no block was proven: ${reason}`, remedy }
}
