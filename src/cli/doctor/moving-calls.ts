/**
 * Reports on a node that `--portable-calls auto` does not serve, now or after a coming fork, and counts the calls
 * that would therefore move from the replicas to the nodes.
 */
import { describeFork } from '#ethereum/chain/fork/rules.ts'
import type { ChainPoint } from '#ethereum/chain/fork/trust.ts'
import type { GatewayReport } from '#cluster/status/gateway-report.ts'
import { OPT_IN } from '#cluster/status/model/reads.ts'
import type { Listing, TrustAtHead } from '#master/listing/listing.ts'
import type { Finding } from '#master/profile/findings.ts'

/** The gateways' merged report, as far as it shows who serves calls. */
export type Traffic = Pick<GatewayReport, 'portable' | 'readsInLastMinute'>

const topic = 'known chain'

/**
 * Returns the finding, or undefined if replicas go on serving calls.
 *
 * @param fetchTraffic returns undefined if no gateway responds
 */
export async function checkMovingCalls(
  node: { readonly listing: Listing; readonly head: ChainPoint; readonly trust: TrustAtHead },
  fetchTraffic: () => Promise<Traffic | undefined>,
): Promise<Finding | undefined> {
  const { listing, head, trust } = node
  const reason = trust.isTrusted ? undefined : listing.objection(head)
  const fork = listing.unservedFork(head, trust)
  if (reason === undefined && fork === undefined) return undefined

  const traffic = await fetchTraffic()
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
  if (traffic?.portable?.state === 'on')
    return {
      topic,
      status: 'limited',
      text: `${reason}, so once the masters run this release, ${moving} would move to the nodes`,
      remedy:
        'before the upgrade, make sure that the nodes can carry those calls, or run drover compare --file with your traffic, and set --portable-calls on if it finds no difference',
    }

  return {
    topic,
    status: 'limited',
    text: `${reason}, so without trusted rules the nodes serve every call and estimate`,
    remedy: OPT_IN,
  }
}
