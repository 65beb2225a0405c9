/**
 * Reports on a node that `--portable-calls auto` does not serve, now or after a coming fork, and counts the calls
 * that would therefore move from the replicas to the nodes.
 */
import { type ChainConfig, describeFork, hasReached } from '#ethereum/chain/fork/rules.ts'
import type { ChainPoint } from '#ethereum/chain/fork/trust.ts'
import type { GatewayReport } from '#cluster/status/gateway-report.ts'
import { OPT_IN } from '#cluster/status/model/reads.ts'
import type { Listing, TrustAtHead } from '#master/listing/listing.ts'
import type { Finding } from '#master/profile/findings.ts'

/** The gateways' merged report, as far as it shows who serves calls. */
export type Traffic = Pick<GatewayReport, 'portable' | 'readsInLastMinute'>

/** The rules that a master of this release would choose for a node. */
export interface ChainRules {
  readonly config: ChainConfig
  /** False if it would follow the chain without rules, whatever its forks. */
  readonly hasRules: boolean
  /** True if its check of the node would leave them untrusted. */
  readonly differs: boolean
}

const topic = 'known chain'
const BEFORE_UPGRADE =
  'before the upgrade, make sure that the nodes can carry those calls, or run drover compare --file with your traffic, and set --portable-calls on if it finds no difference'

/**
 * Returns the trust that a master of this release would have in the rules at the node's head.
 *
 * @param traffic undefined if no gateway responds
 */
export function predictTrust(
  { config, hasRules, differs }: ChainRules,
  head: ChainPoint,
  traffic: Traffic | undefined,
): TrustAtHead {
  const open = [...config.unknownForks, ...(config.untestedForks ?? [])]
  const untrustedAhead = open.filter((fork) => !hasReached(head, fork))

  // Let the running masters judge the active forks, because they have the feed's evidence and `--trust-rules-at`.
  // Gateways report on portable calls only while those masters have no trusted rules.
  const isTrustedByMasters = traffic !== undefined && traffic.portable === undefined
  const trustsForks = isTrustedByMasters || untrustedAhead.length === open.length
  return { isTrusted: hasRules && !differs && trustsForks, untrustedAhead }
}

/** Returns the finding, or undefined if replicas go on serving calls. */
export function checkMovingCalls(
  node: { readonly listing: Listing; readonly head: ChainPoint; readonly trust: TrustAtHead },
  traffic: Traffic | undefined,
): Finding | undefined {
  const { listing, head, trust } = node
  const reason = trust.isTrusted ? undefined : listing.objection(head)
  const fork = listing.unservedFork(head, trust)
  if (reason === undefined && fork === undefined) return undefined

  const { calls = 0, forwardedCalls = 0 } = traffic?.readsInLastMinute ?? {}
  const moving = `${(calls - forwardedCalls).toLocaleString('en')} of the ${calls.toLocaleString('en')} calls and estimates of the last minute`

  if (fork !== undefined) {
    const count = traffic
      ? `: that would be ${moving}`
      : '. Beside a running cluster, drover doctor counts them'
    return {
      topic,
      status: 'limited',
      text: `at the fork ${describeFork(fork)}, which this release does not know, all calls move to the nodes${count}`,
      remedy:
        'before the fork, upgrade drover, or make sure that the nodes can carry those calls, or set --portable-calls on and run drover compare right after the fork',
    }
  }

  // Masters that serve portable calls here run a release without the table, or were started with another setting.
  const move = `once the masters run this release, ${moving} would move to the nodes`
  if (traffic?.portable?.state === 'on')
    return { topic, status: 'limited', text: `${reason}, so ${move}`, remedy: BEFORE_UPGRADE }

  // Masters that trust the rules here run a release that does not probe them, or were told to accept the difference.
  if (traffic?.portable === undefined && calls > forwardedCalls)
    return {
      topic,
      status: 'limited',
      text: `${reason}, and would not trust its rules without a new --trust-rules-at, so ${move}`,
      remedy: BEFORE_UPGRADE,
    }

  return {
    topic,
    status: 'limited',
    text: `${reason}, so without trusted rules the nodes serve every call and estimate`,
    remedy: OPT_IN,
  }
}
