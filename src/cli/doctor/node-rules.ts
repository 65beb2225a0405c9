/** Checks, as a master does on a chain without a preset, whether the node's EVM has the rules that its config selects. */
import { nearestConfig } from '#ethereum/chain/fork/fork-schedule.ts'
import type { ChainConfig } from '#ethereum/chain/fork/rules.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { ClientChain } from '#master/rules/choose-rules.ts'
import { describeDifferences, RulesCheck } from '#master/rules/rules-check.ts'
import type { RulesEvidence } from '#master/rules/rules-evidence.ts'

export interface NodeRules {
  /** Why a master would not trust the rules, and what to do about that. */
  readonly objection?: { readonly text: string; readonly remedy: string }
  /** Names the calls that go to the node although the rules are trusted. */
  readonly note?: string
}

/** Probes the node at the head of `evidence`, and describes the result for the operator. */
export async function checkNodeRules(
  client: ExecutionClient,
  chain: ClientChain,
  { config, evidence }: { readonly config: ChainConfig; readonly evidence: RulesEvidence },
): Promise<NodeRules> {
  const check = new RulesCheck(client, chain)
  await check.update(evidence, nearestConfig(config))
  const findings = check.findings()

  const reason = describeDifferences(findings)
  if (reason !== undefined) {
    const text = `${reason}, so the rules are not trusted, and the node serves calls, traces and fees`
    const remedy =
      'make sure that the nodes can carry these calls. To have replicas serve them, start the cluster and run drover compare --untrusted-rules (docs/reference/chains.md#chains-without-a-preset)'
    return { objection: { text, remedy } }
  }

  if (findings.hasConfirmedPrecompiles) return {}
  return {
    note: 'eth_config does not confirm the precompiles, so the node serves the calls that may reach another',
  }
}
