/**
 * Proves a recent block as a master without a local store would, and discards its frame. A profile only shows which
 * methods a node serves, not whether their results add up to a block's roots.
 */
import { decodeFrame } from '#cluster/feed/codec/frame.ts'
import { equalBytes } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { openScope, type Scope } from '#base/lib/scope.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { type ClientHead, fetchHead, fetchHeaderAt } from '#master/client/fetch.ts'
import { createExecutor } from '#master/execute/executor.ts'
import { createExecutorClient } from '#master/execute/messages.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import type { Finding } from '#master/profile/findings.ts'
import { BlockProver } from '#master/prove/block-prover.ts'
import { REFUSAL_TIMEOUT_MS } from '#master/prove/decide.ts'
import { isTransientClientError } from '#master/client/transient-errors.ts'
import { type RulesSubject, trackRules } from '#master/rules/chain-config.ts'
import { droppedBlock, type Prover } from '#master/prove/prover.ts'
import { createProvers, type ProverDeps } from '#master/prove/provers.ts'
import { StateRetention } from '#master/prove/state-retention.ts'
import { inTime } from './report.ts'

export const PROOF_TOPIC = 'block proof'
/** How many blocks are searched for a transaction. They are well within the state that a master requires. */
const SEARCHED_BLOCKS_MAX = 8
/** A master turns to other sources only once a refusal has lasted, and a reorg may replace the block. */
const ATTEMPTS_MAX = 3
const TIMEOUT_MS = 30_000

type Deps = Pick<ProverDeps, 'heavy' | 'profile' | 'sharedPeer' | 'clock' | 'log'> &
  Pick<RulesSubject, 'chain' | 'feed'>

/** Returns the finding on a recent block. It is `failed` only if a master's head would stop at that block. */
export async function checkBlockProof(client: ExecutionClient, deps: Deps): Promise<Finding> {
  const { isDev, given } = deps.chain
  await using scope = openScope('prove block')
  const found = await inTime('the node', proveRecentBlock(client, deps, scope), TIMEOUT_MS).catch(toUnknown)
  // A dev node's state may have been edited. Only a master has a store, and makes a node at its peer limit admit it.
  const mayWork = isDev || given?.source === '--genesis' || found.text.includes('admin_addTrustedPeer')
  if (found.status !== 'failed' || !mayWork) return found
  return { ...found, status: 'unknown', text: `a master may have other means, but here ${found.text}` }
}

async function proveRecentBlock(client: ExecutionClient, deps: Deps, scope: Scope): Promise<Finding> {
  const { profile, clock, log } = deps
  const [compress, metrics] = [createZstd(), createMasterMetrics(createMeterRegistry())]
  const { port1, port2 } = new MessageChannel()
  scope.defer(() => port1.close())
  createExecutor(createMailbox(port2), { compress, clock, log, metrics })
  const executor = createExecutorClient(createMailbox(port1))
  const retention = new StateRetention(client, profile, clock)
  const rules = trackRules(client, { ...deps, records: () => ({ own: undefined, others: [] }) }, log)
  const bestEffortCalls = { request: async () => [] } // access lists only save rounds of proofs
  const common = { ...deps, retention, store: undefined, storeWaitMs: 0, isFarBehind: () => false }
  const all = await createProvers(client, { ...common, bestEffortCalls }, scope.signal)
  const provers = () => all.filter((one) => one.isOffered?.() !== false) as [Prover, ...Prover[]]
  let stop: string | undefined
  const prover = new BlockProver(
    { ...common, provers, rules: () => rules, wasCreatedTooEarly: async () => false },
    { client, executor, clock, log, metrics, onStop: (report) => (stop = report?.text) },
  )
  for (let attempt = 1; ; attempt++) {
    stop = undefined
    const block = await chooseBlock(client, (await retention.oldest()).withValues)
    if (block === undefined) return unknown('the node has no block yet whose parent state it serves')
    try {
      const parent = await fetchHeaderAt(client, block.number - 1)
      const fetched = await prover.fetch(block.hash)
      if (typeof fetched !== 'object' || fetched.header.parentHash !== parent?.hash)
        throw droppedBlock(block.number)
      const chain = [{ number: parent.number, hash: parent.hash }]
      await executor.request('open', { chainConfig: (await rules.refresh()).text, chain })
      const outcome = await prover.prove(fetched)
      if (outcome === 'gap') return unknown(`the node has pruned the state below block ${block.number}`)
      if (outcome === 'rejected') return failed(block, stop)
      if (!block.transactions && equalBytes(fetched.header.stateRoot, parent.stateRoot))
        return unknown('the latest block changes no state')
      const { source } = decodeFrame(outcome.bytes, compress)
      const text = `proved block ${block.number} (transactions: ${block.transactions}; source: ${source})`
      return { topic: PROOF_TOPIC, status: 'ok', text }
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      if (!isTransientClientError(error)) stop = error.message
      if (attempt === ATTEMPTS_MAX) return stop === undefined ? unknown(error.message) : failed(block, stop)
      await clock.sleep(REFUSAL_TIMEOUT_MS, scope.signal)
    }
  }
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

function toUnknown(error: unknown): Finding {
  if (!(error instanceof Fault)) throw error
  return unknown(error.message)
}

function failed({ number }: ClientHead, cause: string | undefined): Finding {
  return { topic: PROOF_TOPIC, status: 'failed', text: `no source proves block ${number}. ${cause}` }
}

function unknown(reason: string): Finding {
  const remedy = 'run drover doctor again after the next block with a transaction'
  return { topic: PROOF_TOPIC, status: 'unknown', text: `no block was proven: ${reason}`, remedy }
}
