/**
 * The *findings* of the self-check, as one worker of a gateway knows them, and their effect on routing. One gateway
 * makes them (self-check.ts), and all learn of them through the masters (cluster/link/findings/).
 *
 * - If no replica agrees with the nodes, the calls that a finding *covers* go to a node, and never to a replica.
 * - A replica that differs from the others is *excluded* from routing. If the others cannot take over, it stays, and
 *   the finding covers its calls as above.
 * - A finding on which the nodes disagree is only reported.
 */
import { covers } from '#ethereum/chain/part.ts'
import type { NodeCall } from '#ethereum/rpc/node-load/workload.ts'
import { encodeCall, requestMaster } from '#gateway/forward/master-request.ts'
import { isListed, mayBeListed, type MethodLists } from '#gateway/forward/prefer-node.ts'
import type { Head } from '#gateway/head/head.ts'
import type { GatewayConditions } from '#gateway/metrics.ts'
import type { Links } from '#gateway/routing/links.ts'
import { hasFullState, isResponsive } from '#gateway/routing/members.ts'
import type { Clock } from '#base/io/clock.ts'
import { waitForTick } from '#base/io/ticks.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { Link } from '#cluster/link/client.ts'
import { FindingSet } from '#cluster/link/findings/finding-set.ts'
import { SYNC_FINDINGS, syncFindings, type SyncRequest } from '#cluster/link/findings/sync.ts'
import type { DifferenceReport } from '#cluster/link/self-check-report.ts'
import { type Example, EXAMPLES_BY_ID, type Sample, subjectOf } from './examples.ts'

const SYNC = { intervalMs: 1_000, timeoutMs: 5_000 }
/** The number of differences that a status lists. The log has all of them. */
const REPORTED_MAX = 32

/** The evidence of a finding. */
export interface Difference {
  /** The id of the example, which is the template of `sample`. */
  readonly example: string
  /** The call that has differed, unless it is too long to keep. */
  readonly sample: Sample | undefined
  /** The method or tracer that the finding covers, as in `--prefer-node`. */
  readonly entry: string
  /** If set, it covers only the calls that name one of these recipients, transactions or blocks. */
  readonly subjects: readonly string[] | undefined
  /** True if another node agrees with the replicas. */
  readonly isDisputed: boolean
  readonly report: DifferenceReport
}

export interface FindingsDeps {
  /** Returns the methods that the node should serve (`preferNode`), and those exempt from the self-check. */
  readonly lists: () => MethodLists
  /** Returns false for an example whose differences the operator's settings make irrelevant. */
  readonly isWanted: (example: Example) => boolean
  readonly head: Pick<Head, 'holders'>
  readonly links: Pick<Links, 'all' | 'get'>
  readonly clock: Clock
  readonly conditions: GatewayConditions
}

export class Findings {
  readonly set: FindingSet<Difference>
  readonly #deps: FindingsDeps
  readonly #signal: AbortSignal
  /** The masters with which an exchange is in flight. */
  readonly #syncing = new Set<Link>()
  readonly #met = new WeakSet<Link>()

  /** The findings that count under this gateway's settings. */
  #wanted: readonly Difference[] = []
  /** The names of the replicas that differ from the others. */
  #blamed: ReadonlySet<string> = new Set()
  #excluded: ReadonlySet<string> = new Set()
  /** The covered entries: all of them, those without subjects, and those of each subject. */
  #covered = { all: [] as string[], wide: [] as string[], bySubject: new Map<string, string[]>() }

  constructor(deps: FindingsDeps, scope: Scope) {
    this.#deps = deps
    this.#signal = scope.signal
    this.set = new FindingSet(deps.clock)
    this.set.watch(() => this.#update())
    scope.spawn('exchange findings', (signal) => this.#run(signal))
  }

  /** Returns false if no call of this method is covered, whatever its parameters are. */
  mayCover(method: string): boolean {
    const { all } = this.#covered
    return all.length > 0 && (mayBeListed(method, all) || method === 'eth_fillTransaction')
  }

  /** Returns true if no replica may serve a call. */
  covers(call: NodeCall): boolean {
    const { all, wide, bySubject } = this.#covered
    if (all.length === 0 || isListed(call, this.#deps.lists().skipSelfCheck)) return false
    if (isListed(call, wide) || isListed(call, bySubject.get(subjectOf(call)) ?? [])) return true

    // A filled transaction contains an estimate.
    return call.method === 'eth_fillTransaction' && this.covers({ ...call, method: 'eth_estimateGas' })
  }

  /** Returns true if a replica must get no requests from callers. */
  excludes({ member }: Link): boolean {
    return member.role === 'replica' && this.#excluded.has(member.name)
  }

  /** Returns the names of the replicas that `excludes` keeps from callers. */
  excluded(): string[] {
    return [...this.#excluded]
  }

  /** Follows a change of the members. Call it after a member has sent a status or was lost. */
  onMember(link: Link): void {
    if (this.#blamed.size > 0) this.#route()

    // Ask a master at once, so that a gateway which has just started does not serve what is known to differ.
    if (link.member.role === 'master' && !this.#met.has(link)) {
      this.#met.add(link)
      void this.#sync(link)
    }
  }

  /**
   * Lists one report for each remedy that is suggested to the operator: the one with the shortest request,
   * with the names of the other affected calls in `others`. Reports that name particular replicas come first.
   */
  reports(): DifferenceReport[] {
    const all = this.#wanted.map(({ report }) => report).sort((a, b) => a.request.length - b.request.length)
    const firsts = [...Map.groupBy(all, ({ remedy }) => remedy).values()].map((same) => {
      const [, ...others] = new Set(same.map(({ name }) => name))
      return { ...(same[0] as DifferenceReport), others }
    })
    return firsts.sort((a, b) => b.replicas.length - a.replicas.length).slice(0, REPORTED_MAX)
  }

  async #run(signal: AbortSignal): Promise<void> {
    const { links, clock } = this.#deps
    for (;;) {
      await waitForTick(clock, SYNC.intervalMs, signal)
      for (const master of links.all('master')) void this.#sync(master)

      // Follow a change of the method lists.
      if (this.set.list().length > 0) this.#update()
    }
  }

  async #sync(master: Link): Promise<void> {
    if (this.#syncing.has(master)) return
    const { clock } = this.#deps

    const request = async (params: SyncRequest): Promise<unknown> => {
      const limits = { untilMs: clock.nowMs() + SYNC.timeoutMs, caller: { signal: this.#signal }, clock }
      const { value } = await requestMaster(master, encodeCall(SYNC_FINDINGS, [params]), limits)
      return value?.kind === 'result' ? JSON.parse(value.json) : undefined
    }
    this.#syncing.add(master)
    await syncFindings('selfCheck', this.set, request).finally(() => this.#syncing.delete(master))
  }

  /** Derives the routing and the two conditions from the set. */
  #update(): void {
    const { isWanted, conditions } = this.#deps
    this.#wanted = this.set.list().flatMap(({ evidence }) => {
      const example = EXAMPLES_BY_ID.get(evidence.example)
      return example !== undefined && isWanted(example) ? evidence : []
    })

    const reports = this.#wanted.map(({ report }) => report)
    this.#blamed = new Set(reports.flatMap(({ replicas }) => replicas))
    this.#route()

    const ofCluster = reports.find(({ replicas }) => replicas.length === 0)
    const ofReplica = reports.find(({ replicas }) => replicas.length > 0)
    conditions.set('gateway/differs-from-node', ofCluster !== undefined, { ...ofCluster })
    conditions.set('gateway/replica-differs', ofReplica !== undefined, { ...ofReplica })
  }

  /** Decides which replicas are excluded, and which calls are covered. */
  #route(): void {
    const { head, links, clock } = this.#deps
    const ready = links
      .all('replica')
      .filter((link) => link.lastStatus()?.status.phase === 'ready' && isResponsive(link, clock))
    const { blamed = [], sound = [] } = Object.groupBy(ready, ({ member }) =>
      this.#blamed.has(member.name) ? 'blamed' : 'sound',
    )

    // Keep the blamed replicas that no other can replace, and all of them if they are the majority, as they may be
    // during an upgrade. Without them, the nodes or too few replicas would get every call.
    const isMajority = namesOf(blamed).size > namesOf(sound).size
    const kept = namesOf(
      blamed.filter((link) => isMajority || !sound.some((other) => canReplace(other, link))),
    )
    this.#excluded = this.#blamed.difference(kept)

    // An excluded replica gets requests until its next status.
    const serving = kept.union(namesOf(head.holders().flatMap((address) => links.get(address) ?? [])))
    const covering = this.#wanted.filter(
      ({ isDisputed, report: { replicas } }) =>
        !isDisputed && (replicas.length === 0 || replicas.some((name) => serving.has(name))),
    )

    const bySubject = new Map<string, string[]>()
    for (const { entry, subjects = [] } of covering)
      for (const subject of subjects) bySubject.set(subject, [...(bySubject.get(subject) ?? []), entry])
    const wide = entriesOf(covering.filter(({ subjects }) => subjects === undefined))
    this.#covered = { all: entriesOf(covering), wide, bySubject }
  }
}

function canReplace(other: Link, replica: Link): boolean {
  const hasSameParts = covers(other.member.holds ?? 'all', replica.member.holds ?? 'all')
  return hasSameParts && (hasFullState(other) || !hasFullState(replica))
}

function namesOf(links: readonly Link[]): Set<string> {
  return new Set(links.map(({ member }) => member.name))
}

function entriesOf(differences: readonly Difference[]): string[] {
  return [...new Set(differences.map(({ entry }) => entry))]
}
