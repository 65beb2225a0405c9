/**
 * One simulated block: overrides, system calls, calls, withdrawals, requests, and a header with all its roots. Its calls
 * run in one session of the EVM, so each sees what those before it have changed.
 */
import { TRANSACTION_GAS_MAX } from '#evm/call/estimate-gas.ts'
import type { Block } from '#chain/block/frame.ts'
import { commitToReceipts, requestsHash, transactionsRoot } from '#chain/block/roots.ts'
import { GAS_PER_BLOB } from '#chain/block/verify-block.ts'
import { type ChainConfig, isActive, type Rules } from '#chain/fork/rules.ts'
import type { Header } from '#chain/header/header.ts'
import { headerFromFields } from '#chain/header/header-rlp.ts'
import { type Evm, threadEvm } from '#core/evm.ts'
import { SPEC } from '#core/evm-values.ts'
import { keccak256 } from '#core/keccak.ts'
import { deltaFrom } from '#evm/block/block-changes.ts'
import { creditBlock } from '#evm/block/block-credits.ts'
import { impossibleHeader } from '#evm/block/execute-block.ts'
import { collectRequests } from '#evm/block/requests.ts'
import { callBeforeTransactions, type Failure } from '#evm/block/system-calls.ts'
import { overrideEnvironment, readOverrides } from '#evm/call/overrides.ts'
import { environmentOf } from '#evm/environment.ts'
import type { CallInput } from '#evm/message.ts'
import type { Missing } from '#evm/pre-check.ts'
import type { Pace } from '#kernel/pace.ts'
import { BlockCalls, type Budget, type Manner, type SimulatedCall } from './block-calls.ts'
import type { NumberedBlock } from './complete-chain.ts'
import { draftHeader } from './draft-header.ts'
import { failure, failureOf, type SimulationFailure } from './failure.ts'
import type { SimulatedChain } from './simulated-chain.ts'

export interface SimulatedBlock {
  readonly block: Block
  /** One for each transaction. */
  readonly calls: readonly SimulatedCall[]
}

export interface Run {
  readonly chain: SimulatedChain
  readonly config: ChainConfig
  readonly manner: Manner
  readonly budget: Budget
  readonly pace: Pace
}

/** Adds the block to the chain of the run. */
export function simulateBlock(wanted: NumberedBlock, run: Run): SimulatedBlock | SimulationFailure | Missing {
  const { chain } = run
  const { header, rules } = draftHeader(wanted, chain.head, {
    config: run.config,
    validates: run.manner.validation,
  })
  const impossible = impossibleHeader({ header }, rules)
  if (impossible !== undefined) return failed(impossible)
  const { blobBaseFee } = wanted.block
  const own = overrideEnvironment(environmentOf(header, rules, 'call'), {
    ...(blobBaseFee !== undefined && { blobBaseFee }),
  })
  const overridden = readOverrides(chain.state, wanted.state, own)
  if ('kind' in overridden) return overridden.kind === 'refused' ? failureOf(overridden) : overridden
  if (wanted.state.size > 0) chain.change(overridden.delta)
  const isCapped = run.manner.validation && own.spec >= SPEC.amsterdam
  const environment = {
    ...own,
    ...(isCapped && { executionGasMax: TRANSACTION_GAS_MAX }),
    precompiles: overridden.precompiles,
  }
  const evm = threadEvm()
  evm.bind(chain.state, environment, run.pace)
  const calls = new BlockCalls({ environment, manner: run.manner }, { evm, budget: run.budget })
  const draft = {
    header,
    transactions: [],
    senders: [],
    ommers: [],
    ...(isActive(rules, 'shanghai') && { withdrawals: wanted.block.withdrawals ?? [] }),
  }
  const ended = runSession(evm, wanted.calls, { draft, rules, calls, run })
  if ('kind' in ended) return ended
  const { transactions, senders } = calls
  const block = { ...draft, header: finished(header, calls, ended), transactions, senders }
  chain.extend(block.header)
  return { block, calls: calls.results }
}

interface Session {
  /** Without transactions yet. */
  readonly draft: Block
  readonly rules: Rules
  readonly calls: BlockCalls
  readonly run: Run
}

/** What the header says of the state after the block. */
interface Ended {
  readonly stateRoot: Uint8Array
  readonly requests: readonly Uint8Array[] | undefined
  readonly accessList: Uint8Array | undefined
}

function runSession(
  evm: Evm,
  inputs: readonly CallInput[],
  session: Session,
): Ended | SimulationFailure | Missing {
  const { draft, rules } = session
  evm.begin()
  let isWhole = false
  try {
    const before = callBeforeTransactions(evm, draft.header, rules)
    const refused = before === undefined ? runCalls(evm, inputs, session) : failed(before)
    if (refused !== undefined) return refused
    evm.accessIndex(inputs.length + 1)
    const requests = endBlock(evm, session)
    if (requests !== undefined && 'reason' in requests) return failed(requests)
    isWhole = true
    return { ...settle(evm, session), requests }
  } finally {
    if (!isWhole) evm.abandon()
  }
}

function runCalls(
  evm: Evm,
  inputs: readonly CallInput[],
  session: Session,
): SimulationFailure | Missing | undefined {
  const { calls, rules, run } = session
  for (const [i, input] of inputs.entries()) {
    run.pace()
    evm.accessIndex(i + 1)
    const refused = calls.run(input)
    if (refused !== undefined) return refused
    if (isActive(rules, 'byzantium')) continue
    calls.commitTo(settle(evm, session).stateRoot)
    evm.begin()
  }
  return undefined
}

/** Withdrawals or rewards, then requests. */
function endBlock(evm: Evm, { draft, rules, calls }: Session): readonly Uint8Array[] | Failure | undefined {
  // A block without difficulty gives no reward, even where its rules are from before the Merge.
  const isCredited = draft.header.difficulty !== 0n || isActive(rules, 'merge')
  const failure = isCredited ? creditBlock(evm, draft, rules) : undefined
  return failure ?? (isActive(rules, 'prague') ? collectRequests(evm, calls.receipts, rules) : undefined)
}

/** Ends the session of the EVM, whose changes then belong to the state. */
function settle(evm: Evm, { rules, run: { chain } }: Session): Pick<Ended, 'stateRoot' | 'accessList'> {
  const changes = evm.finish()
  return { stateRoot: chain.change(deltaFrom(changes, chain.state, rules)), accessList: changes.accessList }
}

function failed({ reason, missing }: Failure): SimulationFailure | Missing {
  return missing === undefined ? failure('impossible', reason) : { kind: 'missing', keys: missing }
}

function finished(
  header: Header,
  { transactions, receipts, gasUsed }: BlockCalls,
  { stateRoot, requests, accessList }: Ended,
): Header {
  const { root, bloom } = commitToReceipts(receipts)
  const blobs = transactions.reduce((n, t) => n + (t.type === 3 ? t.blobVersionedHashes.length : 0), 0)
  return headerFromFields({
    ...header,
    stateRoot,
    transactionsRoot: transactionsRoot(transactions),
    receiptsRoot: root,
    logsBloom: bloom,
    gasUsed,
    ...(header.blobGasUsed !== undefined && { blobGasUsed: BigInt(blobs) * GAS_PER_BLOB }),
    ...(requests && { requestsHash: requestsHash(requests) }),
    ...(accessList && { blockAccessListHash: keccak256(accessList) }),
  })
}
