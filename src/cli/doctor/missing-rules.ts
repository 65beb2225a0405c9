/**
 * Describes a chain for which a master finds no confirmed rules (its forks and their parameters), and which
 * it would therefore follow without executing blocks. Advises a config file only where one can help.
 */
import { otherChain } from '#ethereum/chain/fork/fork-schedule.ts'
import { Fault } from '#base/lib/fault.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { COMPLETE_CONFIG_REMEDY, isOwnConfigRejected } from '#master/rules/chain-config.ts'
import { describeRejections, type RulesVerdict } from '#master/rules/choose-rules.ts'

type Client = Pick<ExecutionClient, 'request'>

const EFFECT = 'so the node would serve traces, fees and some calls'

/**
 * Explains why a chain has no confirmed rules, and how to supply them. The remedy is omitted if the chain
 * needs a rule set that this release lacks, because no config file can help then.
 */
export async function describeMissingRules(
  client: Client,
  verdict: RulesVerdict,
): Promise<{ readonly text: string; readonly remedy?: string }> {
  const { json, noRules } = verdict.config
  if (json['parlia'] || (await servesParlia(client)))
    return {
      text: `this release has no rule set for BNB Smart Chain, ${EFFECT}. Its own reads are forwarded, but eth_newFinalizedHeaderFilter and eth_newVotesFilter are refused: callers must subscribe to newFinalizedHeaders and newVotes instead`,
    }

  const text = `${noRules ?? describeRejections(verdict)}, ${EFFECT}`

  // Offer no remedy for another chain without a rule set. If the node's own config was rejected, ask for a
  // complete one.
  if (otherChain(json) !== undefined) return { text }
  if (isOwnConfigRejected(verdict)) return { text, remedy: COMPLETE_CONFIG_REMEDY }
  return {
    text,
    remedy: "if drover supports this chain, pass the node's config or genesis file (--chain FILE)",
  }
}

/**
 * Recognises BNB Smart Chain, whose consensus is called Parlia, without the admin API, by calling its method
 * `eth_getFinalizedHeader`. The argument -3 requests the header that all validators have confirmed.
 */
async function servesParlia(client: Client): Promise<boolean> {
  try {
    const outcome = await client.request('eth_getFinalizedHeader', [-3])
    return 'result' in outcome && outcome.result instanceof Object && 'hash' in outcome.result
  } catch (error) {
    // Treat a failed request as "no", because a proxy may block an unknown method by closing the connection.
    if (error instanceof Fault) return false
    throw error
  }
}
