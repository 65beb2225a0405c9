/**
 * Proves each block in the first way that works, so that the head moves with or without rules (P10 in
 * docs/internals/promises.md). Each way is a *prover*. Its `basis` says how it works: it executes the block
 * on the state of the local `store`, the `node` or a `replica`, or it takes the block's `changes` from a
 * change source. `prove/provers.ts` lists the provers, and `decide.ts` chooses each step. This file carries
 * the steps out, and reports their outcomes to the local store and to the *rules tracker*.
 *
 * That tracker decides whether the rules are *trusted*, which means that replicas may run calls under them. A
 * valid block that fails execution *counts against* the rules, and ends the trust.
 *
 * A prover that keeps failing *backs off*: it is tried last for some blocks. The input of the likeliest
 * provers is prefetched, but a block's rules are looked up only once its parent is proven, because the parent
 * may have changed whether they are trusted.
 *
 * A block's *contents* are its body and receipts. They can be proven against its header without any rules. A
 * *stop* is a block that no prover can prove, so that the head stays at its parent. The *executor* is the
 * thread that verifies blocks, and a *dev node* is a node for local development, such as anvil.
 *
 * Invariants: a frame is `withoutRules` unless trusted rules have reproduced its block, and the fees in its
 * header. A failure counts against the rules only if the block has been proven or is skipped, and execution
 * lacked no input.
 */
import { type BlockHash, type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { blockOfFlat } from '#ethereum/chain/block/flat-block.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { feeMarketDifference } from '#ethereum/chain/header/header-rules.ts'
import { sizeOf } from '#base/lib/bytes.ts'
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

/**
 * If execution keeps failing, it is tried last for at most this many blocks in a row, and then first again
 * for one.
 */
const SKIPPED_EXECUTIONS_MAX = 32
/**
 * The same limit for a change source. It is higher, because an attempt may cost a connection timeout, as when
 * the node's P2P port is behind a firewall.
 */
const SKIPPED_CHANGES_MAX = 1_024
/**
 * The shortest interval between two log lines about a change of the source, since sources may alternate with
 * every block.
 */
const SOURCE_LOG_INTERVAL_MS = 60_000
/** The mismatch that is reported for a block that this release cannot decode well enough to execute it. */
const UNKNOWN_FORMAT = {
  field: 'format',
  expected: 'unknown fields or transaction types',
  computed: 'nothing',
}

/** What proving needs of the chain that a master is bound to. */
export interface ProvingChain extends Pick<ProverDeps, 'isFarBehind' | 'prefetcher' | 'workers'> {
  readonly profile: ProfileTracker
  readonly store: LocalStore | undefined
  /**
   * How long to wait for the local store to become ready, before blocks whose state the node has pruned
   * become a gap.
   */
  readonly storeWaitMs: number
  /**
   * Tracks which states the node has pruned. Undefined if the feed cannot skip a gap, as when it starts at
   * genesis.
   */
  readonly retention: Pick<StateRetention, 'gapIfPruned' | 'mayHaveState' | 'oldest'> | undefined
  /** Returns the provers that are on offer now, in the order of preference. The first executes blocks. */
  provers(): readonly [Prover, ...Prover[]]
  /** Returns the tracker of the chain's rules. Call it only after the chain has been opened. */
  rules(): RulesTracker
  /**
   * Returns whether the feed is still at block 0 although the node has synced a long chain since. A new node
   * does not report its sync at first, so a feed may be created too early. Such a feed must skip ahead.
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

/** A block's header, with the requests that were started for the block before its parent was proven. */
export interface FetchedBlock {
  readonly header: Header
  readonly inputs: Map<Prover, Promise<ProverInput | Failure>>
  /** The size of its witness, and of its contents once they have arrived. */
  bytes?: number
  readonly prefetchedContents?: Promise<Contents | Failure>
  /** Set if the rules could not be refreshed, so that the block must not be executed. */
  readonly staleRules: Failure | undefined
}

type WithInputs = Pick<FetchedBlock, 'header' | 'inputs'>

/** The state of one call of `prove`. */
interface Job extends FetchedBlock {
  readonly rules: BlockRules
  /** The attempts that have failed so far, oldest first. */
  attempts: readonly Tried[]
  /** The block's contents, once they are proven. */
  contents?: Contents
  /** Why the contents could not be proven. */
  badContents?: Failure
}

/**
 * The rules for one block. `isHeaderFailed` is set if its header breaks them, in which case the block counts
 * as failed under them even if execution succeeds.
 */
type BlockRules = ScheduledRules & { readonly isHeaderFailed?: true }

/** Proves the blocks of one chain in order, and remembers which provers have worked. */
export class BlockProver {
  readonly #chain: ProvingChain
  readonly #deps: BlockProverDeps
  readonly #isDev: boolean
  readonly #wrongJson: ProblemLog

  /**
   * The backoff of each change source, and those of execution. Execution has one for each kind of rules
   * (trusted, untrusted or none), so that failures after a fork do not affect a branch from before that fork.
   */
  readonly #backoffs = new Map<Prover | BlockRules['kind'], BlockBackoff>()
  /** The last block that was proven, and how. */
  #last: { readonly header: Header; readonly prover: Prover; readonly withoutRules: boolean } | undefined
  /**
   * How the tracker's *suspect* has failed execution, if that was in this run. The suspect is a block that has
   * failed but is not proven yet. It is remembered because a retry may be unable to execute it again.
   */
  #suspectExecution: { readonly hash: BlockHash; readonly failure: Failure | undefined } | undefined

  /** When a block first had to wait for its input, unless a block has been executed since. */
  #refusedSinceMs: number | undefined
  /**
   * When a gap began to wait for the local store. The waits for a store whose state is verified (key `true`)
   * and for one that is still being filled (key `false`) are timed separately.
   */
  readonly #gapSinceMs = new Map<boolean, number>()

  /** The way of proving blocks that was logged last: `execution`, or the name of a change source. */
  #logged = { source: 'execution', atMs: Number.NEGATIVE_INFINITY }
  /** The last block that was logged as unprovable. */
  #rejected: BlockHash | undefined
  /** Set if only timeouts have made the last block a gap. */
  #gapTimeout: string | undefined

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

    // The last block was proven by a change source. Expect the same again, unless the local store can take
    // over.
    const isBackOnStore =
      this.#chain.store?.phase() === 'ready' && this.#chain.rules().untrusted() === undefined
    return isBackOnStore ? first.source : last.prover.source
  }

  /**
   * Fetches a block's header, and starts to fetch what is likely to prove the block.
   *
   * @returns undefined if the node does not have the block, and `gap` if the feed must skip ahead
   * @throws the errors of `fetchHeader`
   */
  async fetch(hash: BlockHash): Promise<FetchedBlock | 'gap' | undefined> {
    if (await this.#chain.wasCreatedTooEarly()) return 'gap'

    // Fetch the input of the preferred prover, unless the last block was proven without rules. That input usually
    // includes the header.
    const last = this.#last
    const [first] = this.#chain.provers()
    const inputs: FetchedBlock['inputs'] = new Map()
    if (!last?.withoutRules) inputs.set(first, fetchInput(first, hash))
    const [input, staleRules] = await Promise.all([inputs.get(first), this.#refreshRules()])
    const header = input && 'block' in input ? input.block.header : await fetchHeader(this.#deps.client, hash)
    if (header === undefined) return undefined

    const { kind } = this.#chain.rules().rulesFor(header)
    const witness = input && 'block' in input ? input.witness : undefined
    const block = {
      header,
      inputs,
      staleRules,
      bytes: witness ? sizeOf(witness.state) + sizeOf(witness.codes) : 0,
    }
    if (this.#isDev || (kind === 'trusted' && !last?.withoutRules)) return block

    // The block will probably be proven without rules, so prefetch its contents. Also prefetch the input of
    // execution, unless there are no rules or execution is backing off.
    const prefetchedContents = markHandled(this.#fetchContents(header))
    const isExecutionDue = kind !== 'none' && this.#backoffFor(kind).isDue(header.number)
    if (isExecutionDue) void markHandled(inputOf(first, block))

    // Prefetch the block's changes too, unless execution is likely to succeed, because it has proven the last
    // block even without trusted rules.
    const isExecutionLikely = isExecutionDue && last?.withoutRules && isExecution(last)
    if (!isExecutionLikely) void markHandled(this.#fetchChanges(block, prefetchedContents))

    const fetched = { ...block, prefetchedContents }
    void markHandled(
      prefetchedContents.then((contents) => (fetched.bytes += 'kind' in contents ? 0 : contents.bytes)),
    )
    return fetched
  }

  /**
   * Proves a child of the executor's head, and makes it the head. It carries out the steps that `decide`
   * chooses from the failures so far: it proves the block's contents, tries a prover, or gives up.
   *
   * @throws a transient error if the block must wait
   */
  async prove(fetched: FetchedBlock): Promise<ProofOutcome> {
    const job: Job = { ...fetched, rules: await this.#rulesFor(fetched.header), attempts: [] }

    for (;;) {
      const situation = this.#situationOf(job)
      const step = decide(situation)
      const execution = executionOf(situation)
      if (step.kind === 'proveContents') {
        await this.#proveContents(job)
        continue
      }

      // Remember the failure of execution once no further way to execute the block follows.
      if (step.kind !== 'try' || !isExecution(step)) this.#noteSuspect(job, execution)
      if (step.kind !== 'try') return this.#giveUp(job, step, execution)

      const { prover } = step
      const attempt = await this.#attempt(prover, job)
      if (attempt.kind === 'proven') {
        if (isExecution(step)) this.#reportExecuted(job)
        else this.#reportUnexecuted(job, execution, attempt.frame)
        this.#noteProven(job, prover, execution)
        return attempt.frame
      }

      if (!isExecution(step)) this.#backoffFor(prover).failed(job.header.number)
      job.attempts = [...job.attempts, { ...attempt, prover }]
    }
  }

  /**
   * Returns whether any change source can prove the changes of a block, which need not be a child of the
   * head.
   *
   * @throws the errors of `fetchHeader`
   */
  async hasSource(hash: BlockHash): Promise<boolean> {
    const header = await fetchHeader(this.#deps.client, hash)
    if (header === undefined) return false

    const input = await this.#fetchChanges({ header, inputs: new Map() }, this.#fetchContents(header))
    // A source returns changes that are either `proven` already, or only `claimed` by the node. Prove the
    // latter at the node, because the local store's trie can prove only a child of the head.
    const proven = input?.proven ?? (await input?.claimed?.proveAtNode())
    return proven !== undefined && !('kind' in proven)
  }

  /**
   * Counts a block that has failed under the rules against them, now that the feed skips it. This is not done
   * earlier, because another master may still prove the block.
   *
   * @param after the number of the feed's last block before the gap
   */
  onSkip(after: number): void {
    const tracker = this.#chain.rules()
    const suspect = tracker.suspect()
    tracker.setSuspect(undefined)
    if (suspect !== undefined && suspect.number > after) tracker.report(suspect, 'failed')
  }

  /**
   * Returns what has timed out, if the node may still have the state for the block at which `prove` has returned
   * `gap`. It is returned only once, so that it cannot be taken for the cause of a later gap.
   */
  takeGapTimeout(): string | undefined {
    const timeout = this.#gapTimeout
    this.#gapTimeout = undefined
    return timeout
  }

  /** Collects the input of `decide`. */
  #situationOf({ header, rules, attempts, contents, badContents }: Job): Situation {
    const { profile } = this.#chain
    const nowMs = this.#deps.clock.nowMs()

    // Never prove the contents of a dev node's block, because impersonated senders have no valid signatures.
    const isUnprovable = badContents !== undefined || this.#isDev
    return {
      provers: this.#proversFor(header, rules.kind),
      attempts,
      contents: isUnprovable ? 'unproven' : contents && 'proven',
      isTrusted: rules.kind === 'trusted',
      refusedMs: nowMs - (this.#refusedSinceMs ?? nowMs),
      node: { servesState: profile.servesState(), servesChanges: profile.servesChanges() },
      store: attempts.length === 0 ? undefined : this.#awaitedStore(nowMs),
    }
  }

  /**
   * Returns the provers on offer, with those that are backing off at the end. A prover that costs the node
   * nothing never backs off, nor does the local store under trusted rules.
   */
  #proversFor({ number }: Header, rules: BlockRules['kind']): Prover[] {
    const isDue = (prover: Prover): boolean =>
      prover.isFree ||
      (prover.basis === 'store' && rules === 'trusted') ||
      this.#backoffFor(prover.basis === 'changes' ? prover : rules).isDue(number)

    return this.#chain.provers().toSorted((a, b) => Number(isDue(b)) - Number(isDue(a)))
  }

  /**
   * Describes the local store if a block may wait for it: its state is probably verified already
   * (`isExpected`), or it is still being filled or restarted (`mayBecomeReady`). Otherwise returns undefined.
   */
  #awaitedStore(nowMs: number): AwaitedStore | undefined {
    const { store, storeWaitMs } = this.#chain
    if (!store?.isExpected() && !store?.mayBecomeReady()) return undefined

    return {
      isProven: store.isExpected(),
      isOverdue: nowMs - (this.#gapSinceMs.get(store.isExpected()) ?? nowMs) >= storeWaitMs,
      failure: storeNotReady(store),
    }
  }

  /** Fetches a prover's input unless it was prefetched, and lets that prover prove the block. */
  async #attempt(prover: Prover, { header, inputs, rules, contents, staleRules }: Job): Promise<Attempt> {
    if (staleRules !== undefined && prover.basis !== 'changes') return staleRules

    const input = await inputOf(prover, { header, inputs }, contents)
    if ('kind' in input) return input

    // Add the rules, and prefer the proven block to the one that the prover has fetched. Decode it only for a prover
    // that looks up the keys of its transactions on this thread.
    const readsBlock = prover.basis === 'node' || prover.basis === 'replica'
    const complete = { ...input }
    if (contents !== undefined) complete.block = readsBlock ? blockOfFlat(contents.block) : contents.block
    if (rules.kind !== 'none') complete.chainConfig = rules.chainConfig
    if (rules.kind !== 'trusted') complete.withoutRules = { clientJson: contents?.block.clientJson }
    return orUnavailable(prover.prove(complete, this.#deps.executor))
  }

  /** Proves the contents, and forgets the failures that a wrong response may have caused, so that they are retried. */
  async #proveContents(job: Job): Promise<void> {
    const { header, rules, inputs } = job
    const contents = await (job.prefetchedContents ?? this.#fetchContents(header))
    if ('kind' in contents) {
      // Go on without the contents if the node refused them or sent wrong ones. Any other error makes the block wait.
      const { error } = contents
      if (error && error.code !== 'master/client-error' && !mayBeWrongResponse(contents)) throw error
      job.badContents = contents
      return
    }

    if (contents.ignored.length === 0) this.#wrongJson.resolved()
    else this.#wrongJson.report({ block: header.number, fields: contents.ignored.join(', ') })
    job.contents = contents

    // Forget the attempts and the inputs of execution that a wrong response may have spoiled. The block is then executed
    // on its proven contents even if its JSON could not be decoded, because only execution reveals an unannounced fork.
    job.attempts = job.attempts.filter((tried) => !mayBeWrongResponse(tried))
    for (const [prover, input] of inputs) {
      if (prover.basis === 'changes') continue
      const found = await input
      if ('kind' in found && mayBeWrongResponse(found)) inputs.delete(prover)
    }

    // If the block cannot be executed at all, record that as a failed execution, so that change sources are tried next.
    if (rules.kind === 'none' || contents.hasUnknownParts) {
      const failure = mismatch({ block: refOf(header), ...UNKNOWN_FORMAT })
      job.attempts = [{ ...failure, prover: { basis: 'node', source: 'execute' } }]
    }
  }

  /**
   * Carries out a step that ends the attempts to prove a block, and reports to operators if the head stops:
   * - `gap` returns `gap`.
   * - `wait` throws the step's error, so that the block is retried. With `isStop`, it first reports a stop.
   * - `stop` reports a stop and returns `rejected`. With `maySkip`, it returns `gap` instead if the node has
   * pruned the state that the block needs.
   *
   * @throws the step's error if the block must wait, and Fault master/client-error if the node has dropped the block or
   *   may have pruned its state
   */
  async #giveUp(
    job: Job,
    step: Extract<Step, { kind: 'wait' | 'gap' | 'stop' }>,
    execution: Failure | undefined,
  ): Promise<'gap' | 'rejected'> {
    if (step.kind === 'gap') return this.#noteGap(job)
    if (step.kind === 'wait') {
      this.#noteWait(job, step.error)
      if (!step.isStop) throw step.error
    }

    // Report no stop for a block that has left the node's chain meanwhile.
    const { client, onStop } = this.#deps
    const { header } = job
    if ((await fetchRef(client, header.number))?.hash !== header.hash) throw droppedBlock(header.number)

    const failures = failuresOf(job, execution)
    const report = { block: header.number, text: explainStop(failures, this.#chain.profile.now()) }
    if (step.kind === 'wait') {
      onStop(report)
      throw step.error
    }

    // Report a block that has failed under trusted rules (`isDisproved`) at once. For any other block, first
    // check whether the node has pruned its state, because that is a gap and not a stop.
    if (step.isDisproved) this.#reportStop(header, failures, { ...report, isDisproved: true })
    const refusal = new Fault(
      'master/client-error',
      `no source proves block ${header.number}: ${report.text}`,
    )
    if (step.maySkip && (await this.#chain.retention?.gapIfPruned(header, refusal))) return this.#noteGap(job)
    if (!step.isDisproved) this.#reportStop(header, failures, report)
    return 'rejected'
  }

  /** Remembers whether only timeouts have made the block a gap. */
  async #noteGap({ header, attempts, badContents }: Job): Promise<'gap'> {
    const failures: readonly Failure[] = badContents ? [...attempts, badContents] : attempts
    const timeout =
      failures.find(({ isTimeout }) => isTimeout)?.reason ?? "a probe of the node's state timed out"
    this.#gapTimeout = (await this.#chain.retention?.mayHaveState(header, failures)) ? timeout : undefined
    return 'gap'
  }

  /**
   * Reports that the head stops at a block. The block is logged and counted only once, however often it is
   * retried.
   */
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

  /** Starts the timers that limit how long a block waits for its input, and a gap for the local store. */
  #noteWait({ attempts }: Job, error: Fault): void {
    const nowMs = this.#deps.clock.nowMs()
    if (!isOutage(error)) this.#refusedSinceMs ??= nowMs

    const isStoreVerified = this.#chain.store?.isExpected() === true
    const isGapAwaitingStore =
      error.code === 'master/store-not-ready' && attempts.some(({ kind }) => kind === 'pruned')
    if (isGapAwaitingStore && !this.#gapSinceMs.has(isStoreVerified))
      this.#gapSinceMs.set(isStoreVerified, nowMs)
  }

  /**
   * Remembers a block that has failed under trusted rules, if its contents are proven and execution lacked no
   * input.
   */
  #noteSuspect({ header, rules, contents }: Job, execution: Failure | undefined): void {
    if (rules.kind !== 'trusted' || contents === undefined || !isConclusive(execution)) return

    this.#suspectExecution = { hash: header.hash, failure: execution }
    this.#chain.rules().setSuspect(header)
  }

  /** Reports a successful execution to the rules tracker, and to the local store if the block had failed there. */
  #reportExecuted({ header, rules, attempts, contents }: Job): void {
    this.#chain.rules().report(header, rules.isHeaderFailed ? 'failed' : 'matched')
    this.#backoffFor(rules.kind).succeeded()
    this.#refusedSinceMs = undefined

    // Blame the store only if the contents are proven, because a wrong response could have caused the failure too.
    if (contents !== undefined && attempts.some(isStoreMismatch))
      this.#chain.store?.reportObstacle({
        obstacle: 'damaged',
        reason: `the valid block ${header.number} fails on it`,
      })
  }

  /** Reports to the rules tracker whether a failed execution was wrong, now that a change source has proven the block. */
  #reportUnexecuted({ header, rules }: Job, latest: Failure | undefined, frame: EncodedFrame): void {
    this.#chain.profile.observeChanges()

    // Prefer the remembered failure of this block, because the latest attempt may not have got as far as executing it.
    const isSuspect = this.#chain.rules().suspect()?.hash === header.hash
    const remembered =
      this.#suspectExecution?.hash === header.hash ? this.#suspectExecution.failure : undefined
    const execution = isSuspect ? (remembered ?? latest) : latest

    // A header that breaks the rules counts against them, whatever execution has found. So does a block that
    // failed before a restart, and has not been executed since.
    if (rules.isHeaderFailed || (isSuspect && execution === undefined))
      this.#chain.rules().report(header, 'failed')
    if (execution === undefined || rules.kind === 'none') return

    // Count execution as right after all if it produced the same delta as the change source.
    const isMatch = execution.rejection?.deltaHash === frame.deltaHash
    if (isMatch) this.#backoffFor(rules.kind).succeeded()
    else this.#backoffFor(rules.kind).failed(header.number)

    // Report on execution, unless the block has been reported above. A failure counts only if it is
    // conclusive, which means that execution lacked no input.
    if (rules.isHeaderFailed) return
    if (isMatch) this.#chain.rules().report(header, 'matched')
    else if (isSuspect || isConclusive(execution)) this.#chain.rules().report(header, 'failed')
  }

  /**
   * Remembers how a block was proven, ends any stop, and logs a switch between execution and the change
   * sources.
   */
  #noteProven(job: Job, prover: Prover, execution: Failure | undefined): void {
    const { clock, log, onStop } = this.#deps
    const { header, rules } = job
    const isExecuted = prover.basis !== 'changes'

    this.#backoffs.get(prover)?.succeeded()
    this.#last = { header, prover, withoutRules: !isExecuted || rules.kind !== 'trusted' }
    this.#suspectExecution = undefined

    // Keep a suspect that is further ahead, because a master may prove earlier blocks again after a restart.
    const tracker = this.#chain.rules()
    if (header.number >= (tracker.suspect()?.number ?? 0)) tracker.setSuspect(undefined)

    // Reset the waits for the store. While a gap's blocks are executed on a replica's state, keep the timer
    // for a verified store running, or else each block of that gap would wait for the store again.
    this.#gapSinceMs.delete(false)
    if (prover.basis !== 'replica') this.#gapSinceMs.clear()
    onStop(undefined)

    const source = isExecuted ? 'execution' : prover.source
    if (source === this.#logged.source || clock.nowMs() < this.#logged.atMs + SOURCE_LOG_INTERVAL_MS) return
    this.#logged = { source, atMs: clock.nowMs() }
    const reasons = fieldsOf(isExecuted ? [] : failuresOf(job, execution))
    log.info('changed the source of state changes', { block: header.number, source, ...reasons })
  }

  /** Returns the rules for a block. They are not trusted if its header does not follow from its parent under them. */
  async #rulesFor(header: Header): Promise<BlockRules> {
    // Always trust the rules for a dev node, and skip the header check. Such a node sets its fees at will,
    // and execution is the only way to prove its blocks.
    const parent = this.#isDev ? undefined : await this.#parentOf(header)
    const rules = this.#chain.rules().rulesFor(header)
    if (rules.kind === 'none') return rules
    if (parent === undefined) return { ...rules, kind: 'trusted' }

    const difference = feeMarketDifference(header, parent, rules.nearest)
    if (difference === undefined) return rules

    // Check block 1 again as the first block of London, because geth gives block 0 the base fee of the
    // genesis file even if London begins only with block 1.
    const { baseFeePerGas: _, ...beforeLondon } = parent
    if (header.number === 1 && feeMarketDifference(header, beforeLondon, rules.nearest) === undefined)
      return rules

    const reason = `its ${difference.field} is ${difference.expected}, but the rules require ${difference.computed}`
    if (rules.kind === 'trusted' && this.#rejected !== header.hash)
      this.#deps.log.warn('header of block breaks the rules, so replicas cannot predict fees', {
        block: header.number,
        reason,
      })
    this.#chain.rules().setSuspect(header)
    return { reason, ...rules, kind: 'untrusted', isHeaderFailed: true }
  }

  /**
   * Fetches the node's current rules, unless the chain has no rule set, or the master is so far behind that a
   * change cannot affect its next block. Returns the failure if the node cannot serve them now.
   */
  async #refreshRules(): Promise<Failure | undefined> {
    const tracker = this.#chain.rules()
    if (tracker.now().config.noRules !== undefined || this.#chain.isFarBehind()) return undefined

    const result = await orUnavailable(tracker.refresh())
    return 'kind' in result ? result : undefined
  }

  /** Returns the header of a block's parent, from the last proven block or else from the node. */
  async #parentOf({ number, parentHash }: Header): Promise<Header> {
    if (this.#last?.header.hash === parentHash) return this.#last.header

    const { client } = this.#deps
    const parent = await (number === 1 ? fetchGenesisHeader(client) : fetchHeader(client, parentHash))
    if (parent?.hash !== parentHash) throw droppedBlock(number - 1)
    return parent
  }

  /** Fetches a block's body and receipts, and proves them against its header. */
  async #fetchContents(header: Header): Promise<Contents | Failure> {
    const { client, clock } = this.#deps
    const fetching = fetchBlockWithoutRules(client, header.hash, {
      profile: this.#chain.profile.now(),
      workers: this.#chain.workers,
      clock,
    })
    const [opaque, parent] = await Promise.all([orUnavailable(fetching), this.#parentOf(header)])

    if (opaque === undefined) return unavailable(droppedBlock(header.number))
    if ('kind' in opaque) return opaque

    // Check the block number here, because no root covers it and the block may never be executed.
    if (header.number !== parent.number + 1) return unavailable(`its parent has the number ${parent.number}`)
    return { ...opaque, parent }
  }

  /** Fetches a block's changes from the first change source that has them. Returns undefined if none has. */
  async #fetchChanges(
    block: WithInputs,
    fetching: Promise<Contents | Failure>,
  ): Promise<ProverInput | undefined> {
    const contents = await fetching
    if ('kind' in contents) return undefined

    for (const prover of this.#proversFor(block.header, 'none')) {
      if (prover.basis !== 'changes') continue
      const input = await inputOf(prover, block, contents)
      if ('block' in input) return input
    }
    return undefined
  }

  /** Returns the backoff of a change source, or that of execution under a kind of rules. It is created on first use. */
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
  // Let the errors of a change source propagate. It returns its own failures, and throws only what affects
  // every prover.
  const fetching = prover.fetch(hash, contents)
  const input = await (prover.basis === 'changes' ? fetching : orUnavailable(fetching))
  return input ?? unavailable(droppedBlock(hash))
}

/** Converts a transient error of the node into a failure, and rethrows any other. */
async function orUnavailable<T>(promise: Promise<T>): Promise<T | Failure> {
  try {
    return await promise
  } catch (error) {
    if (!isTransientClientError(error)) throw error
    return unavailable(error as Fault)
  }
}

/** Marks a promise as handled. Its error is thrown when it is awaited, or dropped if it is not needed. */
function markHandled<T>(promise: Promise<T>): Promise<T> {
  promise.catch(() => {})
  return promise
}

/** Lists why each step has failed, for operators. */
function failuresOf({ rules, attempts, badContents }: Job, execution: Failure | undefined): ProofFailure[] {
  const failure = execution?.reason ?? 'skipped'
  const underNearest = rules.kind === 'untrusted' ? `; under the nearest rules: ${failure}` : ''
  const failures: ProofFailure[] = [
    { source: 'execution', reason: rules.kind === 'trusted' ? failure : rules.reason + underNearest },
  ]

  if (badContents) failures.push({ source: 'block', reason: badContents.reason })
  for (const { prover, reason } of attempts)
    if (prover.basis === 'changes') failures.push({ source: prover.source, reason })
  return failures
}

/**
 * Returns a log field for each failure. The source `block` is logged as `contents`, because the field `block`
 * names the block itself.
 */
function fieldsOf(failures: readonly ProofFailure[]): Record<string, string> {
  return Object.fromEntries(
    failures.map(({ source, reason }) => [source === 'block' ? 'contents' : source, reason]),
  )
}
