/**
 * Builds one block of `eth_simulateV1`: applies overrides, runs system calls, calls, withdrawals and
 * requests, and computes the header with all its roots. The calls run in one EVM *session*, which keeps their
 * changes until it is finished or abandoned, so each call sees the changes of earlier ones.
 */
import type { Address } from '#ethereum/chain/block/block-ref.ts'
import type { Block } from '#ethereum/chain/block/frame.ts'
import { receiptsRootAndBloom, requestsHash, transactionsRoot } from '#ethereum/chain/block/roots.ts'
import { GAS_PER_BLOB } from '#ethereum/chain/block/verify-block.ts'
import { type ChainConfig, isActive, type Rules } from '#ethereum/chain/fork/rules.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { withHash } from '#ethereum/chain/header/header-rlp.ts'
import { Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { type Evm, threadEvm } from '#ethereum/revm/evm.ts'
import type { EvmEnvironment } from '#ethereum/revm/evm-values.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { changesFrom } from '#ethereum/evm/block/block-changes.ts'
import { creditBlock } from '#ethereum/evm/block/block-credits.ts'
import { daoTransition } from '#ethereum/evm/block/dao-fork.ts'
import { collectRequests, withDeposits } from '#ethereum/evm/block/requests.ts'
import { callBeforeTransactions, type Failure } from '#ethereum/evm/block/system-calls.ts'
import type { StateOverrides } from '#ethereum/chain/call-input.ts'
import { readOverrides } from '#ethereum/evm/call/overrides.ts'
import type { CallInput } from '#ethereum/chain/call-input.ts'
import type { MissingOutcome } from '#ethereum/evm/pre-check.ts'
import { equalBytes } from '#base/lib/bytes.ts'
import type { Pace } from '#base/lib/pace.ts'
import { BlockCalls, type Budget, type SimulationOptions, type SimulatedCall } from './block-calls.ts'
import type { NumberedBlock } from './complete-chain.ts'
import { type Draft, draftOf } from './draft-header.ts'
import { failure, failureOf, type SimulationFailure } from './failure.ts'
import type { ChainChanges, SimulatedChain } from './simulated-chain.ts'

export interface SimulatedBlock {
  readonly block: Block
  /** One for each transaction. */
  readonly calls: readonly SimulatedCall[]
  /** Execution requests (EIP-7685), each as type ‖ data. Undefined before Prague. */
  readonly requests: Requests
}

export interface SimulationRun {
  readonly chain: SimulatedChain
  readonly config: ChainConfig
  readonly simulation: SimulationOptions
  readonly budget: Budget
  readonly pace: Pace
}

/** The cached result of running a block without calls or overrides (`empty-block-cache.ts`). */
export interface CachedEmptyBlock {
  readonly draft: Draft
  readonly changes: ChainChanges
  readonly requests: Requests
  /** The accounts that its system calls read. */
  readonly read: readonly Address[]
}

type Requests = readonly Uint8Array[] | undefined

/**
 * Simulates a block and appends it to the simulation's chain.
 *
 * @param cached the result of running this block without calls. The chain already has the changes of its
 * system calls, so they do not run again. If a call reads an account that they read, the outcome is
 * `missing`, and the caller must retry without `cached`.
 */
export function simulateBlock(
  wanted: NumberedBlock,
  run: SimulationRun,
  cached?: CachedEmptyBlock,
): SimulatedBlock | SimulationFailure | MissingOutcome {
  const { chain } = run
  const drafted = cached?.draft ?? draftOf(wanted, chain.head, run)
  if ('reason' in drafted) return failed(drafted)
  const { header, rules } = drafted

  const view = cached === undefined ? chain.state : hideAccounts(chain.state, cached.read)
  const environment = applyOverrides(wanted.state, drafted.environment, { view, chain })
  if ('kind' in environment) return environment

  // Give up the cached block if its system calls could have run differently: they may reach a precompile that
  // has moved, and the DAO fork may drain an overridden balance. `missing` makes the caller retry without it.
  const isDaoFork = rules.isDaoFork === true
  if (cached !== undefined && (environment.precompiles !== undefined || isDaoFork))
    return { kind: 'missing', keys: [] }
  if (isDaoFork) chain.change(daoTransition(view, rules))

  const evm = threadEvm()
  evm.bind(view, environment, run.pace)
  const calls = new BlockCalls({ environment, simulation: run.simulation }, { evm, budget: run.budget })
  const draft: Block = { header, transactions: [], senders: [], ommers: [] }
  if (isActive(rules, 'shanghai')) Object.assign(draft, { withdrawals: wanted.block.withdrawals ?? [] })
  const ended = runSession(evm, wanted.calls, { draft, rules, calls, run, cached })
  if ('kind' in ended) return ended

  const { transactions, senders } = calls
  const block = { ...draft, header: finalizeHeader(header, calls, ended), transactions, senders }
  chain.extend(block.header)
  return { block, calls: calls.results, requests: ended.requests }
}

/** Applies the overrides to the chain's state, and returns the environment for the calls. */
function applyOverrides(
  overrides: StateOverrides,
  environment: EvmEnvironment,
  { view, chain }: { readonly view: StateView; readonly chain: SimulatedChain },
): EvmEnvironment | SimulationFailure | MissingOutcome {
  if (overrides.size === 0) return environment
  const overridden = readOverrides(view, overrides, environment)
  if ('kind' in overridden) return overridden.kind === 'rejected' ? failureOf(overridden) : overridden
  const { changes, precompiles } = overridden
  chain.change(changes)
  return precompiles.length === 0 ? environment : { ...environment, precompiles }
}

/** Returns a view in which these accounts are missing. */
function hideAccounts(view: StateView, hidden: readonly Address[]): StateView {
  return {
    account: (address, out) =>
      hidden.some((one) => equalBytes(one, address)) ? Lookup.missing : view.account(address, out),
    slot: (address, slot, out) => view.slot(address, slot, out),
    code: (hash) => view.code(hash),
    blockHash: (number, out) => view.blockHash(number, out),
  }
}

interface Session {
  /** The block, still without transactions. */
  readonly draft: Block
  readonly rules: Rules
  readonly calls: BlockCalls
  readonly run: SimulationRun
  readonly cached: CachedEmptyBlock | undefined
}

/** The execution results that the final header commits to. */
interface SessionResult {
  readonly stateRoot: Uint8Array
  readonly requests: Requests
  readonly accessList: Uint8Array | undefined
}

/** Runs the system calls, the calls and the end of the block in an EVM session, which is abandoned on failure. */
function runSession(
  evm: Evm,
  inputs: readonly CallInput[],
  session: Session,
): SessionResult | SimulationFailure | MissingOutcome {
  const { draft, rules, cached } = session
  evm.begin()
  let isComplete = false
  try {
    const openingFailure = cached === undefined ? callBeforeTransactions(evm, draft.header, rules) : undefined
    if (openingFailure !== undefined) return failed(openingFailure)

    const rejected = runCalls(evm, inputs, session)
    if (rejected !== undefined) return rejected

    // In the block's access list (EIP-7928), the calls have the indexes from 1 on, and the end of the block
    // has the next.
    evm.accessIndex(inputs.length + 1)
    const requests = endBlock(evm, session)
    if (requests !== undefined && 'reason' in requests) return failed(requests)

    isComplete = true
    const { stateRoot, accessList } = commitSession(evm, session)
    return { stateRoot, accessList, requests }
  } finally {
    if (!isComplete) evm.abandon()
  }
}

function runCalls(
  evm: Evm,
  inputs: readonly CallInput[],
  session: Session,
): SimulationFailure | MissingOutcome | undefined {
  const { calls, rules, run } = session
  for (const [i, input] of inputs.entries()) {
    run.pace()
    evm.accessIndex(i + 1)
    const rejected = calls.run(input)
    if (rejected !== undefined) return rejected

    // Before Byzantium, each receipt holds the state root, so commit after each call and start a new session.
    if (isActive(rules, 'byzantium')) continue
    calls.commitTo(commitSession(evm, session).stateRoot)
    evm.begin()
  }
  return undefined
}

/**
 * Applies withdrawals or rewards, and collects the requests. From Amsterdam on the credits come last, as in
 * real blocks, because revm drops a credit from the access list (EIP-7928) if a system call to that account
 * follows. The order changes nothing else, because no system contract reads a balance.
 */
function endBlock(evm: Evm, { draft, rules, calls, cached }: Session): Requests | Failure {
  if (cached !== undefined) return cached.requests && withDeposits(cached.requests, calls.receipts, rules)

  // A block with zero difficulty pays no reward, even under pre-Merge rules.
  const isCredited = draft.header.difficulty !== 0n || isActive(rules, 'merge')
  const credit = (): Failure | undefined => (isCredited ? creditBlock(evm, draft, rules) : undefined)
  const collect = (): Requests | Failure =>
    isActive(rules, 'prague') ? collectRequests(evm, calls.receipts, rules) : undefined

  if (!isActive(rules, 'amsterdam')) return credit() ?? collect()
  const requests = collect()
  return credit() ?? requests
}

/** Ends the EVM session and applies its changes to the simulated state. */
function commitSession(
  evm: Evm,
  { rules, run: { chain } }: Session,
): Pick<SessionResult, 'stateRoot' | 'accessList'> {
  const changes = evm.finish()
  return { stateRoot: chain.change(changesFrom(changes, chain.state, rules)), accessList: changes.accessList }
}

function failed({ reason, missing }: Failure): SimulationFailure | MissingOutcome {
  return missing === undefined ? failure('impossible', reason) : { kind: 'missing', keys: missing }
}

function finalizeHeader(
  header: Header,
  { transactions, receipts, gasUsed }: BlockCalls,
  { stateRoot, requests, accessList }: SessionResult,
): Header {
  const { root, bloom } = receiptsRootAndBloom(receipts)
  const blobs = transactions.reduce((n, t) => n + (t.type === 3 ? t.blobVersionedHashes.length : 0), 0)

  const fields = {
    ...header,
    stateRoot,
    transactionsRoot: transactionsRoot(transactions),
    receiptsRoot: root,
    logsBloom: bloom,
    gasUsed,
  }

  if (blobs > 0) fields.blobGasUsed = BigInt(blobs) * GAS_PER_BLOB
  if (requests) fields.requestsHash = requestsHash(requests)
  if (accessList) fields.blockAccessListHash = keccak256(accessList)
  return withHash(fields)
}
