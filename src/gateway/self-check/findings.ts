/**
 * The *findings* of the self-check, which compares the replicas' answers with each node's: the differences
 * that have recurred, and the conditions that report them. An *example* is the template of a call, and a
 * *sample* is one call that was built from it.
 */
import { entryFor, mayBeUnbounded } from '#gateway/forward/prefer-node.ts'
import type { GatewayConditions } from '#gateway/metrics.ts'
import type { Logger } from '#base/io/logger.ts'
import type { DifferenceReport } from '#cluster/link/self-check-report.ts'
import { nameOf } from '#ethereum/rpc/compare/calls.ts'
import { UNBOUNDED_CALLS } from '#ethereum/rpc/node-load/bounds.ts'
import type { Mismatch } from './check.ts'
import type { Example, Sample } from './examples.ts'
import { GETH_VERSION } from '#ethereum/rpc/dialect/geth-version.ts'

const REQUEST_CHARACTERS_MAX = 1_000
const VALUE_CHARACTERS_MAX = 100
/** The number of differences that a status lists. The log has all of them. */
const REPORTED_MAX = 32

/** A call for which the replicas' reply has differed from the node's. */
export interface Suspect extends Pick<Mismatch, 'replicas'> {
  readonly sample: Sample
}

/** A difference that has recurred, and so is reported. */
export interface Finding extends Suspect {
  /** The address of the master whose node has responded. */
  readonly master: string
  readonly example: Example
  readonly report: DifferenceReport
  /** How many newer calls have agreed in a row since this one became too old to be repeated. */
  agreements: number
}

export class Findings {
  readonly #conditions: GatewayConditions
  readonly #log: Logger
  /** The current findings: at most one for each example and master. */
  #all: readonly Finding[] = []

  constructor({ conditions, log }: { readonly conditions: GatewayConditions; readonly log: Logger }) {
    this.#conditions = conditions
    this.#log = log
  }

  get(master: string, example: Example): Finding | undefined {
    return this.#all.find((one) => one.master === master && one.example === example)
  }

  /** Adds a finding, or replaces the one for the same example and master. */
  set(finding: Finding): void {
    const known = this.get(finding.master, finding.example)
    if (known === undefined) this.#log.warn('the self-check has found a difference', { ...finding.report })
    this.#update(known ? this.#all.with(this.#all.indexOf(known), finding) : [...this.#all, finding])
  }

  remove(isOver: (finding: Finding) => boolean): void {
    this.#update(this.#all.filter((one) => !isOver(one)))
  }

  /**
   * Lists one report for each remedy that is suggested to the operator: the one with the shortest request,
   * with the names of the other affected calls in `others`. Reports that name particular replicas come first.
   */
  reports(): DifferenceReport[] {
    const all = this.#all.map(({ report }) => report).sort((a, b) => a.request.length - b.request.length)
    const firsts = [...Map.groupBy(all, ({ remedy }) => remedy).values()].map((same) => {
      const [, ...others] = new Set(same.map(({ name }) => name))
      return { ...(same[0] as DifferenceReport), others }
    })
    return firsts.sort((a, b) => b.replicas.length - a.replicas.length).slice(0, REPORTED_MAX)
  }

  /** Replaces the findings, and updates the two conditions. */
  #update(all: readonly Finding[]): void {
    this.#all = all

    // A report lists replicas only if the fault is theirs alone. Otherwise the whole cluster differs from the
    // node.
    const ofCluster = all.find(({ report }) => report.replicas.length === 0)?.report
    const ofReplica = all.find(({ report }) => report.replicas.length > 0)?.report
    this.#conditions.set('gateway/differs-from-node', ofCluster !== undefined, { ...ofCluster })
    this.#conditions.set('gateway/replica-differs', ofReplica !== undefined, { ...ofReplica })
  }
}

/**
 * Describes a mismatch and its remedy for an operator.
 *
 * @param node the master's name, and its node's version
 */
export function describeMismatch(mismatch: Mismatch, node: string): DifferenceReport {
  const { call, path, replicas, client, gateway } = mismatch
  const entry = entryFor(call)
  const setting = `--prefer-node ${entry} (gateway.preferNode in the cluster file, which needs no restart)`
  const toNode = mayBeUnbounded(call)
    ? `the node cannot limit such calls, so it serves them only with both ${setting} and --forward-methods ${UNBOUNDED_CALLS}, which lets callers exhaust its memory`
    : `to serve the node's answer, set ${setting}`

  return {
    name: nameOf(call),
    request: shorten({ jsonrpc: '2.0', id: 1, ...call }, REQUEST_CHARACTERS_MAX),
    field: path.slice(0, REQUEST_CHARACTERS_MAX),
    node,
    nodeValue: shorten(client, VALUE_CHARACTERS_MAX),
    replicaValue: shorten(gateway, VALUE_CHARACTERS_MAX),
    replicas,
    remedy:
      replicas.length > 0
        ? `stop ${replicas.join(' and ')}; if its release and options are those of the other replicas, rebuild its store`
        : `upgrade the node if it is a geth older than ${GETH_VERSION}, and otherwise Drover. Until then, ${toNode}. To accept the difference, set --skip-self-check ${entry}`,
  }
}

function shorten(value: unknown, charactersMax: number): string {
  const text = JSON.stringify(value) ?? 'absent'
  return text.length > charactersMax ? `${text.slice(0, charactersMax)}…` : text
}
