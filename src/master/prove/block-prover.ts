/**
 * Proves each block in the first way that works, so that the head moves with or without rules (promise P10).
 * `prove/provers.ts` lists the ways, and `decide.ts` chooses each step. This file carries the steps out, and reports
 * what they say about the rules and the local store.
 *
 * A prover that keeps failing is tried last. The input of the likeliest ones is prefetched, but the rules are consulted
 * only when a block's turn comes, because its parent may have changed the trust in them.
 *
 * Invariants: a frame is `withoutRules` unless trusted rules have reproduced its block, and the fees in its header. A
 * failure counts against the rules only if the block has been proven or is skipped, and execution lacked no input.
 */
import { type BlockHash, type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { hasUnknownParts } from '#ethereum/chain/block/opaque.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { feeMarketDifference } from '#ethereum/chain/header/header-rules.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import { createProblemLog, type Logger, type ProblemLog } from '#base/io/logger.ts'
import type { StopReport } from '#cluster/link/codec/master-status.ts'
import type { ProofOutcome } from '#master/chain-walker.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchGenesisHeader, fetchHeader, fetchRef } from '#master/client/fetch.ts'
import { fetchBlockWithoutRules } from '#master/client/fetch-without-rules.ts'
import type { EncodedFrame, ExecutorClient } from '#master/execute/messages.ts'
import type { MasterMetrics } from '#master/metrics.ts'
import { explainStop, type ProofFailure } from '#master/profile/remedies.ts'
import { isTransientClientError } from '#master/client/transient-errors.ts'
import type { BlockRules as ScheduledRules, RulesTracker } from '#master/rules/chain-config.ts'
import type { ProfileTracker } from '#master/profile/tracker.ts'
import type { LocalStore } from './local-store.ts'
import type { ProverDeps } from './provers.ts'
import type { StateRetention } from './state-retention.ts'
import {
  type Attempt,
  type Contents,
  droppedBlock,
  type Failure,
  mismatch,
  type Prover,
  type ProverInput,
  type ProverName,
  unavailable,
} from './prover.ts'
import { BlockBackoff } from './block-backoff.ts'
import {
  type AwaitedStore,
  decide,
  executionOf,
  isConclusive,
  isExecution,
  isOutage,
  isStoreMismatch,
  mayBeWrongResponse,
  type Situation,
  type Step,
  type Tried,
} from './decide.ts'
import { storeNotReady } from './store-prover.ts'

/** Execution that keeps failing is still attempted first for one block in this many. */
const SKIPPED_EXECUTIONS_MAX = 32
/** Higher for changes, because an attempt may cost a connection timeout, as with a peer port behind a firewall. */
const SKIPPED_CHANGES_MAX = 1_024
/** Sources that take turns are logged at most this often. */
const SOURCE_LOG_INTERVAL_MS = 60_000
const UNKNOWN_FORMAT = {
  field: 'format',
  expected: 'unknown fields or transaction types',
  computed: 'nothing',
}

/** What proving needs of the chain that a master is bound to. */
export interface ProvingChain extends Pick<ProverDeps, 'isFarBehind' | 'prefetcher'> {
  readonly profile: ProfileTracker
  readonly store: LocalStore | undefined
  /** How long a gap waits for the store. */
  readonly storeWaitMs: number
  /** Undefined if the feed starts at genesis, because it cannot skip a gap. */
  readonly retention: Pick<StateRetention, 'gapIfPruned' | 'oldest'> | undefined
  /** Returns the provers that are on offer now, in the order of preference. The first executes blocks. */
  provers(): readonly [Prover, ...Prover[]]
  /** Returns the tracker of the chain's rules. Call it only after the chain has been opened. */
  rules(): RulesTracker
  /**
   * Returns whether the feed is still at block 0, and the node has synced since. A new node does not report its sync
   * at first, so a feed may be created too early. That feed must skip ahead.
   */
  wasCreatedTooEarly(): Promise<boolean>
}

export interface BlockProverDeps {
  readonly client: ExecutionClient
  readonly executor: ExecutorClient
  readonly clock: Clock
  readonly log: Logger
  readonly metrics: MasterMetrics
  /** Called for a block that nothing proves, and with undefined for each block that is proven. */
  readonly onStop: (report: StopReport | undefined) => void
}

/** A block, with whatever has been requested for it ahead of its turn. */
export interface FetchedBlock {
  readonly header: Header
  readonly inputs: Map<Prover, Promise<ProverInput | Failure>>
  readonly prefetchedContents?: Promise<Contents | Failure>
  /** Set if the rules could not be refreshed, so that the block must not be executed. */
  readonly staleRules: Failure | undefined
}

type WithInputs = Pick<FetchedBlock, 'header' | 'inputs'>

/** A block whose turn has come. */
interface Turn extends FetchedBlock {
  readonly rules: BlockRules
  attempts: readonly Tried[]
  contents?: Contents
  /** Why the contents are not proven. */
  badContents?: Failure
}

/** A header that breaks the rules fails its block, whatever execution finds. */
type BlockRules = ScheduledRules & { readonly isHeaderFailed?: true }

/** A block that has failed under the rules, and that is not proven yet. A retry may be unable to execute it. */
interface Suspect {
  readonly header: Header
  /** The failure says nothing about a config that has been corrected since. */
  readonly chainConfig: string
  /** Undefined if the header has broken a rule. */
  readonly execution?: Failure | undefined
}

/** Proves the blocks of one chain in order, and remembers which provers have worked. */
export class BlockProver {
  readonly #chain: ProvingChain
  readonly #deps: BlockProverDeps
  readonly #isDev: boolean
  readonly #wrongJson: ProblemLog
  /** Execution has one for each kind of rules, so that failures after a fork do not count on a branch before it. */
  readonly #backoffs = new Map<Prover | BlockRules['kind'], BlockBackoff>()
  #last: { readonly header: Header; readonly prover: Prover; readonly withoutRules: boolean } | undefined
  #logged = { source: 'execution', atMs: Number.NEGATIVE_INFINITY }
  #refusedSinceMs: number | undefined
  /** Since when a gap has waited for the store, by whether that is proven. */
  readonly #gapSinceMs = new Map<boolean, number>()
  #rejected: BlockHash | undefined
  #suspect: Suspect | undefined

  constructor(chain: ProvingChain, deps: BlockProverDeps) {
    this.#chain = chain
    this.#deps = deps
    this.#isDev = chain.profile.now().isDev
    this.#wrongJson = createProblemLog(deps.log, {
      message: "node's JSON contradicts proven fields of a block; publishing the proven ones",
      resolved: "node's JSON agrees with the proven fields again",
    })
  }

  /** Returns the likely source of the frame after `head`, for operators. */
  source(head: BlockRef | undefined): ProverName {
    const last = this.#last
    const [first] = this.#chain.provers()
    if (last === undefined || isExecution(last) || last.header.number < (head?.number ?? 0))
      return first.source
    const isBackOnStore =
      this.#chain.store?.phase() === 'ready' && this.#chain.rules().untrusted() === undefined
    return isBackOnStore ? first.source : last.prover.source
  }

  /**
   * Fetches a block's header, and starts to fetch what is likely to prove the block.
   *
   * @returns undefined if the node does not have the block
   * @throws the errors of `fetchHeader`
   */
  async fetch(hash: BlockHash): Promise<FetchedBlock | 'gap' | undefined> {
    if (await this.#chain.wasCreatedTooEarly()) return 'gap'
    const last = this.#last
    const [first] = this.#chain.provers()
    const inputs: FetchedBlock['inputs'] = new Map()
    if (!last?.withoutRules) inputs.set(first, fetchInput(first, hash))
    const [input, staleRules] = await Promise.all([inputs.get(first), this.#refreshRules()])
    const header = input && 'block' in input ? input.block.header : await fetchHeader(this.#deps.client, hash)
    if (header === undefined) return undefined
    const { kind } = this.#chain.rules().rulesFor(header)

    const block = { header, inputs, staleRules }
    if (this.#isDev || (kind === 'trusted' && !last?.withoutRules)) return block

    const prefetchedContents = ahead(this.#fetchContents(header))
    const isDue = kind !== 'none' && this.#backoffFor(kind).isDue(header.number)
    if (isDue) void ahead(inputOf(first, block))
    const wasExecuted = last?.withoutRules && isExecution(last)
    if (!isDue || !wasExecuted) void ahead(this.#fetchChanges(block, prefetchedContents))
    return { ...block, prefetchedContents }
  }

  /**
   * Proves a child of the executor's head, and makes it the head.
   *
   * @throws a transient error if the block must wait
   */
  async prove(fetched: FetchedBlock): Promise<ProofOutcome> {
    const turn: Turn = { ...fetched, rules: await this.#rulesFor(fetched.header), attempts: [] }
    for (;;) {
      const situation = this.#situationOf(turn)
      const step = decide(situation)
      const execution = executionOf(situation)
      if (step.kind === 'proveContents') {
        await this.#proveContents(turn)
        continue
      }
      if (step.kind !== 'try' || !isExecution(step)) this.#noteSuspect(turn, execution)
      if (step.kind !== 'try') return this.#giveUp(turn, step, execution)
      const { prover } = step
      const attempt = await this.#attempt(prover, turn)
      if (attempt.kind === 'proven') {
        if (isExecution(step)) this.#judgeExecuted(turn)
        else this.#judgeUnexecuted(turn, execution, attempt.frame)
        this.#noteProven(turn, prover, execution)
        return attempt.frame
      }
      if (!isExecution(step)) this.#backoffFor(prover).failed(turn.header.number)
      turn.attempts = [...turn.attempts, { ...attempt, prover }]
    }
  }

  /**
   * Returns whether a prover gets the changes of a block, which need not be a child of the head.
   *
   * @throws the errors of `fetchHeader`
   */
  async hasSource(hash: BlockHash): Promise<boolean> {
    const header = await fetchHeader(this.#deps.client, hash)
    if (header === undefined) return false

    const input = await this.#fetchChanges({ header, inputs: new Map() }, this.#fetchContents(header))
    // The local trie can prove only a child of the head.
    const proven = input?.proven ?? (await input?.claimed?.proveAtNode())
    return proven !== undefined && !('kind' in proven)
  }

  /**
   * Counts a failed block against the rules if the feed skips it. Until then, another master may prove it.
   *
   * @param after the number of the feed's last block before the gap
   */
  onSkip(after: number): void {
    const suspect = this.#suspect
    this.#suspect = undefined
    if (suspect === undefined || suspect.header.number <= after) return
    const tracker = this.#chain.rules()
    if (isUnder(suspect, tracker.rulesFor(suspect.header))) tracker.report(suspect.header, 'failed')
  }

  #situationOf({ header, rules, attempts, contents, badContents }: Turn): Situation {
    const { profile } = this.#chain
    const nowMs = this.#deps.clock.nowMs()
    return {
      provers: this.#proversFor(header, rules.kind),
      attempts,
      // The senders of a dev node's impersonated transactions cannot be proven.
      contents: badContents || this.#isDev ? 'unproven' : contents && 'proven',
      isTrusted: rules.kind === 'trusted',
      refusedMs: nowMs - (this.#refusedSinceMs ?? nowMs),
      node: { servesState: profile.servesState(), servesChanges: profile.servesChanges() },
      store: attempts.length === 0 ? undefined : this.#awaitedStore(nowMs),
    }
  }

  /** Returns the provers on offer, with those last that are backing off. The store under trusted rules never is. */
  #proversFor({ number }: Header, rules: BlockRules['kind']): Prover[] {
    const isDue = (prover: Prover): number =>
      Number(
        prover.isFree ||
          (prover.basis === 'store' && rules === 'trusted') ||
          this.#backoffFor(prover.basis === 'changes' ? prover : rules).isDue(number),
      )
    return this.#chain.provers().toSorted((a, b) => isDue(b) - isDue(a))
  }

  #awaitedStore(nowMs: number): AwaitedStore | undefined {
    const { store, storeWaitMs } = this.#chain
    if (!store?.isExpected() && !store?.mayBecomeReady()) return undefined
    return {
      isProven: store.isExpected(),
      isOverdue: nowMs - (this.#gapSinceMs.get(store.isExpected()) ?? nowMs) >= storeWaitMs,
      failure: storeNotReady(store),
    }
  }

  async #attempt(prover: Prover, { header, inputs, rules, contents, staleRules }: Turn): Promise<Attempt> {
    if (staleRules !== undefined && prover.basis !== 'changes') return staleRules
    const input = await inputOf(prover, { header, inputs }, contents)
    if ('kind' in input) return input
    const complete: ProverInput = {
      ...input,
      ...(contents && { block: contents.frame.block }),
      ...(rules.kind !== 'none' && { chainConfig: rules.chainConfig }),
      ...(rules.kind !== 'trusted' && { withoutRules: { clientJson: contents?.frame.clientJson } }),
    }
    return orUnavailable(prover.prove(complete, this.#deps.executor))
  }

  /** Proves the contents, and forgets the failures that a wrong response may have caused, so that they are retried. */
  async #proveContents(turn: Turn): Promise<void> {
    const { header, rules, inputs } = turn
    const contents = await (turn.prefetchedContents ?? this.#fetchContents(header))
    if ('kind' in contents) {
      const { error } = contents
      if (error && error.code !== 'master/client-error' && !mayBeWrongResponse(contents)) throw error
      turn.badContents = contents
      return
    }
    if (contents.ignored.length === 0) this.#wrongJson.resolved()
    else this.#wrongJson.report({ block: header.number, fields: contents.ignored.join(', ') })
    turn.contents = contents
    turn.attempts = turn.attempts.filter((tried) => !mayBeWrongResponse(tried))
    // A block is executed even if its JSON cannot be decoded, because only execution reveals an unannounced fork.
    for (const [prover, input] of inputs) {
      const found = prover.basis === 'changes' ? undefined : await input
      if (found && 'kind' in found && mayBeWrongResponse(found)) inputs.delete(prover)
    }
    if (rules.kind !== 'none' && !hasUnknownParts(contents.frame)) return
    const failure = mismatch({ block: refOf(header), ...UNKNOWN_FORMAT })
    turn.attempts = [{ ...failure, prover: { basis: 'node', source: 'execute' } }]
  }

  async #giveUp(
    turn: Turn,
    step: Extract<Step, { kind: 'wait' | 'gap' | 'stop' }>,
    execution: Failure | undefined,
  ): Promise<'gap' | 'rejected'> {
    if (step.kind === 'gap') return 'gap'
    const { client, onStop } = this.#deps
    const { header } = turn
    if (step.kind === 'wait') this.#noteWait(turn, step.error)
    if (step.kind === 'wait' && !step.isStop) throw step.error
    if ((await fetchRef(client, header.number))?.hash !== header.hash) throw droppedBlock(header.number)
    const failures = failuresOf(turn, execution)
    const report = { block: header.number, text: explainStop(failures, this.#chain.profile.now()) }
    if (step.kind === 'wait') {
      onStop(report)
      throw step.error
    }
    if (step.isDisproved) this.#reportStop(header, failures, { ...report, isDisproved: true })
    const refusal = new Fault(
      'master/client-error',
      `no source proves block ${header.number}: ${report.text}`,
    )
    if (step.maySkip && (await this.#chain.retention?.gapIfPruned(header, refusal))) return 'gap'
    if (!step.isDisproved) this.#reportStop(header, failures, report)
    return 'rejected'
  }

  /** Logs and counts a block once, however often it is retried. */
  #reportStop(header: Header, failures: readonly ProofFailure[], report: StopReport): void {
    const { log, metrics, onStop } = this.#deps
    if (this.#rejected !== header.hash) {
      metrics.blocksRejected.add(1)
      const fields = { block: describeBlock(header), ...fieldsOf(failures) }
      log.error('cannot prove block; not publishing it, and staying at its parent', fields)
    }
    this.#rejected = header.hash
    onStop(report)
  }

  #noteWait({ attempts }: Turn, error: Fault): void {
    const nowMs = this.#deps.clock.nowMs()
    const isProven = this.#chain.store?.isExpected() === true
    if (!isOutage(error)) this.#refusedSinceMs ??= nowMs
    if (error.code === 'master/store-not-ready' && attempts.some(({ kind }) => kind === 'pruned'))
      this.#gapSinceMs.set(isProven, this.#gapSinceMs.get(isProven) ?? nowMs)
  }

  #noteSuspect({ header, rules, contents }: Turn, execution: Failure | undefined): void {
    if (rules.kind === 'trusted' && contents !== undefined && isConclusive(execution))
      this.#suspect = { header, chainConfig: rules.chainConfig, execution }
  }

  /** Reports what an executed block says about the rules and the local store. */
  #judgeExecuted({ header, rules, attempts, contents }: Turn): void {
    this.#chain.rules().report(header, rules.isHeaderFailed ? 'failed' : 'matched')
    this.#backoffFor(rules.kind).succeeded()
    this.#refusedSinceMs = undefined
    // A block that has failed with a wrong response says nothing about the store.
    if (contents !== undefined && attempts.some(isStoreMismatch))
      this.#chain.store?.reportObstacle({
        obstacle: 'damaged',
        reason: `the valid block ${header.number} fails on it`,
      })
  }

  /** Reports what the failed execution of a block says about the rules, now that its changes are proven. */
  #judgeUnexecuted({ header, rules }: Turn, latest: Failure | undefined, frame: EncodedFrame): void {
    this.#chain.profile.observeChanges()
    const suspect = this.#suspect?.header.hash === header.hash ? this.#suspect : undefined
    const execution = (suspect && isUnder(suspect, rules) && suspect.execution) || latest
    if (rules.isHeaderFailed) this.#chain.rules().report(header, 'failed')
    if (execution === undefined || rules.kind === 'none') return
    const isMatch = execution.rejection?.deltaHash === frame.deltaHash
    if (isMatch) this.#backoffFor(rules.kind).succeeded()
    else this.#backoffFor(rules.kind).failed(header.number)
    if (!rules.isHeaderFailed && (isMatch || isConclusive(execution)))
      this.#chain.rules().report(header, isMatch ? 'matched' : 'failed')
  }

  #noteProven(turn: Turn, prover: Prover, execution: Failure | undefined): void {
    const { clock, log, onStop } = this.#deps
    const { header, rules } = turn
    const isExecuted = prover.basis !== 'changes'
    this.#backoffs.get(prover)?.succeeded()
    this.#last = { header, prover, withoutRules: !isExecuted || rules.kind !== 'trusted' }
    this.#suspect = undefined
    this.#gapSinceMs.delete(false)
    if (prover.basis !== 'replica') this.#gapSinceMs.clear() // or each block of a gap would wait again
    onStop(undefined)
    const source = isExecuted ? 'execution' : prover.source
    if (source === this.#logged.source || clock.nowMs() < this.#logged.atMs + SOURCE_LOG_INTERVAL_MS) return
    this.#logged = { source, atMs: clock.nowMs() }
    const reasons = fieldsOf(isExecuted ? [] : failuresOf(turn, execution))
    log.info('changed the source of state changes', { block: header.number, source, ...reasons })
  }

  /** Returns the rules for a block. They are not trusted if its header does not follow from its parent under them. */
  async #rulesFor(header: Header): Promise<BlockRules> {
    // A dev node sets its fees at will, and its blocks can only be executed.
    const parent = this.#isDev ? undefined : await this.#parentOf(header)
    const rules = this.#chain.rules().rulesFor(header)
    if (rules.kind === 'none') return rules
    if (parent === undefined) return { ...rules, kind: 'trusted' }
    const difference = feeMarketDifference(header, parent, rules.nearest)
    if (difference === undefined) return rules
    // geth gives block 0 the base fee of the genesis file even if London begins with block 1.
    const { baseFeePerGas: _, ...beforeLondon } = parent
    if (header.number === 1 && feeMarketDifference(header, beforeLondon, rules.nearest) === undefined)
      return rules
    const reason = `its ${difference.field} is ${difference.expected}, but the rules require ${difference.computed}`
    if (rules.kind === 'trusted' && this.#rejected !== header.hash)
      this.#deps.log.warn('header of block breaks the rules, so replicas cannot predict fees', {
        block: header.number,
        reason,
      })
    this.#suspect = { header, chainConfig: rules.chainConfig }
    return { reason, ...rules, kind: 'untrusted', isHeaderFailed: true }
  }

  /** Fetches the node's current rules, unless they cannot matter for the next block. */
  async #refreshRules(): Promise<Failure | undefined> {
    const tracker = this.#chain.rules()
    if (tracker.now().config.noRules !== undefined || this.#chain.isFarBehind()) return undefined
    const result = await orUnavailable(tracker.refresh())
    return 'kind' in result ? result : undefined
  }

  async #parentOf({ number, parentHash }: Header): Promise<Header> {
    if (this.#last?.header.hash === parentHash) return this.#last.header
    const { client } = this.#deps
    const parent = await (number === 1 ? fetchGenesisHeader(client) : fetchHeader(client, parentHash))
    if (parent?.hash !== parentHash) throw droppedBlock(number - 1)
    return parent
  }

  async #fetchContents(header: Header): Promise<Contents | Failure> {
    const { client, clock } = this.#deps
    const fetching = fetchBlockWithoutRules(client, header.hash, {
      profile: this.#chain.profile.now(),
      clock,
    })
    const [opaque, parent] = await Promise.all([orUnavailable(fetching), this.#parentOf(header)])
    if (opaque === undefined || 'kind' in opaque) return opaque ?? unavailable(droppedBlock(header.number))
    // No root covers this, and execution may not be there to check it.
    if (header.number !== parent.number + 1) return unavailable(`its parent has the number ${parent.number}`)
    return { ...opaque, parent }
  }

  /** Fetches a block's changes from the first prover that has them. */
  async #fetchChanges(
    block: WithInputs,
    fetching: Promise<Contents | Failure>,
  ): Promise<ProverInput | undefined> {
    const contents = await fetching
    if ('kind' in contents) return undefined

    for (const prover of this.#proversFor(block.header, 'none')) {
      const input = prover.basis === 'changes' ? await inputOf(prover, block, contents) : undefined
      if (input !== undefined && 'block' in input) return input
    }
    return undefined
  }

  #backoffFor(key: Prover | BlockRules['kind']): BlockBackoff {
    const blocksMax = typeof key === 'string' ? SKIPPED_EXECUTIONS_MAX : SKIPPED_CHANGES_MAX
    const backoff = this.#backoffs.get(key) ?? new BlockBackoff(blocksMax)
    this.#backoffs.set(key, backoff)
    return backoff
  }
}

/** Returns a prover's input for a block, which is fetched only once. */
function inputOf(prover: Prover, { header, inputs }: WithInputs, contents?: Contents) {
  const input = inputs.get(prover) ?? fetchInput(prover, header.hash, contents)
  inputs.set(prover, input)
  return input
}

async function fetchInput(
  prover: Prover,
  hash: BlockHash,
  contents?: Contents,
): Promise<ProverInput | Failure> {
  // A prover of changes throws only errors that say nothing about it.
  const fetching = prover.fetch(hash, contents)
  const input = await (prover.basis === 'changes' ? fetching : orUnavailable(fetching))
  return input ?? unavailable(droppedBlock(hash))
}

async function orUnavailable<T>(promise: Promise<T>): Promise<T | Failure> {
  try {
    return await promise
  } catch (error) {
    if (!isTransientClientError(error)) throw error
    return unavailable(error as Fault)
  }
}

/** Marks a promise as handled. Its error is thrown when it is awaited, or dropped if it is not needed. */
function ahead<T>(promise: Promise<T>): Promise<T> {
  promise.catch(() => {})
  return promise
}

function isUnder({ chainConfig }: Suspect, rules: BlockRules): boolean {
  return rules.kind !== 'none' && rules.chainConfig === chainConfig
}

/** Lists why each step has failed, for operators. */
function failuresOf({ rules, attempts, badContents }: Turn, execution: Failure | undefined): ProofFailure[] {
  const failure = execution?.reason ?? 'skipped'
  const underNearest = rules.kind === 'untrusted' ? `; under the nearest rules: ${failure}` : ''
  return [
    { source: 'execution', reason: rules.kind === 'trusted' ? failure : rules.reason + underNearest },
    ...(badContents ? [{ source: 'block', reason: badContents.reason } as const] : []),
    ...attempts.flatMap(({ prover: { basis, source }, reason }) =>
      basis === 'changes' ? { source, reason } : [],
    ),
  ]
}

/** Returns the log fields for failures. The field `block` is reserved for the block's name. */
function fieldsOf(failures: readonly ProofFailure[]): Record<string, string> {
  return Object.fromEntries(
    failures.map(({ source, reason }) => [source === 'block' ? 'contents' : source, reason]),
  )
}
