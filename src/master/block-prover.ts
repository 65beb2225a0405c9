/**
 * Proves each block in the first way that works, so that the head moves with or without rules (promise P10):
 *
 * 1. Under trusted rules, the block is executed as the client has sent it.
 * 2. Its body and receipts are proven against the header as opaque bytes, and its senders are recovered. That block
 *    is executed under the nearest rules. If it fails too, the cause is not a wrong response.
 * 3. Its changes come from a change source, which proves them against the state roots.
 * 4. Otherwise the master stops at its parent, reports why, and retries.
 *
 * Execution backs off while it keeps failing. Whatever the last block needed is prefetched for the next ones, but
 * the rules are consulted only when a block's turn comes, because its parent may have changed the trust in them.
 *
 * Invariants: a frame is `withoutRules` unless trusted rules have reproduced its block, and the fees in its header. A
 * failure counts against the rules only if the block has been proven or is skipped, and execution lacked no input.
 */
import { type BlockHash, describeBlock } from '#chain/block/block-ref.ts'
import { type Block, refOf, type Source as FrameSource } from '#chain/block/frame.ts'
import { hasUnknownParts } from '#chain/block/opaque.ts'
import type { Header } from '#chain/header/header.ts'
import { feeMarketDifference } from '#chain/header/header-rules.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import { createProblemLog, type Logger, type ProblemLog } from '#io/logger.ts'
import type { StopReport } from '#link/codec/master-status.ts'
import type { OpaqueBlock } from '#rpc/fetch-opaque-block.ts'
import type { ExecutionClient } from './client/client.ts'
import { fetchGenesisHeader, fetchHeader, fetchRef } from './client/fetch.ts'
import { fetchBlockWithoutRules } from './client/fetch-without-rules.ts'
import type {
  BlockRejection,
  EncodedFrame,
  ExecutionInput,
  ExecutionResult,
  ExecutorClient,
} from './execute/messages.ts'
import type { MasterMetrics } from './metrics.ts'
import { explainStop, type ProofFailure } from './profile/remedies.ts'
import { isTransientClientError } from './session/session.ts'
import { BlockBackoff } from './source/block-backoff.ts'
import type { BlockRules as ScheduledRules } from './source/chain-config.ts'
import { ChangeSources, type FoundChanges } from './source/change-sources.ts'
import { droppedBlock } from './source/raw-or-json.ts'
import type { ChainSource } from './source/source.ts'

/** Execution that keeps failing is still attempted for one block in this many. */
const SKIPPED_BLOCKS_MAX = 32
/** How long the client may refuse the input of execution before a block is published without rules. */
const REFUSAL_TIMEOUT_MS = 1_000
/** How long a block may wait for a local store or a replica, as after a restart, before that counts as a stop. */
const STATE_WAIT_MS = 60_000
/** Sources that take turns are logged at most this often. */
const SOURCE_LOG_INTERVAL_MS = 60_000
/** Errors that would affect every source. */
const CLIENT_UNAVAILABLE: ReadonlySet<string> = new Set([
  'master/client-lost',
  'master/client-busy',
  'net/unreachable',
])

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
  readonly block: { readonly header: Header }
  readonly input?: Promise<Input> | undefined
  readonly opaque?: Promise<OpaqueBlock | Failed> | undefined
  readonly changes?: Promise<FoundChanges | Failed> | undefined
}

/** A transient error of the client, as a value. */
interface Failed {
  readonly error: Fault
}
type Input = ExecutionInput | 'gap' | Failed
type Execution = ExecutionResult | 'gap' | Failed
type Outcome = ExecutionResult | 'gap'
/** A header that breaks the rules fails its block, whatever execution finds. */
type BlockRules = ScheduledRules & { readonly isHeaderFailed?: true }

/** A block that has failed under the rules, and that no source has proven yet. A retry may be unable to execute it. */
interface Failure {
  readonly header: Header
  /** The failure says nothing about a config that has been corrected since. */
  readonly chainConfig: string
  /** Undefined if the header has broken a rule. */
  readonly execution?: Execution
}

export class BlockProver {
  readonly #chain: ChainSource
  readonly #deps: BlockProverDeps
  readonly #signal: AbortSignal
  readonly #sources: ChangeSources
  readonly #wrongJson: ProblemLog
  /** Separate, so that failures after a fork do not count on a branch before it. */
  readonly #backoffs = {
    trusted: new BlockBackoff(SKIPPED_BLOCKS_MAX),
    untrusted: new BlockBackoff(SKIPPED_BLOCKS_MAX),
  }
  /** How the last block was proven: by execution under trusted or untrusted rules, or by a change source. */
  #last: 'trusted' | 'untrusted' | FrameSource = 'trusted'
  #logged = { source: 'execution', atMs: Number.NEGATIVE_INFINITY }
  #refusedSinceMs: number | undefined
  #rejected: BlockHash | undefined
  #lastHeader: Header | undefined
  #failure: Failure | undefined

  /** @param signal ends the work of the change sources */
  constructor(chain: ChainSource, deps: BlockProverDeps, signal: AbortSignal) {
    this.#chain = chain
    this.#deps = deps
    this.#signal = signal
    this.#sources = new ChangeSources(deps.client, chain.changeSources(signal))
    this.#wrongJson = createProblemLog(deps.log, {
      message: "execution client's JSON contradicts proven fields of a block; publishing the proven ones",
      resolved: "execution client's JSON agrees with the proven fields again",
    })
  }

  /** Returns the source of the last frame, for operators. */
  source(): FrameSource {
    return this.#last === 'trusted' || this.#last === 'untrusted' ? this.#chain.source() : this.#last
  }

  /** Fetches a block, and starts to fetch what is likely to prove it. Returns and throws like `ChainSource.fetch`. */
  async fetch(hash: BlockHash): Promise<FetchedBlock | 'gap' | undefined> {
    let first: Input | undefined
    if (this.#last === 'trusted') {
      first = await orFailed(this.#chain.fetch(hash))
      if (typeof first !== 'object') return first
      if ('error' in first && !this.#hasPersisted(first)) throw first.error
      if ('block' in first && !this.#lacksRules(first.block.header))
        return { block: first.block, input: Promise.resolve(first) }
    }
    const header = await fetchHeader(this.#deps.client, hash)
    if (header === undefined) return undefined
    const isDue = this.#isDue(header)
    const input = first ? Promise.resolve(first) : isDue ? ahead(this.#fetchInput(header)) : undefined
    const opaque = ahead(this.#fetchOpaque(header))
    const needsChanges = !isDue || this.#last !== 'untrusted'
    const changes = needsChanges ? ahead(this.#fetchChanges(opaque)) : undefined
    return { block: { header }, input, opaque, changes }
  }

  /**
   * Proves a child of the executor's head, and makes it the head. Returns a rejection if nothing proves it.
   *
   * @throws the errors of `ChainSource.fetch`
   */
  async prove(fetched: FetchedBlock): Promise<Outcome> {
    const { header } = fetched.block
    if (this.#chain.profile.now().isDev) return this.#proveOnDevNode(fetched)
    const input = await (fetched.input ?? (this.#isDue(header) ? this.#fetchInput(header) : undefined))
    const rules = await this.#rulesFor(header) // fetching the input has refreshed them
    if (rules.kind !== 'trusted' || input === undefined) return this.#proveOpaque(fetched, rules, { input })
    const execution = await this.#execute(input, rules)
    if (execution === 'gap') return 'gap'
    if ('frame' in execution) return this.#executed(header, rules, execution)
    if ('error' in execution && !this.#hasPersisted(execution)) throw execution.error
    return this.#proveOpaque(fetched, rules, { input: 'error' in execution ? execution : input, execution })
  }

  /**
   * Returns whether a source proves the changes of a block, which need not be a child of the head.
   *
   * @throws the errors of `fetchHeader`
   */
  async hasSource(hash: BlockHash): Promise<boolean> {
    const header = await fetchHeader(this.#deps.client, hash)
    const found = header && (await this.#fetchChanges(this.#fetchOpaque(header)))
    return found !== undefined && !('error' in found) && found.changes !== undefined
  }

  /**
   * Counts a failed block against the rules if the feed skips it. Until then, another master may prove it.
   *
   * @param after the number of the feed's last block before the gap
   */
  onSkip(after: number): void {
    const failure = this.#failure
    this.#failure = undefined
    if (failure === undefined || failure.header.number <= after) return
    const tracker = this.#chain.rules()
    if (isUnder(failure, tracker.rulesFor(failure.header))) tracker.report(failure.header, 'failed')
  }

  /** Returns the rules for a block. They are not trusted if its header does not follow from its parent under them. */
  async #rulesFor(header: Header): Promise<BlockRules> {
    const parent = await this.#parentOf(header)
    const rules = this.#chain.rules().rulesFor(header)
    const difference = rules.kind === 'none' ? undefined : feeMarketDifference(header, parent, rules.nearest)
    if (rules.kind === 'none' || difference === undefined) return rules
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
    this.#failure = { header, chainConfig: rules.chainConfig }
    return { reason, ...rules, kind: 'untrusted', isHeaderFailed: true }
  }

  async #parentOf({ number, parentHash }: Header): Promise<Header> {
    if (this.#lastHeader?.hash === parentHash) return this.#lastHeader
    const { client } = this.#deps
    const parent = await (number === 1 ? fetchGenesisHeader(client) : fetchHeader(client, parentHash))
    if (parent === undefined) throw droppedBlock(number - 1)
    return (this.#lastHeader = parent)
  }

  /** A dev node's state roots prove nothing, so its blocks can only be executed. */
  async #proveOnDevNode({ block: { header }, input }: FetchedBlock): Promise<Outcome> {
    const given = await (input ?? this.#fetchInput(header))
    if (given === 'gap') return 'gap'
    if ('error' in given) throw given.error
    const outcome = await this.#chain.execute(given, this.#deps.executor)
    if (outcome !== 'gap' && 'rejection' in outcome)
      this.#logRejection(header, [{ source: 'execution', reason: describeFailure(outcome) }])
    return outcome
  }

  /** @param before.input undefined if execution is skipped */
  async #proveOpaque(
    fetched: FetchedBlock,
    rules: BlockRules,
    before: { readonly input: Input | undefined; readonly execution?: Execution },
  ): Promise<Outcome> {
    const { header } = fetched.block
    const opaque = await (fetched.opaque ?? this.#fetchOpaque(header))
    if ('error' in opaque) {
      if (!isAnswer(opaque)) throw opaque.error
      return this.#stop(header, { rules, ...before }, [{ source: 'block', reason: describeFailure(opaque) }])
    }
    if (opaque.ignored.length === 0) this.#wrongJson.resolved()
    else this.#wrongJson.report({ block: header.number, fields: opaque.ignored.join(', ') })
    const isKnown = rules.kind !== 'none' && !hasUnknownParts(opaque.frame)
    const execution = isKnown
      ? before.input && (await this.#executeProven(opaque, before.input, rules))
      : unknownFormat(header)
    if (hasFrame(execution)) return this.#executed(header, rules, execution)
    if (rules.kind === 'trusted' && execution && isConclusiveFailure(execution))
      this.#failure = { header, chainConfig: rules.chainConfig, execution }

    const found = await (fetched.changes ?? this.#fetchChanges(opaque))
    const executeAsLastResort = (): Promise<Outcome> => {
      const known = { opaque: Promise.resolve(opaque), changes: Promise.resolve(found) }
      return this.prove({ block: { header }, input: this.#fetchInput(header), ...known })
    }
    if ('error' in found) {
      // A rate limit may apply only to the methods of the change sources.
      if (found.error.code === 'master/client-busy' && execution === undefined) return executeAsLastResort()
      throw found.error
    }
    const failures: ProofFailure[] = [...found.failures]
    if (found.changes !== undefined) {
      const outcome = await this.#deps.executor.request('accept', { ...opaque.frame, ...found.changes })
      if ('frame' in outcome) {
        this.#chain.profile.observeChanges()
        const evidence = this.#failedExecutionOf(header, rules) ?? execution
        this.#judge(header, rules, { execution: evidence, frame: outcome.frame })
        const reasons = [
          { source: 'execution', reason: explainExecution(rules, execution) } as const,
          ...failures,
        ]
        return this.#proven(header, found.changes.source, outcome, reasons)
      }
      failures.push({ source: 'store', reason: describeFailure(outcome) })
    }
    if (execution === undefined) return executeAsLastResort()
    return this.#stop(header, { rules, execution }, failures)
  }

  /** Executes a proven block even if its JSON cannot be decoded, because only execution reveals an unannounced fork. */
  async #executeProven(opaque: OpaqueBlock, given: Input, rules: BlockRules): Promise<Execution> {
    const { block } = opaque.frame
    const isUnusable = hasError(given) && isUndecodable(given)
    const execution = await this.#execute(
      isUnusable ? await this.#fetchInput(block.header, block) : given,
      rules,
      opaque,
    )
    if (rules.kind === 'trusted' && hasError(execution) && !this.#hasPersisted(execution))
      throw execution.error
    return execution
  }

  /** @param opaque replaces the block of `input`, which has not been proven */
  async #execute(input: Input, rules: BlockRules, opaque?: OpaqueBlock): Promise<Execution> {
    if (input === 'gap' || 'error' in input) return input
    const withoutRules = rules.kind !== 'trusted' && { clientJson: opaque?.frame.clientJson }
    const complete: ExecutionInput = {
      ...input,
      ...(opaque && { block: opaque.frame.block }),
      ...(rules.kind !== 'none' && { chainConfig: rules.chainConfig }),
      ...(withoutRules && { withoutRules }),
    }
    return orFailed(this.#chain.execute(complete, this.#deps.executor))
  }

  #executed(header: Header, rules: BlockRules, outcome: { readonly frame: EncodedFrame }): Outcome {
    this.#chain.rules().report(header, rules.isHeaderFailed ? 'failed' : 'matched')
    this.#backoffFor(rules).succeeded()
    this.#refusedSinceMs = undefined
    return this.#proven(header, rules.kind === 'trusted' ? 'trusted' : 'untrusted', outcome)
  }

  #failedExecutionOf({ hash }: Header, rules: BlockRules): Execution | undefined {
    const failure = this.#failure
    return failure?.header.hash === hash && isUnder(failure, rules) ? failure.execution : undefined
  }

  /** Reports what the failed execution of a block says about the rules, now that a source has proven the block. */
  #judge(
    header: Header,
    rules: BlockRules,
    { execution, frame }: { readonly execution: Execution | undefined; readonly frame: EncodedFrame },
  ): void {
    if (rules.isHeaderFailed) this.#chain.rules().report(header, 'failed')
    if (execution === undefined || rules.kind === 'none') return
    const isMatch = rejectionIn(execution)?.deltaHash === frame.deltaHash
    if (isMatch) this.#backoffFor(rules).succeeded()
    else this.#backoffFor(rules).failed(header.number)
    if (!rules.isHeaderFailed && (isMatch || isConclusiveFailure(execution)))
      this.#chain.rules().report(header, isMatch ? 'matched' : 'failed')
  }

  #proven(
    header: Header,
    by: 'trusted' | 'untrusted' | FrameSource,
    outcome: { readonly frame: EncodedFrame },
    reasons?: readonly ProofFailure[],
  ): Outcome {
    const { clock, log, onStop } = this.#deps
    this.#last = by
    this.#lastHeader = header
    this.#failure = undefined
    onStop(undefined)
    const source = reasons === undefined ? 'execution' : by
    if (source === this.#logged.source || clock.nowMs() < this.#logged.atMs + SOURCE_LOG_INTERVAL_MS)
      return outcome
    this.#logged = { source, atMs: clock.nowMs() }
    log.info('changed the source of state changes', {
      block: header.number,
      source,
      ...fieldsOf(reasons ?? []),
    })
    return outcome
  }

  /**
   * Handles a block that nothing has proven. It is a gap if the client has pruned its state, unless trusted rules
   * have rejected it on unproven or incomplete input (decision 75). While the input of their execution is refused, it
   * is retried like any error of the client.
   */
  async #stop(
    header: Header,
    { rules, execution }: { readonly rules: BlockRules; readonly execution?: Execution | undefined },
    others: readonly ProofFailure[],
  ): Promise<Outcome> {
    if (execution === 'gap') return 'gap'
    const { client, clock, onStop } = this.#deps
    if ((await fetchRef(client, header.number))?.hash !== header.hash) throw droppedBlock(header.number)
    const failures = [{ source: 'execution', reason: explainExecution(rules, execution) } as const, ...others]
    const report = { block: header.number, text: explainStop(failures, this.#chain.profile.now()) }
    if (execution !== undefined && 'error' in execution && this.#isWorthWaiting(execution, rules)) {
      this.#refusedSinceMs ??= clock.nowMs()
      const isWaitingForState = ['master/store-not-ready', 'master/no-replica'].includes(execution.error.code)
      if (!isWaitingForState || clock.nowMs() - this.#refusedSinceMs >= STATE_WAIT_MS) onStop(report)
      throw execution.error
    }
    const rejection = execution && rejectionIn(execution)
    const isRejected = rules.kind === 'trusted' && rejection !== undefined && rejection.field !== 'format'
    const hasProvenContents = others.every(({ source }) => source !== 'block')
    const mayBeGap = !isRejected || (hasProvenContents && isConclusiveFailure(execution))
    const refusal = new Fault(
      'master/client-error',
      `no source proves block ${header.number}: ${report.text}`,
    )
    const reportStop = (): void => {
      this.#logRejection(header, failures)
      onStop(isRejected ? { ...report, isDisproved: true } : report)
    }
    if (isRejected) reportStop()
    if (mayBeGap && (await this.#chain.retention?.gapIfPruned(header, refusal)) === 'gap') return 'gap'
    if (!isRejected) reportStop()
    return {
      rejection: rejection ?? {
        block: refOf(header),
        field: 'stateRoot',
        expected: 'proven',
        computed: 'none',
      },
    }
  }

  /** Logs and counts a block once, however often it is retried. */
  #logRejection(header: Header, failures: readonly ProofFailure[]): void {
    if (this.#rejected === header.hash) return
    this.#rejected = header.hash
    this.#deps.metrics.blocksRejected.add(1)
    this.#deps.log.error('cannot prove block; not publishing it, and staying at its parent', {
      block: describeBlock(header),
      ...fieldsOf(failures),
    })
  }

  /** Returns whether to give up on execution after this error. A brief refusal must not cost a block its rules. */
  #hasPersisted(failed: Failed): boolean {
    if (this.#chain.profile.now().isDev || CLIENT_UNAVAILABLE.has(failed.error.code)) return false
    this.#refusedSinceMs ??= this.#deps.clock.nowMs()
    return isUndecodable(failed) || this.#deps.clock.nowMs() - this.#refusedSinceMs >= REFUSAL_TIMEOUT_MS
  }

  /** Returns whether execution is expected to recover from this error, or to report a gap by itself. */
  #isWorthWaiting(failed: Failed, { kind }: BlockRules): boolean {
    const { code } = failed.error
    if (code === 'master/no-state') return !this.#chain.profile.servesChanges()
    return kind === 'trusted' ? !isUndecodable(failed) : code === 'master/store-not-ready'
  }

  #lacksRules(header: Header): boolean {
    return !this.#chain.profile.now().isDev && this.#chain.rules().rulesFor(header).kind !== 'trusted'
  }

  #isDue(header: Header): boolean {
    const rules = this.#chain.rules().rulesFor(header)
    return rules.kind !== 'none' && this.#backoffFor(rules).isDue(header.number)
  }

  #backoffFor({ kind }: BlockRules): BlockBackoff {
    return kind === 'trusted' ? this.#backoffs.trusted : this.#backoffs.untrusted
  }

  async #fetchInput({ hash, number }: Header, known?: Block): Promise<Input> {
    return (await orFailed(this.#chain.fetch(hash, known))) ?? { error: droppedBlock(number) }
  }

  async #fetchOpaque({ hash, number }: Header): Promise<OpaqueBlock | Failed> {
    const { client, clock } = this.#deps
    const fetching = fetchBlockWithoutRules(client, hash, { profile: this.#chain.profile.now(), clock })
    return (await orFailed(fetching)) ?? { error: droppedBlock(number) }
  }

  async #fetchChanges(given: OpaqueBlock | Promise<OpaqueBlock | Failed>): Promise<FoundChanges | Failed> {
    const opaque = await given
    return 'error' in opaque ? opaque : orFailed(this.#sources.fetch(opaque.frame.block, this.#signal))
  }
}

async function orFailed<T>(promise: Promise<T>): Promise<T | Failed> {
  try {
    return await promise
  } catch (error) {
    if (!isTransientClientError(error)) throw error
    return { error: error as Fault }
  }
}

/** Marks a promise as handled. Its error is thrown when it is awaited, or dropped if it is not needed. */
function ahead<T>(promise: Promise<T>): Promise<T> {
  promise.catch(() => {})
  return promise
}

function hasFrame(execution: Execution | undefined): execution is { readonly frame: EncodedFrame } {
  return typeof execution === 'object' && 'frame' in execution
}

function hasError(value: Input | Execution): value is Failed {
  return value !== 'gap' && 'error' in value
}

function rejectionIn(execution: Execution): BlockRejection | undefined {
  return execution !== 'gap' && 'rejection' in execution ? execution.rejection : undefined
}

function isUnder({ chainConfig }: Failure, rules: BlockRules): boolean {
  return rules.kind !== 'none' && rules.chainConfig === chainConfig
}

function isConclusiveFailure(execution: Execution | undefined): boolean {
  const rejection = execution && rejectionIn(execution)
  return rejection !== undefined && !rejection.isInconclusive
}

function unknownFormat(header: Header): Execution {
  const [expected, computed] = ['unknown fields or transaction types', 'nothing']
  return { rejection: { block: refOf(header), field: 'format', expected, computed } }
}

function isUndecodable({ error }: Failed): boolean {
  return error.code === 'master/client-bad-response'
}

/** Returns whether the client has responded, with an error or with wrong data. */
function isAnswer(failed: Failed): boolean {
  return isUndecodable(failed) || failed.error.code === 'master/client-error'
}

function explainExecution(rules: BlockRules, execution: Execution | undefined): string {
  if (rules.kind === 'none') return rules.reason
  const failure = execution === undefined ? 'skipped' : describeFailure(execution)
  return rules.kind === 'trusted' ? failure : `${rules.reason}; under the nearest rules: ${failure}`
}

function describeFailure(execution: Execution): string {
  if (execution === 'gap') return 'the client has pruned the state'
  if (!('rejection' in execution)) return 'error' in execution ? messageOf(execution.error) : ''
  const { field, expected, computed } = execution.rejection
  if (field === 'witness') return `the client's witness lacks ${expected}`
  if (field === 'format') return `the block has ${expected}`
  if (field === 'execution') return `it failed with an error: ${computed}`
  return `${field} is ${expected} in the block, but computed ${computed}`
}

/** Returns the log fields for failures. The field `block` is reserved for the block's name. */
function fieldsOf(failures: readonly ProofFailure[]): Record<string, string> {
  return Object.fromEntries(
    failures.map(({ source, reason }) => [source === 'block' ? 'contents' : source, reason]),
  )
}
