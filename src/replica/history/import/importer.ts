/**
 * Extends the state history backwards from an archive node. One replica does that for the cluster, and the others copy
 * its segments. Each step imports one segment, which is kept at the stage `imported`. Those are served only once the
 * state at their oldest block has the root of its header. That check takes an hour on mainnet, so it runs when the
 * history has doubled, and at the end.
 *
 * Between two checked blocks, the values are as trustworthy as the node.
 */
import type { Logger } from '#base/io/logger.ts'
import { TimeSlices } from '#base/io/time-slices.ts'
import { toHex } from '#base/lib/bytes.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import type { Conditions } from '#base/telemetry/conditions.ts'
import { chunksOf, putSealedSegment, rowsOfSegment } from '#cluster/snapshot/repository/history.ts'
import { collectFault } from '#cluster/snapshot/repository/repository.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { Block } from '#ethereum/chain/block/frame.ts'
import { type ChainConfig, isActive } from '#ethereum/chain/fork/rules.ts'
import type { CallClient } from '#replica/backfill/fetch-block.ts'
import type { Catalog } from '#replica/history/catalog.ts'
import { hasRightRoot, type OldStateDeps, withOldState } from '#replica/history/check-root.ts'
import type { Copier } from '#replica/history/copier.ts'
import type { HistorySettings } from '#replica/history/local-history.ts'
import type { Sources } from '#replica/history/sources.ts'
import type { StoreFacts } from '#replica/history/store-facts.ts'
import { bytesOf } from '#store/chunks/manifest.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { pauseAfter } from '#store/progress/throttle.ts'
import { addAncestors } from '#store/sealed/read-segment.ts'
import { bottomOf, type Chain } from '#store/sealed/segment.ts'
import { ANCESTOR_HASHES } from '#store/sealed/segment-builder.ts'
import { withView } from '#store/store.ts'
import { estimateImport } from './estimate.ts'
import { executeOldBlock } from './execute-old-block.ts'
import { MissingCode } from './missing-code.ts'
import { listStorage, type Nodes, oldestState } from './node-state.ts'
import { fetchOldOutcome } from './old-outcome.ts'
import { completeRows, FIRST_LATE_KEY, type ImportedBlock, OlderSegment } from './older-segment.ts'

/** The pause before the nodes are asked again whether they have older state. */
const RETRY_MS = 600_000
/** The pause after a node could not be asked, and between two looks at the operator's permission. */
const SHORT_RETRY_MS = 5_000
/** The fewest imported segments between two root checks. */
const CHECKED_SEGMENTS_MIN = 8
/** How long the nodes may fail before the import counts as stopped. */
const TROUBLE_MS_MAX = 120_000
const LOG_EVERY_MS = 30_000
/** Blocks are fetched this far ahead of the import at least, and twice as far at most. */
const BLOCKS_AHEAD = 16_384
/** The generation of imported segments, which no dispute between masters can affect. */
const NO_GENERATION = 0

export interface ImportSettings extends HistorySettings {
  readonly isDefaultWindow: boolean
  readonly loadPercent: number
}

/** `reason` is set if the import has failed. */
interface Pause {
  readonly retryMs: number
  readonly reason?: string | undefined
}

export interface ImporterDeps extends OldStateDeps {
  readonly nodes: Nodes & { readonly config: Pick<ChainConfig, 'rulesAt'> }
  readonly catalog: Catalog
  readonly copier: Pick<Copier, 'offers' | 'isPromised'>
  readonly sources: Pick<Sources, 'peers'>
  readonly conditions: Pick<Conditions<'history/import-stopped'>, 'set'>
  readonly sharedStatus: Pick<SharedStatus, 'setImportProgress' | 'conditions'>
  readonly spareBytes: () => number
  readonly log: Logger
}

/** An import in progress. */
interface Plan {
  readonly master: string
  /** The oldest block whose state is to be imported. */
  oldest: number
  /** The number of unchecked blocks at which the root is checked next. */
  checksAt: number
  /** The mean time for one block, with the pauses. */
  blockMs: number
  loggedMs: number
  /** The store's oldest block, and since when backfill has not moved it. */
  blocks?: { readonly from: number; readonly sinceMs: number }
  /** Why the block `oldest` could not be imported. */
  failure?: Fault
}

export class Importer {
  /** Grows while the import advances, so that peers keep waiting for it. */
  progress = 0

  /** The oldest block that the import needs in the store. */
  blocksFrom: number | undefined

  readonly #settings: ImportSettings
  readonly #deps: ImporterDeps
  readonly #codes: MissingCode
  #plan: Plan | undefined
  #resumeMs = Number.NEGATIVE_INFINITY
  /** The masters whose nodes have supplied wrong changes, which are tried last. */
  readonly #distrusted = new Set<string>()
  /** Why the import has withdrawn its own permission. */
  #failure: string | undefined
  /** The block at which the state root was last found to lack destroyed slots. */
  #inconclusiveAt: number | undefined
  #hasAskedForPermission = false
  /** Since when no node has supplied a block of an import that had begun. */
  #troubleSinceMs: number | undefined

  constructor(settings: ImportSettings, deps: ImporterDeps) {
    this.#settings = settings
    this.#deps = deps
    this.#codes = new MissingCode(deps)
  }

  /** Reports whether the window would start an import if the operator allowed it. */
  async isUnconfirmed(): Promise<boolean> {
    return !this.#settings.isDefaultWindow && (await this.#deps.catalog.importPermission()) === undefined
  }

  /** Imports one segment, or checks those that wait. Returns false if there was nothing to do. */
  async step(facts: StoreFacts, signal: AbortSignal): Promise<boolean> {
    const { local, copier, sources, clock } = this.#deps
    const served = local.bottom(facts)
    if (await this.#codes.step(facts, signal)) return true
    if (served <= facts.wantedFrom) return this.#finish({ retryMs: 0 })
    if (clock.nowMs() < this.#resumeMs || !facts.isVerified || copier.isPromised(facts)) return false
    if (!(await this.#isAllowed())) return this.#finish({ retryMs: SHORT_RETRY_MS, reason: this.#failure })

    if ((await sources.peers.read({ newest: served - 1, count: 1 })) !== undefined) return false
    try {
      return await this.#advance(facts, signal)
    } catch (error) {
      if (!(error instanceof Fault) || error.code.startsWith('store/') || error.code === 'history/not-ready')
        throw error
      if (error.code === 'history/unproven') return this.#distrust(error)

      // Keep what has been imported, and go on with whichever node answers. A restart of a master is no failure.
      if (this.#plan !== undefined) this.#troubleSinceMs ??= clock.nowMs()
      const hasLasted = clock.nowMs() - (this.#troubleSinceMs ?? Number.POSITIVE_INFINITY) >= TROUBLE_MS_MAX
      return this.#interrupt({ retryMs: SHORT_RETRY_MS, reason: hasLasted ? error.message : undefined })
    }
  }

  /**
   * Checks the permission to import. A new store has one because of its window, unless a peer with such a window has
   * none: the window then dates from before imports existed, or that peer's import has failed.
   */
  async #isAllowed(): Promise<boolean> {
    const { catalog, copier, log } = this.#deps
    const permission = await catalog.importPermission()
    const isOpposed =
      permission === 'import-if-unopposed' && copier.offers?.some(({ isUnconfirmed }) => isUnconfirmed)
    if (isOpposed) await catalog.setFlag(permission, 'cleared')
    if (permission !== undefined) return !isOpposed

    if (!this.#settings.isDefaultWindow && !this.#hasAskedForPermission)
      log.info(
        'the window reaches further back than the state history: drover state import history gets it from an archive node',
      )
    this.#hasAskedForPermission = true
    return false
  }

  async #advance(facts: StoreFacts, signal: AbortSignal): Promise<boolean> {
    const { catalog, local, log } = this.#deps
    const served = local.bottom(facts)
    const staged = local
      .chain(facts, catalog.at('imported'))
      .filter((one) => catalog.stageOf(one) === 'imported')
    const bottom = local.bottom(facts, staged)

    // Without a node to go on with, serve what can be proven, and keep the rest.
    this.#plan ??= await this.#makePlan(facts, bottom)
    const plan = this.#plan
    if (plan === undefined) return staged.length > 0 && this.#check(staged, signal)

    // The import ends at the window's size, and where the nodes' old blocks do.
    const lacksBlocks = this.#lacksBlocks(plan, facts)
    const oldest = Math.max(
      plan.oldest,
      facts.wantedFrom,
      lacksBlocks ? facts.chainFrom + ANCESTOR_HASHES : 0,
    )
    const isAtEnd = bottom <= oldest || !local.hasRoomFor(0)

    if (staged.length > 0 && (isAtEnd || served - bottom >= plan.checksAt)) {
      plan.checksAt = 2 * (served - bottom)
      if ((await this.#check(staged, signal)) || !isAtEnd) return true

      const reason = `${wrongRoot(bottom).message}, perhaps because it cannot list the storage of an account that was destroyed`
      if (lacksBlocks) return this.#interrupt({ retryMs: RETRY_MS, reason })
      throw plan.failure ?? new Fault('history/unproven', reason)
    }
    if (plan.failure !== undefined) throw plan.failure
    if (isAtEnd) {
      log.info('state history import complete', { oldest: bottom })
      return this.#finish({ retryMs: RETRY_MS })
    }

    const onBlock = (reached: number): void =>
      this.#showProgress(plan, { done: facts.feedStart - reached, left: reached - oldest })
    onBlock(bottom)
    const ahead = (Math.floor(bottom / BLOCKS_AHEAD) - 1) * BLOCKS_AHEAD
    this.blocksFrom = Math.max(0, ahead, plan.oldest + 1 - ANCESTOR_HASHES)

    const first = Math.max(oldest + 1, bottom - (bottom % this.#settings.segmentBlocks))
    if (facts.chainFrom > Math.max(0, first - ANCESTOR_HASHES)) return false
    await this.#importSegment({ first, last: bottom }, { plan, staged, onBlock }, signal)
    return true
  }

  /** Reports whether backfill has ended above the blocks that the import needs. */
  #lacksBlocks(plan: Plan, { chainFrom }: StoreFacts): boolean {
    const { sharedStatus, clock } = this.#deps
    if (chainFrom !== plan.blocks?.from || chainFrom <= (this.blocksFrom ?? chainFrom)) {
      plan.blocks = { from: chainFrom, sinceMs: clock.nowMs() }
      this.progress++
    }
    const isStalled = clock.nowMs() - plan.blocks.sinceMs >= RETRY_MS
    return chainFrom > 0 && (isStalled || sharedStatus.conditions().includes('backfill/pruned'))
  }

  /** Finds a node with older state, and checks that the import fits the disk. Returns undefined if it cannot begin. */
  async #makePlan(facts: StoreFacts, bottom: number): Promise<Plan | undefined> {
    const { catalog, nodes, local, spareBytes, log } = this.#deps

    // Segments below a skipped gap are served again once the import has reached them.
    const below = catalog.at('served', 'suspect').filter(({ last }) => last.number < bottom)
    const wanted = Math.max(facts.wantedFrom, ...below.map(({ last }) => last.number))
    if (wanted >= bottom) return undefined

    const masters = nodes
      .masters()
      .toSorted((a, b) => Number(this.#distrusted.has(a)) - Number(this.#distrusted.has(b)))
    const faults: Fault[] = []
    for (const master of masters) {
      const call = nodes.clientOf(master)
      const oldest = await collectFault(faults, oldestState(call, wanted, bottom - 1))
      if (oldest === undefined) continue

      // Count only the part that the window's size has room for.
      const estimate = await estimateImport(call, oldest, bottom)
      const share = Math.min(1, local.roomBytes() / estimate.history)
      const storedShare = Math.max(0, bottom - Math.max(oldest, facts.chainFrom)) / (bottom - oldest)
      const bytes = Math.ceil(share * estimate.history + Math.max(0, share - storedShare) * estimate.blocks)
      if (bytes > spareBytes()) {
        const reason = `it needs about ${bytes} bytes with its blocks, but ${spareBytes()} are free above --min-free-disk`
        this.#interrupt({ retryMs: RETRY_MS, reason })
        return undefined
      }

      log.info('importing state history from a node', { master, from: bottom, oldest, bytes })
      const checksAt = Math.max(
        CHECKED_SEGMENTS_MIN * this.#settings.segmentBlocks,
        facts.feedStart - local.bottom(facts),
      )
      const reach = Math.floor(bottom - share * (bottom - oldest))
      return { master, oldest: reach, checksAt, blockMs: 0, loggedMs: Number.NEGATIVE_INFINITY }
    }

    if (faults[0] !== undefined) throw faults[0]
    this.#interrupt({ retryMs: masters.length === 0 ? SHORT_RETRY_MS : RETRY_MS })
    return undefined
  }

  /** Imports the blocks from `last` down to `first`, or as far as the node has their state, within the duty cycle. */
  async #importSegment(
    { first, last }: { readonly first: number; readonly last: number },
    { plan, staged, onBlock }: { plan: Plan; staged: Chain; onBlock: (bottom: number) => void },
    signal: AbortSignal,
  ): Promise<void> {
    const { store, catalog, nodes, conditions, clock } = this.#deps
    const call = nodes.clientOf(plan.master)
    const segment = new OlderSegment()

    const add = async (number: number, start: 'trace' | 'reads'): Promise<void> => {
      const block = await this.#fetchBlock(number, { call, start })
      await withOldState({ number: last, below: staged }, this.#deps, (view, history) =>
        segment.add(
          block,
          (tagged) =>
            history?.lookUp(tagged, last) ?? view.valueAt(history?.top ?? last, tagged) ?? notReady(),
        ),
      )
    }

    let number = last
    let interruption: unknown
    for (; number >= first && !segment.builder.isFull(); number--) {
      const blockStartMs = clock.nowMs()
      try {
        await add(number, 'trace').catch((error: unknown) =>
          faultCode(error) === 'history/unproven' ? add(number, 'reads') : Promise.reject(error),
        )
      } catch (error) {
        // End above a block that cannot be proven, so that the newer ones are still checked and served.
        if (faultCode(error) === 'history/unproven') plan.failure = error as Fault
        if (plan.failure !== undefined || faultCode(error) === 'backfill/pruned') plan.oldest = number
        else if (error instanceof Fault && number < last) interruption = error
        else throw error
        break
      }

      await clock.sleep(pauseAfter(clock.nowMs() - blockStartMs, this.#settings.loadPercent), signal)
      const blockMs = clock.nowMs() - blockStartMs
      plan.blockMs = plan.blockMs === 0 ? blockMs : 0.98 * plan.blockMs + 0.02 * blockMs
      this.progress++
      onBlock(number - 1)
    }
    if (number === last) return

    const { builder } = segment
    withView(store, (view) => addAncestors(builder, view, number + 1))
    const slices = new TimeSlices(clock, signal)
    await catalog.put(
      await putSealedSegment(builder.draft(NO_GENERATION), builder.rows(), {
        repository: catalog.repository,
        slices,
      }),
      'imported',
    )

    this.#failure = undefined
    this.#troubleSinceMs = undefined
    conditions.set('history/import-stopped', false)
    if (interruption !== undefined) throw interruption
  }

  /** @throws Fault backfill/pruned at the oldest block that this node can supply, and history/unproven, backfill/* */
  async #fetchBlock(
    number: number,
    { call, start }: { readonly call: CallClient; readonly start: 'trace' | 'reads' },
  ): Promise<ImportedBlock> {
    const { store, nodes } = this.#deps
    const { block, isWithoutRules } = withView(store, (view) => ({
      block: (view.block(number) ?? notReady()) as Block,
      isWithoutRules: view.isWithoutRules(number),
    }))
    const { header } = block

    // A block before Byzantium has a state root in each receipt, so executing it takes a trie.
    const rules = isWithoutRules ? undefined : nodes.config.rulesAt(number, header.timestamp)
    if (rules !== undefined && !isActive(rules, 'byzantium'))
      throw new Fault('backfill/pruned', 'blocks before Byzantium cannot be imported')

    const hashAt = (older: number): BlockHash => withView(store, (view) => view.hashAt(older)) ?? notReady()
    const changes = await (rules
      ? executeOldBlock({ block, rules, hashAt }, call, start)
      : fetchOldOutcome(header, call))
    // A trace shows a destroyed account's slots as zero once it has been created again.
    if (rules && start === 'trace' && changes.wiped.some(({ isRecreated }) => isRecreated))
      return this.#fetchBlock(number, { call, start: 'reads' })

    const listed = new Map<string, Awaited<ReturnType<typeof listStorage>>>()
    for (const { address } of changes.wiped.filter(({ isRecreated }) => !isRecreated))
      listed.set(toHex(address), await listStorage(call, toHex(address), header.hash))
    return { ...changes, header, listed }
  }

  /**
   * Checks the root at the oldest imported block, and serves the segments if it is right. A wrong root means nothing
   * if older blocks may still reveal destroyed slots, so the segments above the newest such slot are then checked alone.
   *
   * @returns false if no segment could be proven
   * @throws Fault history/unproven
   */
  async #check(staged: Chain, signal: AbortSignal): Promise<boolean> {
    const { catalog, clock, log } = this.#deps
    const { repository } = catalog
    const number = bottomOf(staged)
    const onStep = (): void => void this.progress++
    if (number === this.#inconclusiveAt) return false

    if (!(await hasRightRoot({ number, below: staged }, this.#deps, { onStep, signal }))) {
      const complete = staged.slice(staged.findLastIndex(({ unknown }) => unknown > 0) + 1)
      if (complete.length === staged.length) throw wrongRoot(number)

      const isProven = complete.length > 0 && (await this.#check(complete, signal))
      this.#inconclusiveAt = number
      return isProven
    }

    // Begin with the newest, so that a kill leaves a served chain with imported segments below it.
    for (const [i, segment] of [...staged.entries()].toReversed()) {
      if (segment.unknown === 0) {
        await catalog.put(segment, 'served')
        continue
      }

      const runs = await Promise.all(staged.slice(0, i + 1).map((older) => chunksOf(older, repository)))
      const late = runs.map((run) => repository.rows(run.filter(({ last }) => last > FIRST_LATE_KEY)))
      const rows = completeRows(segment, rowsOfSegment(segment, repository), late)
      const slices = new TimeSlices(clock, signal)
      await catalog.put(
        await putSealedSegment({ ...segment, unknown: 0 }, rows, { repository, slices }),
        'served',
      )
      await catalog.remove(segment)
      onStep()
    }
    log.info('imported state history matches the state root', { oldest: number, bytes: bytesOf(staged) })
    return true
  }

  /** Discards what is unchecked after a node has supplied a wrong change. With no other node, it waits for the operator. */
  async #distrust({ message: reason }: Fault): Promise<boolean> {
    const { catalog, nodes } = this.#deps
    for (const segment of catalog.at('imported')) await catalog.remove(segment)
    this.#inconclusiveAt = undefined

    if (this.#plan !== undefined) this.#distrusted.add(this.#plan.master)
    if (nodes.masters().every((master) => this.#distrusted.has(master))) {
      await catalog.forbidImport()
      this.#failure = reason
    }
    return this.#interrupt({ retryMs: SHORT_RETRY_MS, reason })
  }

  /** Ends the import, so that the blocks which were fetched ahead for it may be pruned. */
  #finish(pause: Pause): false {
    this.blocksFrom = undefined
    return this.#interrupt(pause)
  }

  /** Pauses the import, and lets another replica take over. */
  #interrupt({ retryMs, reason }: Pause): false {
    const { sources, conditions, sharedStatus, clock } = this.#deps
    this.#plan = undefined
    this.#resumeMs = clock.nowMs() + retryMs

    sources.peers.release()
    sharedStatus.setImportProgress(undefined)
    conditions.set('history/import-stopped', reason !== undefined, { reason })
    return false
  }

  #showProgress(plan: Plan, { done, left }: { readonly done: number; readonly left: number }): void {
    const { sharedStatus, clock, log } = this.#deps
    const secondsLeft = Math.ceil((left * plan.blockMs) / 1_000)
    sharedStatus.setImportProgress({
      permille: Math.floor((1_000 * Math.max(0, done)) / (Math.max(0, done) + left)),
      secondsLeft,
    })

    if (secondsLeft === 0 || clock.nowMs() - plan.loggedMs < LOG_EVERY_MS) return
    plan.loggedMs = clock.nowMs()
    log.info('importing state history', { blocksLeft: left, secondsLeft })
  }
}

function wrongRoot(number: number): Fault {
  return new Fault('history/unproven', `the node's changes do not lead to the state root of block ${number}`)
}

function notReady(): never {
  throw new Fault('history/not-ready', 'a block or a part of the state is not on this replica yet')
}
